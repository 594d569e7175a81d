"""Tests that a row has beside its `tests`, such as HumanEval-ET's `test_case_list`.

They are run, or the row is refused. If they were passed over, an answer that fails them would pass.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.judge.answers.lexing import is_python
from haloforge.judge.tasks.files import Row, parse_structure

_HIDDEN = re.compile(r"(?:hidden|private|secret|extra|additional)_?(?:unit_?)?tests?(?:_?cases|_list)?", re.I)
"""Names that say that a field holds further tests, whatever its value looks like."""
_ABOUT_TESTS = re.compile(r"(?<!la)(?<!con)test|assert|check|cases", re.I)
_NOT_DECIDING = re.compile(
    r"example|public|visible|sample|original|upstream|raw_|result|output|error|_log|feedback|prompt|fail", re.I
)
"""Names of tests that the prompt shows anyway, of an earlier form of the tests, and of reports on a run."""
_CHECK = re.compile(r"\bassert\w*[ (!.]|\bexpect\(")
_CASE_KEYS = {"input", "inputs", "stdin"}


def add_further_tests(row: Row, read: tuple[str, ...], tests: Any, kind: str) -> Any:
    """Return `tests` with the Python asserts of the row's other fields.

    Args:
        read: the names of the fields that are read anyway.

    Raises:
        BadInput: a field has further tests of another form.
    """
    for name, given in row.items():
        value = parse_structure(given) if _ABOUT_TESTS.search(name) else given
        if name in read or not value or not _holds_tests(name, value):
            continue

        further = _list_new(value, tests)
        if not further:
            continue
        # Hidden tests may be kept for a final measurement, so only the user can decide to reward them.
        is_meant = _ABOUT_TESTS.search(name) and not _HIDDEN.fullmatch(name)
        if not (is_meant and kind == "python" and all(map(_is_assert, further))):
            raise BadInput(
                f'the row has {name!r}, which no answer would be tried on; add them to "tests", or remove them'
            )
        own = tests if isinstance(tests, list) else [tests]
        tests = "\n".join([*map(str, own), *(line.strip() for line in further)])
    return tests


def _holds_tests(name: str, value: Any) -> bool:
    if _HIDDEN.fullmatch(name):
        return isinstance(value, str | list | dict)
    if _NOT_DECIDING.search(name):
        return False

    members = value if isinstance(value, list) else [value]
    if not _ABOUT_TESTS.search(name):
        return isinstance(value, list) and all(str(member).startswith("assert ") for member in members)
    return any(
        bool(_CASE_KEYS & member.keys()) if isinstance(member, Mapping) else _CHECK.search(str(member))
        for member in members
    )


def _list_new(value: Any, tests: Any) -> list[Any]:
    """Return the tests of a field that `tests` does not have already."""
    members = value if isinstance(value, list) else [value]
    if isinstance(tests, list):
        return [member for member in members if member not in tests]
    known = f"\n{_strip_lines(str(tests))}\n"
    return [member for member in members if f"\n{_strip_lines(str(member))}\n" not in known]


def _strip_lines(text: str) -> str:
    return "\n".join(line.strip() for line in text.strip().splitlines())


def _is_assert(test: Any) -> bool:
    """Whether it is an assert that can stand behind the tests. `candidate` exists only inside of their `check`."""
    is_assert = isinstance(test, str) and re.match(r"\s*assert\b", test) and is_python(test.strip())
    return bool(is_assert) and not re.search(r"\bcandidate\(", test)
