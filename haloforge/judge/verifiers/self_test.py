"""The verifiers' self-test: lists each one's tools on this machine, and has it judge a right and a wrong answer."""

from __future__ import annotations

import sqlite3
import tempfile
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from haloforge.core import records as r
from haloforge.core.errors import BadInput, HaloforgeError, MissingTool
from haloforge.core.records import Case, LineRepair, Solution, Task, VerifyResult
from haloforge.judge.importers.task_files import parse_task
from haloforge.judge.kinds.answer.mathematics.verifier import MathVerifier
from haloforge.judge.kinds.answer.vision import VisionVerifier
from haloforge.judge.kinds.answer.vision.reading import find_reader
from haloforge.judge.kinds.line_repair.verifier import LineRepairVerifier
from haloforge.judge.kinds.program.verifier import ProgramVerifier
from haloforge.judge.kinds.python.plan import PYTEST
from haloforge.judge.kinds.python.verifier import PythonTests, pytest_version
from haloforge.judge.kinds.sql.verifier import SqlVerifier
from haloforge.judge.languages import LANGUAGES
from haloforge.judge.languages.powershell.verifier import PowerShellVerifier, read_parser_versions
from haloforge.judge.verifiers import VERIFIERS, get_verifier
from haloforge.judge.verifiers.base import Verifier, make_printable
from haloforge.judge.verifiers.toolchain import has_tool, read_versions, suggest_installation

TEST_PROGRAMS = {name: row.twice for name, row in LANGUAGES.items() if row.twice}
"""Language → a program that reads a number and prints it times FACTOR. It is correct with FACTOR replaced by 2."""
_CASES = (Case("4\n", "8\n"), Case("-10\n", "-20\n"))
_FUNCTION = "def twice(n):\n    return FACTOR * n\n"
PYTHON_TESTS = {
    "asserts": "assert twice(4) == 8\nassert twice(-10) == -20\n",
    "humaneval": "def check(candidate):\n    assert candidate(4) == 8\n",
    "mbpp": "assert twice(4) == 8\nassert twice(-10) == -20",
    "unittest": "import unittest\n\nclass TestTwice(unittest.TestCase):\n"
    "    def test_four(self):\n        self.assertEqual(twice(4), 8)\n",
    "pytest": "import pytest\n\n@pytest.mark.parametrize(('n', 'wanted'), [(4, 8), (-10, -20)])\n"
    "def test_twice(n, wanted):\n    assert twice(n) == wanted\n",
}
"""Verifier name → tests, in that verifier's format, of a function that doubles its argument."""


@dataclass(frozen=True, slots=True)
class SelfTestResult:
    """One verifier in one language on one machine."""

    verifier: str
    language: str
    tools: dict[str, str | None]
    """Tool → version; None: absent."""
    works: bool | None
    """Whether both programs got the expected verdict; None: not tried."""
    details: str
    """The verdicts on both programs, or why they were not tried."""


def run_self_test(names: Iterable[str] | None = None) -> tuple[str, list[SelfTestResult]]:
    """Return the sandbox level and a result per verifier and language. Raises MissingTool if no sandbox works.

    Args:
        names: the verifiers to test; None: all.
    """
    results = [result for name in names or VERIFIERS for result in _test_verifier(name)]
    return Verifier().level, results


def require_known_verdicts(languages: Iterable[str], allow_weak: bool = False) -> None:
    """Judge a right and a wrong program in each language whose tools are here. Raises MissingTool if it fails."""
    verifier = get_verifier("execution", max_workers=1, allow_weak=allow_weak)
    assert isinstance(verifier, ProgramVerifier)
    for language in sorted({*languages} & verifier.rows.keys()):
        works, details = _test_language(verifier, language)
        if works is False:
            raise MissingTool(
                f"a right and a wrong program in {language} came out as {details}; `haloforge verifiers list` "
                "there shows more"
            )


def _test_verifier(name: str) -> list[SelfTestResult]:
    try:
        verifier = get_verifier(name)
    except BadInput as e:
        return [SelfTestResult(name, "", {}, None, f"not tried: {e}")]
    match verifier:
        case PowerShellVerifier():
            return [SelfTestResult(name, "powershell", read_parser_versions(), *_test_powershell(verifier))]
        case PythonTests():
            tools = _read_tools(["python"])
            if verifier.kind == PYTEST:
                tools["pytest"] = f"pytest {pytest_version()}" if pytest_version() else None
            return [SelfTestResult(name, "python", tools, *_test_python(verifier))]
        case MathVerifier():
            return [SelfTestResult(name, "any", {}, *_test_math(verifier))]
        case SqlVerifier():
            return [SelfTestResult(name, "sql", {"sqlite": f"SQLite {sqlite3.sqlite_version}"}, *_test_sql(verifier))]
        case LineRepairVerifier():
            return [SelfTestResult(name, "c", _read_tools(["gcc"]), *_test_line_repair(verifier))]
        case VisionVerifier():
            task = Task("self-test", "", solution=Solution(("8",), shows=("4",)))
            outcome = _judge_both(verifier, "4*FACTOR=8", task, (r.PASSED, r.TESTS_FAILED))
            return [SelfTestResult(name, "any", {"rapidocr": None, **(find_reader() or {})}, *outcome)]
        case ProgramVerifier():
            return [
                SelfTestResult(name, language, _read_tools(row.tools), *_test_language(verifier, language))
                for language, row in verifier.rows.items()
            ]
    return [SelfTestResult(name, "", {}, None, "not tried: it needs arguments")]


