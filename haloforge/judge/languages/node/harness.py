"""Answer and tests as two files, and a harness that runs them and says whether the tests came to their end.

harness.js says what counts as a pass, and what an answer cannot do about it.
"""

from __future__ import annotations

import json
import re

from haloforge.judge.answers.assemble import Program
from haloforge.judge.answers.lexing import mask_literals
from haloforge.judge.languages.node import jest
from haloforge.judge.languages.node.modules import JEST_MODULES, convert_to_commonjs, list_packages
from haloforge.judge.languages.node.tools import find_package_folder, read_script
from haloforge.judge.verifiers.harness import HarnessProgram, HarnessSecret

ANSWER = "answer.js"
FOLDERS_FILE = "folders.txt"
"""Lists the folders with the tests' packages for the build."""
_NAME = re.compile(r"(?<![\w$])(?<!(?<!\.\.)\.)[A-Za-z_$][\w$]*")
_KEYWORDS = """
    arguments async await break case catch class const continue debugger default delete do else enum eval export extends
    false finally for function if implements import in instanceof interface let new null of package private protected
    public return static super switch this throw true try typeof var void while with yield
"""
_OF_THE_TESTS = """
    Array ArrayBuffer BigInt Boolean Buffer DataView Date Error Float32Array Float64Array Function Infinity Int32Array
    Intl JSON Map Math NaN Number Object Promise Proxy RangeError Reflect RegExp Set String Symbol SyntaxError TypeError
    Uint8Array WeakMap WeakSet isFinite isNaN parseFloat parseInt undefined structuredClone queueMicrotask global
    globalThis console process require module exports setTimeout clearTimeout setImmediate assert test it describe
    before after beforeEach afterEach
"""
"""Names that never are the answer's, unless the task asks for one of them."""
_ASSERTS = re.compile(r"\bassert\s*(?:\.\s*(?!fail\b)[\w.]+\s*)?\(")
_DEFINES_TEST = re.compile(r"(?<![\w$.])(?:test|it)\s*\(\s*['\"`]")
_OWN_ASSERT = re.compile(r"\bfunction\s+assert\b|\b(?:const|let|var)\s+assert\b(?![^\n]*\brequire\b)")
_BUILTIN = r"(?<![\w$.])(?:global(?:This)?\.)?((?:[A-Z]\w+|global|globalThis|process)(?:\.prototype)?)"
_REPLACED = re.compile(
    rf"\.(?:spyOn|method|stub|spy|replaceProperty)\(\s*{_BUILTIN}\s*,\s*(?:['\"`](\w+))?"
    rf"|{_BUILTIN}(?:\.(\w+)|\[\w+\])\s*=(?!=)"
)
_JEST_SCRIPTS = ("jest.js", "expect.js", "vendor/jest.min.js")


def drive(program: Program, secret: HarnessSecret) -> HarnessProgram:
    tests, answer = (mask_literals(text, "javascript") for text in (program.tests, program.code))
    shared = {*_NAME.findall(tests)} & {*_NAME.findall(answer)}
    packages = list_packages(program.tests)
    is_jest = jest.uses_jest(program.tests)
    is_vitest = is_jest and jest.uses_vitest(program.tests)
    shared -= jest.list_globals(program.tests) if is_jest else set()
    asked = {name for name in program.names if len(program.names) == 1 and name[:1].islower()}
    has_runner = "node:test" in program.tests or (not is_jest and bool(_DEFINES_TEST.search(program.tests)))
    calls_assert = _ASSERTS.search(tests) and not _OWN_ASSERT.search(tests) and "chai" not in packages
    settings = {
        "key": str(secret.key),
        "names": sorted(shared - {*_KEYWORDS.split()} - ({*_OF_THE_TESTS.split()} - asked)),
        "mustAssert": bool(calls_assert) or jest.uses_our_expect(program.tests),
        "usesAssert": bool(re.search(r"(?<!console\.)\bassert\b", program.tests)),
        "usesRunner": has_runner,
        "jest": is_jest and {"modules": JEST_MODULES, "aliases": jest.ALIASES, "isVitest": is_vitest},
        "replaced": _list_replaced(program.tests),
        "packages": list_packages(program.tests, whole_paths=True),
        "awaits": bool(re.search(r"\b(?:await|then|rejects|doesNotReject)\b", tests)),
    }
    if program.language == "typescript":
        files = {"answer.ts": program.code, "tests.ts": program.tests}
    else:
        # Jest forgives undeclared variables, so its modules are strict only where tests may expect that to throw.
        are_tests_strict = is_vitest or (is_jest and "toThrow" in tests)
        files = {ANSWER: _convert(program.code, is_vitest), "tests.js": _convert(program.tests, are_tests_strict)}
    if is_jest:
        files |= {name.removeprefix("vendor/"): read_script(name) for name in _JEST_SCRIPTS}
    if folders := dict.fromkeys(filter(None, map(find_package_folder, packages))):
        files[FOLDERS_FILE] = "\n".join(folders)
    harness = f"{secret.name}.js"
    files[harness] = read_script("harness.js").replace("SETTINGS", json.dumps(settings), 1)
    return HarnessProgram(files, harness, 1)


def _list_replaced(tests: str) -> list[tuple[str, str]]:
    """Return the owner and name of each built-in that the tests mock. The name is "" if they compute it."""
    return [(found[0] or found[2], found[1] or found[3]) for found in _REPLACED.findall(tests)]


def _convert(code: str, keeps_strict: bool) -> str:
    """Convert code to CommonJS. A module with a polyfill is never strict, because a locked built-in would throw."""
    converted = convert_to_commonjs(code)
    is_strict = keeps_strict and converted != code and not code.startswith("#!") and not _list_replaced(code)
    return f'"use strict";{converted}' if is_strict else converted
