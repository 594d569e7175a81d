"""Run a mined Node project's tests with vitest, jest, mocha or `node --test`, and read the JSON report.

Two kinds of code are added to the project's files. During mining, a counter in each function shows which test files
call it. During a verdict, each test file ends with a canary: a test that must fail. If it does not, the answer has
tampered with the test framework.
"""

from __future__ import annotations

import glob
import json
import re
import stat
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from posixpath import relpath, splitext
from typing import Any

from haloforge.core import records as r
from haloforge.judge.kinds.project import layout
from haloforge.judge.kinds.project.suites.base import SKIPPED, USES_COPY, USES_TESTS
from haloforge.judge.kinds.project.suites.by_file import (
    CACHE,
    REACHED,
    REPORT,
    Command,
    FileSuite,
    Report,
    TestResult,
)
from haloforge.judge.kinds.project.workspace_server import HOME, Files
from haloforge.judge.languages.node.environment import HAS_SPEC, JEST, MOCHA, NODE_TEST, VITEST, name_runner
from haloforge.judge.languages.node.packages import TEST_TOOLS, list_imports, list_test_packages
from haloforge.judge.languages.node.tools import read_script

_SCRIPT_SUFFIX = re.compile(r"(?<!\.d)(?<!-d)\.[cm]?[jt]sx?$")
"""Matches .js, .mts, .tsx and so on, but not type declarations (`a.d.ts`) or type tests (`a.test-d.ts`)."""
_IN_TEST_FOLDER = re.compile(r"(?:.*/)?(?:tests?|spec)/(?!.*fixtures?/).*\.[cm]?[jt]sx?")
"""Matches a script under test/, tests/ or spec/, except in a folder of fixtures."""
_DEFINES_TESTS = re.compile(rb"\b(?:it|test|describe)(?:\.\w+)*\s*[(`]")
"""Matches a call such as `it(`, `describe.skip(` or `t.test(`."""
_BEGINS_TEST = re.compile(rb"(?<!\.)" + _DEFINES_TESTS.pattern)
"""The same without method calls, since a set-up file may have `pattern.test(text)`."""
_BUILD_OUTPUT_PATH = re.compile(r"/(?:node_modules|dist)(?:/|$)|^\./build(?:/|$)|\.min(?:\.js)?$")
"""Matches installed, built or minified code, which may hold a copy of the function that the answer should write."""
_DOES_NOT_PARSE = re.compile(
    r"SyntaxError|Transform failed|Parse failure|Failed to parse|PARSE_ERROR|error.{0,20}TS\d+"
)
"""Matches the ways in which Node, the transpilers and TypeScript report code that does not compile."""
_STACK_FRAME_OR_COLOR = re.compile(r"\n\s+at .*|\x1b\[[\d;]*m")
"""Matches an "at …" line of a stack trace, or an ANSI colour code."""
_MAX_NAME_CHARACTERS = 300
_STATUSES = {"passed": r.PASSED, "failed": r.TESTS_FAILED}
# Defines the function that counters call. It appends each number to the file REACHED, once.
_COUNTER_SCRIPT = f"""const seen = new Set(), {{ appendFileSync }} = require("fs");
const file = __dirname + "{REACHED.removeprefix(HOME)}";
process.haloforgeCount = (number) => seen.has(number) || (seen.add(number), appendFileSync(file, number + "\\n"));
"""
_ONE_WORKER = [f"VITEST_{end}_{kind}=1" for end in ("MIN", "MAX") for kind in ("FORKS", "THREADS", "WORKERS")]


def _may_hold_tests(path: str) -> bool:
    if not _SCRIPT_SUFFIX.search(path) or "node_modules/" in path:
        return False
    return layout.is_test_file(path) or bool(_IN_TEST_FOLDER.fullmatch(path))


