"""Finds a row's tests or expected answer in fields that are not haloforge's own.

If such a field were ignored, the row would be a task that every compiling program passes. So it is read, if its meaning
is plain, and otherwise the row is refused.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.judge.answers.detect import parse_language
from haloforge.judge.importers.guesses.field_names import names_an_answer, to_snake_case
from haloforge.judge.importers.guesses.final_answers import ANSWER_FIELDS, WANTED_ANSWER, find_answer_field
from haloforge.judge.importers.guesses.further_tests import holds_tests
from haloforge.judge.tasks.values import Row, shorten

_TEST_FIELDS = (
    "tests", "test_cases", "test", "test_list", "unit_tests", "input_output", "inputs", "public_test_cases",
    "private_test_cases", "public_tests", "private_tests", "generated_tests", "verification_info", "reward_model",
)  # fmt: skip
"""The fields in which public datasets keep their tests."""

# These patterns match a field's name in snake case.
_MAY_HOLD_TESTS = re.compile(
    r"(?:\w+_)?tests?(?:_?cases?|_list|_code|_suite|_info|_inputs?|_script|_files?|_func\w*|_patch|_program)?"
    r"|(?:hidden|public|private|unit)tests?|(?:test_?)?(?:harness|driver)|test_?bench|tests?_(?:main|source|src|c|cpp)"
    r"|asserts?|assertions?|checks?|grader|reward_model|verification_info|code_context|fail_to_pass|eval_script"
    r"|inputs?(?:_outputs?)?|std(?:in|out)|(?:\w+_)?outputs?|solutions?|expected(?:_\w+)?|gold(?:en)?_\w+"
)
_NAMES_TESTS = re.compile(r"unit_?tests?|(?:(?P<language>\w+)_)?tests?|tests?_code|test_?cases")
_ASKS_FOR_CODE = re.compile(
    r"\b(?:write|implement|complete|fix)\b[^.\n]{0,60}\b(?:program|function|method|code|class|script)\b", re.I
)


class UnreadTests(BadInput):
    """A row has no tests, but a field such as `gold_query`, which only a verifier of the user's own can use."""


def find_own_name(row: Row) -> tuple[str, str] | None:
    """For a row without tests, return the field that plainly holds its tests or answer, and haloforge's name for it."""
    filled = {name: value for name, value in row.items() if not _is_empty(value)}
    test_fields = [name for name in filled if _names_tests(name)]
    if test_fields:
        return (test_fields[0], "tests") if len(test_fields) == 1 else None

    answer_fields = [name for name in filled if names_an_answer(name)]
    if len(answer_fields) != 1 or answer_fields[0] in ANSWER_FIELDS:
        return None

    # A label may also rate a reply (true), or sort programming tasks ("easy").
    value = row[answer_fields[0]]
    asks_for_code = any(_ASKS_FOR_CODE.search(str(text)) for text in filled.values())
    if isinstance(value, bool) or asks_for_code or not find_answer_field(row | {"answer": value}):
        return None
    return answer_fields[0], "answer"


def find_unfilled_field(row: Row) -> str:
    """For a row without tests, return a field that is meant for them, or ""."""
    for name, value in row.items():
        if value is not None and (name in _TEST_FIELDS or _names_tests(name)):
            return name
    return ""


def refuse_blank_answer(row: Row) -> None:
    """Raise UnreadTests if a row without tests leaves its expected answer blank. The row must still have its nulls."""
    for name, value in row.items():
        # A table that mixes questions and programming tasks has null in the latter.
        is_missing = value is None and not row.get("language")
        if (is_missing or value in ("", [])) and names_an_answer(name):
            raise UnreadTests(
                f"{name!r} is empty, and the row has no tests, so any program that compiles would pass. Fill it in, "
                'or add "tests_kind": "compile_only" if answers need only compile'
            )


def refuse_unread_tests(row: Row, read_fields: tuple[str, ...]) -> None:
    """Raise UnreadTests if a field of a row without tests looks as if it held some."""
    unread = _list_unread_tests(row, read_fields)
    if not unread:
        return

    name = next((name for name in unread if name in ANSWER_FIELDS), "")
    if name and not row.get("language"):
        raise UnreadTests(
            f"{name} is {shorten(row[name])}, and the row has no tests; expected {WANTED_ANSWER}. A program "
            'belongs into "reference", and what must hold for it into "tests" (docs/reference/tasks.md)'
        )
    raise UnreadTests(
        f"the row has {', '.join(map(quote_text, unread))}, which haloforge does not read, but no tests. What must "
        'hold for a right answer belongs into "tests" (docs/reference/tasks.md), '
        'a right program into "reference", a final answer such as 42 into "answer"; '
        'add "tests_kind": "compile_only" if answers need only compile'
    )


def _list_unread_tests(row: Row, read_fields: tuple[str, ...]) -> list[str]:
    """List the unread fields that may hold tests, also one level down, as in `metadata`."""
    unread = {name: value for name, value in row.items() if name not in read_fields and not _is_empty(value)}
    top_level = [name for name, value in unread.items() if _may_decide(name, value)]
    if top_level:
        return top_level

    nested = []
    for name, value in unread.items():
        if not isinstance(value, Mapping):
            continue
        for key, member in value.items():
            has_tests = key in _TEST_FIELDS and isinstance(member, str | list | dict)
            if (has_tests or key in ANSWER_FIELDS) and not _is_empty(member):
                nested.append(f"{name}.{key}")
    return nested


def _may_decide(name: str, value: Any) -> bool:
    """Whether a field may say which answers are right. An expected answer may be 0; `num_tests: 0` says nothing."""
    if names_an_answer(name):
        return True
    return bool(value) and (bool(_MAY_HOLD_TESTS.fullmatch(to_snake_case(name))) or holds_tests(name, value))


def _names_tests(name: str) -> bool:
    """Whether the name is `test`, `c_test` or the like. `example_test` and `public_tests` are only part of them."""
    match = _NAMES_TESTS.fullmatch(to_snake_case(name))
    return match is not None and (not match["language"] or bool(parse_language(match["language"])))


def _is_empty(value: Any) -> bool:
    return value in (None, "", [], {})
