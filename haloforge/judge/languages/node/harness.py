"""The Node test harness. Answer and tests are separate files; the harness runs both and reports if the tests finished.

harness.js defines what counts as a pass, and how it guards against forgery.
"""

from __future__ import annotations

import json
import re
from functools import partial

from haloforge.judge.answers.assemble import Program
from haloforge.judge.answers.lexing import mask_literals
from haloforge.judge.languages.node import jest
from haloforge.judge.languages.node.milestones import AWAIT, REACH, mark_milestones
from haloforge.judge.languages.node.modules import JEST_MODULES, convert_to_commonjs, list_packages
from haloforge.judge.languages.node.tools import find_package_folder, read_script
from haloforge.judge.verifiers.harness import HarnessProgram, HarnessReport, HarnessSecret

ANSWER = "answer.js"
FOLDERS_FILE = "folders.txt"
"""The file that tells the build which folders hold the tests' packages."""
_NAME = re.compile(r"(?<![\w$])(?<!(?<!\.\.)\.)[A-Za-z_$][\w$]*")
"""An identifier that is not a property access. One after the spread operator `...` does count."""
KEYWORDS = """
    arguments async await break case catch class const continue debugger default delete do else enum eval export extends
    false finally for function if implements import in instanceof interface let new null of package private protected
    public return static super switch this throw true try typeof var void while with yield
"""
_RESERVED_GLOBALS = """
    Array ArrayBuffer BigInt Boolean Buffer DataView Date Error Float32Array Float64Array Function Infinity Int32Array
    Intl JSON Map Math NaN Number Object Promise Proxy RangeError Reflect RegExp Set String Symbol SyntaxError TypeError
    Uint8Array WeakMap WeakSet isFinite isNaN parseFloat parseInt undefined structuredClone queueMicrotask global
    globalThis console process require module exports setTimeout clearTimeout setImmediate assert test it describe
    before after beforeEach afterEach
"""
"""Globals that the tests never take from the answer, unless the task asks for a function of that name."""
_ASSERT_CALL = re.compile(r"\bassert\s*(?:\.\s*(?!fail\b)[\w.]+\s*)?\(")
_DEFINES_TEST = re.compile(r"(?<![\w$.])(?:test|it)\s*\(\s*['\"`]")
_OWN_ASSERT = re.compile(r"\bfunction\s+assert\b|\b(?:const|let|var)\s+assert\b(?![^\n]*\brequire\b)")
_BUILTIN = r"(?<![\w$.])(?:global(?:This)?\.)?((?:[A-Z]\w+|global|globalThis|process)(?:\.prototype)?)"
_MOCKED_BUILTIN = re.compile(
    rf"\.(?:spyOn|method|stub|spy|replaceProperty)\(\s*{_BUILTIN}\s*,\s*(?:['\"`](\w+))?"
    rf"|{_BUILTIN}(?:\.(\w+)|\[\w+\])\s*=(?!=)"
)
"""A built-in that is mocked by `spyOn(Math, "random")` or the like, or assigned to, as in `Math.random = ...`."""
_JEST_SCRIPTS = ("jest.js", "expect.js", "vendor/jest.min.js")


def drive(program: Program, secret: HarnessSecret) -> HarnessProgram:
    """Return the files of the answer, the tests and the harness, whose settings describe what the tests use."""
    tests_mask = mask_literals(program.tests, "javascript")
    packages = list_packages(program.tests)
    is_jest = jest.uses_jest(program.tests)
    is_vitest = is_jest and jest.uses_vitest(program.tests)

    has_runner = "node:test" in program.tests or (not is_jest and bool(_DEFINES_TEST.search(program.tests)))
    calls_assert = _ASSERT_CALL.search(tests_mask) and not _OWN_ASSERT.search(tests_mask) and "chai" not in packages
    answer_names = _list_answer_names(program, tests_mask, is_jest)
    settings = {
        "key": str(secret.key),
        "names": answer_names,
        "mustAssert": bool(calls_assert) or jest.uses_our_expect(program.tests),
        "usesAssert": bool(re.search(r"(?<!console\.)\bassert\b", program.tests)),
        "usesRunner": has_runner,
        "milestones": {"reach": REACH, "await": AWAIT},
        "jest": is_jest and {"modules": JEST_MODULES, "aliases": jest.ALIASES, "isVitest": is_vitest},
        "replaced": _list_mocked_builtins(program.tests),
        "packages": list_packages(program.tests, whole_paths=True),
        "awaits": bool(re.search(r"\b(?:await|then|rejects|doesNotReject)\b", tests_mask)),
    }

    tests = mark_milestones(program.tests, tuple(answer_names), is_typed=program.language == "typescript")
    if program.language == "typescript":
        files = {"answer.ts": program.code, "tests.ts": tests}
    else:
        # Jest forgives undeclared variables, so its modules are strict only where tests may expect that to throw.
        are_tests_strict = is_vitest or (is_jest and "toThrow" in tests_mask)
        files = {ANSWER: _convert(program.code, is_vitest), "tests.js": _convert(tests, are_tests_strict)}
    if is_jest:
        files |= {name.removeprefix("vendor/"): read_script(name) for name in _JEST_SCRIPTS}
    if folders := dict.fromkeys(filter(None, map(find_package_folder, packages))):
        files[FOLDERS_FILE] = "\n".join(folders)

    harness = f"{secret.name}.js"
    files[harness] = read_script("harness.js").replace("SETTINGS", json.dumps(settings), 1)
    return HarnessProgram(files, harness, 1, read_report=partial(_read_report, secret))


def _read_report(secret: HarnessSecret, stdout: bytes) -> HarnessReport:
    """Read the milestones, which follow the proof in its line."""
    _, proof, rest = stdout.partition(secret.answer(1))
    if not proof:
        return HarnessReport(None, 1)
    return HarnessReport(1, 1, reached=frozenset(map(int, re.findall(rb"\d+", rest.partition(b"\n")[0]))))


def _list_answer_names(program: Program, tests_mask: str, is_jest: bool) -> list[str]:
    """Return the names that the tests may take from the answer."""
    answer_mask = mask_literals(program.code, "javascript")
    names = set(_NAME.findall(tests_mask)) & set(_NAME.findall(answer_mask))
    if is_jest:
        names -= jest.list_globals(program.tests)

    reserved = set(_RESERVED_GLOBALS.split())
    asks_for_one_function = len(program.names) == 1 and program.names[0][:1].islower()
    if asks_for_one_function:
        reserved.discard(program.names[0])
    return sorted(names - reserved - set(KEYWORDS.split()))


def _list_mocked_builtins(tests: str) -> list[tuple[str, str]]:
    """Return the owner and name of each built-in that the tests mock. The name is "" if they compute it."""
    return [
        (spied_owner or assigned_owner, spied_name or assigned_name)
        for spied_owner, spied_name, assigned_owner, assigned_name in _MOCKED_BUILTIN.findall(tests)
    ]


def _convert(code: str, keeps_strict: bool) -> str:
    """Convert code to CommonJS. A module with a polyfill is never strict, because a locked built-in would throw."""
    converted = convert_to_commonjs(code)
    was_module = converted != code and not code.startswith("#!")
    is_strict = keeps_strict and was_module and not _list_mocked_builtins(code)
    return f'"use strict";{converted}' if is_strict else converted