class NodeSuite(FileSuite):
    """The tests of a JavaScript or TypeScript project."""

    def list_test_files(self) -> list[str]:
        """List the part's files that have a test file's path and define a test."""
        test_files = []
        for path, (_, content) in self.project.files.items():
            is_candidate = layout.is_inside(path, self.part.folder) and _may_hold_tests(path)
            if is_candidate and _DEFINES_TESTS.search(content):
                test_files.append(path)
        return test_files

    def add_counters(self, text: str, numbers: Mapping[int, int]) -> str:
        """Append a coverage counter to some lines. `numbers` maps a line, counted from 1, to its counter."""
        rows = re.sub(r"\A#!.*", "", text).split("\n")  # a shebang is only valid on the first line
        for line, number in numbers.items():
            rows[line - 1] += f" globalThis.process?.haloforgeCount?.({number});"
        return "\n".join(["// @ts-nocheck", *rows])

    def add_canary(self, text: str, name: str) -> str:
        """Append a call that defines the canary (see watch.js), passing it the runner's test functions."""
        runner = name_runner(self.part.environment.command)
        tools = "{}"
        if runner == MOCHA:
            tools = "globalThis.process.haloforgeMochaTools()"
        elif runner == VITEST or (runner == JEST and re.search("from .@jest/globals", text)):
            package = VITEST if runner == VITEST else "@jest/globals"
            text = f'{text}\nimport * as haloforgeTools from "{package}";'
            tools = "haloforgeTools"
        elif runner == JEST:  # an ES module has no `require`
            tools = 'globalThis.test ? { test: globalThis.test, expect: globalThis.expect } : require("@jest/globals")'
        return f'{text}\n// @ts-ignore\n;globalThis.process.haloforgeCanary?.("{name}", {tools}, globalThis);\n'

    @cached_property
    def _test_tools_pattern(self) -> str:
        """The pattern of the modules that only tests may import."""
        names = sorted(list_test_packages(self.project, self.part))
        return "|".join([TEST_TOOLS, *(f"^{re.escape(name)}(?:/|$)" for name in names)])

    @cached_property
    def _test_imports(self) -> set[str]:
        """The names by which the tests' files can be imported."""
        return {f"./{name}" for file in self.list_test_paths() for name in (file, splitext(file)[0])}

    def scan_reaches(self, path: str, text: str) -> Iterator[str]:
        """Yield a finding for each suspicious import: of the tests, of a test tool, or of built code."""
        for name in list_imports(path, text):
            if name in self._test_imports:
                yield USES_TESTS
            elif not name.startswith("./"):
                if re.search(self._test_tools_pattern, name):
                    yield f"imports {name}"
            elif _BUILD_OUTPUT_PATH.search(name) and not _BUILD_OUTPUT_PATH.search(f"./{path}"):
                yield USES_COPY

    def list_own_files(self) -> Files:
        """Return our reporters and preloaded scripts, which `write_command` expects in the sandbox."""
        texts = {"counter.cjs": _COUNTER_SCRIPT, "tools.json": json.dumps(self._test_tools_pattern)}
        texts |= {name: read_script(name) for name in ("reporter.mjs", "vitest_reporter.mjs")}
        texts |= {f"{name}.cjs": read_script(f"{name}.js") for name in ("watch", "warm", "ending", "mocha_reporter")}
        return {name: (stat.S_IFREG | 0o644, text.encode()) for name, text in texts.items()}

    def write_command(self, files: Sequence[str], names: Sequence[str]) -> Command:
        """Return the command that runs these files and writes REPORT. It may skip tests outside `names`, if any."""
        command = self.part.environment.command
        paths = [relpath(file, self.part.folder) for file in files]
        runner = name_runner(command)

        if runner == NODE_TEST:
            flags = [f"--test-reporter={HOME}/reporter.mjs", f"--test-reporter-destination={REPORT}"]
        elif runner == MOCHA:
            flags = [f"--reporter={HOME}/mocha_reporter.cjs", *self._ignore_others(files), "--no-bail"]
        elif runner == JEST:
            flags = ["--ci", "--coverage=false", "--no-watchman", "--runInBand", "--json", "--silent"]
            flags += ["--bail=0", f"--cacheDirectory={HOME}/{CACHE}", f"--outputFile={REPORT}", "--runTestsByPath"]
        else:
            flags = ["--run", "--bail=0", "--coverage.enabled=false", "--reporter=json", f"--outputFile={REPORT}"]
            flags.append(f"--reporter={HOME}/vitest_reporter.mjs")
        if names and runner != NODE_TEST:  # node:test matches each level of a nested name separately
            filter_flag = "--grep" if runner == MOCHA else "--testNamePattern"
            flags.insert(0, f"{filter_flag}={_write_pattern(names)}")

        options = f"{self.part.environment.variables.get('NODE_OPTIONS', '')} --require {HOME}/counter.cjs"
        options += f" --require {HOME}/watch.cjs"
        env = ["env", "CI=1", "OPENSSL_CONF=/dev/null", *_ONE_WORKER]
        cold_start = [*env, f"NODE_OPTIONS={options} --require {HOME}/ending.cjs"]
        if runner not in (JEST, VITEST):  # only jest and vitest start slowly enough to need a warm process
            return Command([*cold_start, *command], [*flags, *paths])

        # The command is node, its flags, the runner's entry script, and the runner's flags.
        entry_index = next(index for index in range(1, len(command)) if not command[index].startswith("-"))
        node = command[:entry_index]
        entry, *runner_flags = command[entry_index:]
        warm_start = [*env, f"NODE_OPTIONS={options}", *node, f"{HOME}/warm.cjs", runner, entry]
        return Command([*cold_start, *node, entry], [*runner_flags, *flags, *paths], warm_start)

    def _ignore_others(self, files: Sequence[str]) -> Iterator[str]:
        """Yield flags that make mocha skip the other test files in its config's `spec`, but not the set-up files."""
        if HAS_SPEC not in self.part.environment.variables:
            return
        for file in self.list_test_files():
            if file not in files and _BEGINS_TEST.search(self.project.files[file][1]):
                path = glob.escape(relpath(file, self.part.folder))
                yield from (f"--ignore={start}{path}" for start in ("", "./", f"{HOME}/{self.folder}/"))

    def parse_report(self, files: Sequence[str], report: str, output: str) -> Report:
        """Parse a report in jest's format, which all runners write here. If it has no tests, find out why."""
        try:
            report_json = json.loads(report)
            results = report_json["testResults"]
            parsed = Report([test for result in results for test in _list_tests(result)])
            file_errors = (result["message"] for result in results if result.get("message"))
            parsed.error = _tidy(next(file_errors, ""))
            if report_json.get("numRuntimeErrorTestSuites"):  # jest counts failed hooks and stray errors here
                messages = (result["message"].partition("Test suite failed to run")[2] for result in results)
                parsed.errors["outside of the tests"] = _tidy("".join(messages))
        except (ValueError, KeyError, TypeError, AttributeError):
            parsed = Report()

        if not parsed.tests:
            parsed.error = parsed.error or _tidy(output)
            if f"Cannot find module '{self.project.name}'" in parsed.error:
                parsed.error = f"its runner needs an installed copy of {self.project.name}, which answers must not see"
            parsed.ending = r.COMPILE_ERROR if _DOES_NOT_PARSE.search(parsed.error) else ""
        return parsed


def _write_pattern(names: Sequence[str]) -> str:
    """Return a regular expression that matches at least these full names, however a runner joins their parts."""
    return "|".join(re.sub(r"[^A-Za-z0-9_]+", r"\\W+", name[:_MAX_NAME_CHARACTERS]) for name in names)


def _list_tests(result: Mapping[str, Any]) -> Iterator[TestResult]:
    """Yield the test results of one file from a report in jest's format."""
    for test in result["assertionResults"]:
        message = _tidy("\n".join(test.get("failureMessages") or ()))
        yield TestResult(result["name"], test["fullName"].strip(), _STATUSES.get(test["status"], SKIPPED), message)


def _tidy(message: str) -> str:
    """Remove stack frames, colours and blank lines."""
    return re.sub(r"\n\s*\n", "\n", _STACK_FRAME_OR_COLOR.sub("", message)).strip()
