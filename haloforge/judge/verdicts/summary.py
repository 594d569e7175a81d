"""A short summary of a verdict, for `haloforge verify --json` and for assistants: status, reason and source line."""

from __future__ import annotations

import re
from typing import Any

from haloforge.core.records import COMPILE_ERROR, TESTS_FAILED, VerifyResult
from haloforge.judge.verifiers.base import make_printable

MAX_REASON_CHARACTERS = 1500
MAX_LINE_CHARACTERS = 200
_FAILED_TEST = re.compile(r"line (\d{1,9}): (.*)")
_COMPILER_ERROR = re.compile(
    r"^main\.\w+:(\d{1,9}):\d+: (?:fatal )?error"  # gcc, clang, rustc
    r"|^(?:main|sol)\.go:(\d{1,9}):"
    r"|^main\.cs\((\d{1,9}),\d+\): error"
    r'|\b(?:main|solution)\.py"?, line (\d{1,9})',
    re.M,
)


def summarise_verdict(result: VerifyResult, answer: str) -> dict[str, Any]:
    """Return the fields of docs/reference/outputs.md#a-verdict. `answer` is the judged text, for line numbers."""
    return {
        "verdict": result.status,
        "reason": make_printable("\n".join(filter(None, (result.details, result.error))), MAX_REASON_CHARACTERS),
        "line": _find_test_line(result) or _find_code_line(result, answer),
        "reward": result.reward,
        "passed": result.passed,
        "total": result.total,
        "trust": result.trust,
    }


def _find_test_line(result: VerifyResult) -> dict[str, Any] | None:
    match = _FAILED_TEST.match(result.details) if result.status == TESTS_FAILED else None
    return _describe_line("tests", int(match[1]), match[2]) if match else None


def _find_code_line(result: VerifyResult, answer: str) -> dict[str, Any] | None:
    """Find the line of the answer that a compiler error refers to, or None if that is unclear.

    The compiler numbers the lines of the extracted, perhaps completed program, so the line is looked up by its text.
    """
    match = _COMPILER_ERROR.search(result.error or "") if result.status == COMPILE_ERROR else None
    follows_tests = result.metadata.get("language") == "rust" and result.trust == "in_process"
    if match is None or follows_tests:
        return None

    number = int(next(filter(None, match.groups())))
    program = [line.strip() for line in result.code.split("\n")]
    if not 1 <= number <= len(program):
        return None

    # The nth line with this text in the program is the nth in the answer, provided that both have equally many.
    text = program[number - 1]
    answer_lines = enumerate(answer.split("\n"), start=1)
    answer_line_numbers = [line_number for line_number, line in answer_lines if line.strip() == text]
    if len(answer_line_numbers) != program.count(text):
        return None
    occurrence = program[: number - 1].count(text)
    return _describe_line("code", answer_line_numbers[occurrence], text)


def _describe_line(where: str, number: int, text: str) -> dict[str, Any]:
    return {"in": where, "number": number, "text": make_printable(text, MAX_LINE_CHARACTERS)}
