"""Imports the fields of a task that asks for the repair of one line of C."""

from __future__ import annotations

from haloforge.core.errors import BadInput
from haloforge.judge.answers.detect import parse_language
from haloforge.judge.importers.guesses.fields import read_positive_field, read_text_field
from haloforge.judge.tasks.values import Row

KIND = "line_repair"
REPAIR_FIELDS = ("program", "line_number", "compiler_error", "human_fix")
_INAPPLICABLE_FIELDS = ("tests", "test_cases", "files", "cmd", "checker", "cflags")
"""Fields of other tasks, which would have no effect here."""


def import_repair(row: Row) -> Row:
    """Return the fields of the row's broken program, or none if it is a task of another kind. Raises BadInput."""
    if row.get("tests_kind") != KIND:
        return {}

    if parse_language(read_text_field(row, "language")) != "c":
        raise BadInput(f'language is {row.get("language")!r}; tests_kind {KIND} needs "language": "c"')
    for name in _INAPPLICABLE_FIELDS:
        if row.get(name):
            raise BadInput(f"{name} has no effect with tests_kind {KIND}; remove it")

    program = read_text_field(row, "program")
    line_number = read_positive_field(row, "line_number", int)
    if not program or line_number is None:
        missing = "line_number" if program else "program"
        raise BadInput(
            f"{missing} is missing; tests_kind {KIND} needs a program and the line_number of its broken line"
        )

    program = program.replace("\r\n", "\n").replace("\r", "\n")
    lines = program.split("\n")
    if line_number > len(lines):
        raise BadInput(f"line_number is {line_number}, but the program has {len(lines)} lines")
    if not lines[line_number - 1].strip():
        raise BadInput(f"line_number is {line_number}, but that line of the program is empty; lines count from 1")

    compiler_error = straighten_quotes(read_text_field(row, "compiler_error") or "")
    repair = (program, line_number, compiler_error, read_text_field(row, "human_fix"))
    return {name: value for name, value in zip(REPAIR_FIELDS, repair, strict=True) if value}


def straighten_quotes(message: str) -> str:
    """Replace the curly quotes in a gcc message with ASCII ones. Which kind gcc prints depends on the locale."""
    return message.replace("‘", "'").replace("’", "'")
