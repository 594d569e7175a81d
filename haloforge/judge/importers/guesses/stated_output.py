"""Finds the output that a row states beside its tests. If it were ignored, an answer that prints another would pass."""

from __future__ import annotations

import re

from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.judge.importers.field_use import FieldRecord
from haloforge.judge.importers.guesses.field_names import to_snake_case
from haloforge.judge.tasks.values import Row, shorten

_EXPECTED_OUTPUT = re.compile(r"(?:expected|correct|tests?)_?(?:output|stdout|out)s?")
_ANY_OUTPUT = ("output", "stdout", "expected")
"""Names that data sets also give to a solution, or to a function's result."""
_IS_CODE = re.compile(r"```|\b(?:def|fn|func|function|lambda|return)\b|=>|[;{]\s*\}")
_PRINTS = re.compile(r"\b(?:[fF]?print\w*|Print\w*|f?puts|putchar|cout|stdout|console\.log|Console\.Write\w*)\b")


def find_stated_output(row: Row, test_code: str = "", record: FieldRecord | None = None) -> str | None:
    """Return the output that the row expects besides its tests, or None. Raises BadInput.

    Args:
        test_code: the row's tests, if they are code.
    """
    stated = {name: _read_output(name, value) for name, value in row.items() if _is_output(name, value, test_code)}
    if len(set(stated.values())) > 1:
        names = " and ".join(map(quote_text, stated))
        raise BadInput(f"the row has {names} with different values, but both mean the expected output; remove one")
    if record:
        record.note("expected_output", *stated)
    return next(iter(stated.values()), None)


def _is_output(name: str, value: object, test_code: str) -> bool:
    if value in (None, "", []):
        return False
    if _EXPECTED_OUTPUT.fullmatch(to_snake_case(name)):
        return True
    may_be_output = to_snake_case(name) in _ANY_OUTPUT and bool(_PRINTS.search(test_code))
    return may_be_output and not _IS_CODE.search(str(value))


def _read_output(name: str, value: object) -> str:
    """Return the output as one text. A list holds its lines."""
    lines = value if isinstance(value, list) else [value]
    if not all(type(line) in (str, int) for line in lines):  # not floats, whose original formatting is lost
        raise BadInput(f"{name} is {shorten(value)}; expected the text that the tests must print")
    return "\n".join(map(str, lines))