def _read_tools(tools: Sequence[str]) -> dict[str, str | None]:
    return {**dict.fromkeys(tools), **read_versions(tools)}


def _test_powershell(verifier: PowerShellVerifier) -> tuple[bool | None, str]:
    try:
        verifier.prepare()
    except MissingTool as e:
        return None, f"not tried: {e}"
    good, bad = (verifier.verify(code, as_it_stands=True) for code in ("Write-Output 2\n", "if ($n {\n"))
    verifier.cleanup()
    return good.status == r.COMPILED and bad.status in (r.COMPILE_ERROR, r.UNKNOWN), _describe_results([good, bad])


def _test_math(verifier: MathVerifier) -> tuple[bool | None, str]:
    task = Task("self-test", "", solution=Solution(("8",), r.MATH))
    try:
        verifier.check([task])
    except MissingTool as e:
        return None, f"not tried: {e}"
    return _judge_both(verifier, "4*FACTOR", task, (r.PASSED, r.WRONG_ANSWER))


def _test_sql(verifier: SqlVerifier) -> tuple[bool | None, str]:
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "numbers.sql").write_text("CREATE TABLE numbers (n); INSERT INTO numbers VALUES (4), (5), (6);")
        task = parse_task({"database": "numbers.sql", "reference": "SELECT n + n FROM numbers"}, Path(folder))
    return _judge_both(verifier, "SELECT FACTOR * n FROM numbers", task, (r.PASSED, r.WRONG_ANSWER))


def _test_line_repair(verifier: LineRepairVerifier) -> tuple[bool | None, str]:
    if not has_tool("gcc"):
        return None, f"not tried: gcc absent; {suggest_installation('gcc')}"
    repair = LineRepair("int twice(int n) {\nreturn 2 * n\n}\n", line_number=2)
    task = Task("self-test", "", "c", tests_kind="line_repair", repair=repair)
    return _judge_both(verifier, "return FACTOR * n;", task, (r.PASSED, r.WRONG_ANSWER))


def _test_python(verifier: PythonTests) -> tuple[bool | None, str]:
    task = Task("self-test", "", "python", tests=PYTHON_TESTS[verifier.name], tests_kind="python", entry_point="twice")
    try:
        verifier.prepare()
    except MissingTool as e:
        return None, f"not tried: {e}"
    return _judge_both(verifier, _FUNCTION, task, (r.PASSED, r.TESTS_FAILED))


def _test_language(verifier: ProgramVerifier, language: str) -> tuple[bool | None, str]:
    row = verifier.rows[language]
    if missing_tools := [tool for tool in row.tools if not has_tool(tool)]:
        return None, f"not tried: {', '.join(missing_tools)} absent; {suggest_installation(*missing_tools)}"
    if language not in TEST_PROGRAMS:
        return None, "not tried: haloforge has no test program in this language"

    program = TEST_PROGRAMS[language]
    can_run = row.here().run is not None
    task = Task("self-test", "", language, cases=_CASES if can_run else ())
    if verifier.cases(task) is None:
        return None, "not tried: this machine can build such programs but not run them"
    return _judge_both(
        verifier, program, task, (r.PASSED, r.WRONG_ANSWER) if can_run else (r.COMPILED, r.COMPILE_ERROR)
    )


def _judge_both(verifier: Verifier, program: str, task: Task, expected_statuses: tuple[str, str]) -> tuple[bool, str]:
    """Return whether a good and a bad answer get the expected statuses, and a summary of their verdicts."""
    # With FACTOR left undefined, the program does not compile.
    bad_program = program if expected_statuses[1] == r.COMPILE_ERROR else program.replace("FACTOR", "3")
    try:
        results = [
            verifier.verify(code, task, as_it_stands=True) for code in (program.replace("FACTOR", "2"), bad_program)
        ]
    except HaloforgeError as e:
        return False, str(e)
    return tuple(result.status for result in results) == expected_statuses, _describe_results(results)


def _describe_results(results: Sequence[VerifyResult]) -> str:
    descriptions = []
    for result in results:
        needs_no_message = result.status in (r.PASSED, r.COMPILED, r.WRONG_ANSWER, r.COMPILE_ERROR, r.TESTS_FAILED)
        message = "" if needs_no_message else result.error or result.details
        descriptions.append(f"{result.status} ({make_printable(message, 100)})" if message else result.status)
    return f"{', '.join(descriptions)}, {sum(result.wall_s for result in results):.2f} s"
