"""Handles tests that a row has besides its `tests`, such as HumanEval-ET's `test_case_list`.

Either they are run, or the row is refused. If they were ignored, an answer that fails them would pass.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.judge.answers.lexing import is_python
from haloforge.judge.importers.field_use import FieldRecord
from haloforge.judge.importers.sources.files import parse_structure
from haloforge.judge.tasks.values import Row

_HIDDEN_TESTS = re.compile(r"(?:hidden|private|secret|extra|additional)_?(?:unit_?)?tests?(?:_?cases|_list)?", re.I)
"""Matches field names that mean further tests, whatever the field's value looks like."""
_ABOUT_TESTS = re.compile(r"(?<!la)(?<!con)test|assert|check|cases", re.I)
"""Matches field names that mention tests, but not "latest" or "contest"."""
_NOT_DECIDING = re.compile(
    r"example|public|visible|sample|original|upstream|raw_|result|output|error|_log|feedback|prompt|fail(?!_to_pass)",
    re.I,
)
"""Matches names of fields that need not be run: tests shown in the prompt, older versions of tests, run reports."""
_CHECK = re.compile(r"\bassert\w*[ (!.]|\bexpect\(")
_CASE_KEYS = {"input", "inputs", "stdin"}


def add_further_tests(row: Row, read: tuple[str, ...], tests: Any, kind: str, record: FieldRecord) -> Any:
    """Return `tests` with the Python asserts of the row's other fields.

    Args:
        read: the names of the fields that are read anyway.

    Raises:
        BadInput: a field has further tests of another form.
    """
    for name, raw_value in row.items():
        value = parse_structure(raw_value) if _ABOUT_TESTS.search(name) else raw_value
        if name in read or not value or not holds_tests(name, value):
            continue

        record.note("tests", name)
        new_tests = _list_new_tests(value, tests)
        if not new_tests:
            continue
        # Hidden tests may be held out for a final evaluation, so only the user can decide to use them for rewards.
        may_be_added = _ABOUT_TESTS.search(name) and not _HIDDEN_TESTS.fullmatch(name)
        if not (may_be_added and kind == "python" and all(map(_is_assert, new_tests))):
            raise BadInput(
                f'the row has {name!r}, which no answer would be tried on; add them to "tests", or remove them'
            )
        existing_tests = tests if isinstance(tests, list) else [tests]
        tests = "\n".join([*map(str, existing_tests), *(line.strip() for line in new_tests)])
    return tests


def holds_tests(name: str, value: Any) -> bool:
    """Whether a field's name and value show that it has tests which an answer must pass."""
    if _HIDDEN_TESTS.fullmatch(name):
        return isinstance(value, str | list | dict)
    if _NOT_DECIDING.search(name):
        return False

    members = value if isinstance(value, list) else [value]
    if not _ABOUT_TESTS.search(name):
        return isinstance(value, list) and all(str(member).startswith("assert ") for member in members)
    return any(map(_looks_like_test, members))


def _looks_like_test(value: Any) -> bool:
    if isinstance(value, Mapping):
        return bool(_CASE_KEYS & value.keys())
    is_input_and_output = isinstance(value, list) and [type(member) for member in value] == [str, str]
    return is_input_and_output or bool(_CHECK.search(str(value)))


def _list_new_tests(value: Any, tests: Any) -> list[Any]:
    """Return the tests of a field that `tests` does not have already."""
    members = value if isinstance(value, list) else [value]
    if isinstance(tests, list):
        return [member for member in members if member not in tests]
    known = f"\n{_strip_lines(str(tests))}\n"
    return [member for member in members if f"\n{_strip_lines(str(member))}\n" not in known]


def _strip_lines(text: str) -> str:
    return "\n".join(line.strip() for line in text.strip().splitlines())


def _is_assert(test: Any) -> bool:
    """Whether the test is an assert that can be appended to the others. `candidate` exists only inside `check`."""
    is_assert = isinstance(test, str) and re.match(r"\s*assert\b", test) and is_python(test.strip())
    return bool(is_assert) and not re.search(r"\bcandidate\(", test)
