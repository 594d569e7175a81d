"""What a task expects of the model's calls (docs/guides/tools.md#expected-calls)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from haloforge.core.errors import BadInput
from haloforge.judge.tasks.strict import take, take_list

FIELDS = ("expected_calls", "calls_in_order", "loose_texts")
ANY_CALL = "any"
"""As `expected_calls`: whatever the model calls is right."""
ANY_OF = "$any_of"
OPTIONAL = "$optional"
"""The keys of an object that stands for several right values, and says whether leaving it out is right too.

Without the second, that is right if the argument's default is among the values.
"""
MAX_CALLS = 100


class Call(NamedTuple):
    name: str
    arguments: dict[str, Any]


@dataclass(frozen=True)
class Expectation:
    calls: tuple[Call, ...] | None
    """None: any calls, but at least one."""
    is_ordered: bool = False
    has_loose_texts: bool = False
    """Whether texts are compared as BFCL does, without case, spaces and some punctuation."""


def read_expectation(row: Mapping[str, Any]) -> Expectation:
    """Read the fields of haloforge's own row. Raises BadInput."""
    calls = None
    if row.get("expected_calls") != ANY_CALL:
        take(row, "expected_calls", list)
        written = take_list(row, "expected_calls", dict)
        if len(written) > MAX_CALLS:
            raise BadInput(f"expected_calls has {len(written)} calls; a task may have {MAX_CALLS}")
        calls = tuple(Call(take(call, "name", str), take(call, "arguments", dict)) for call in written)
        for call in calls:
            _check_choices(call.arguments)
    return Expectation(calls, take(row, "calls_in_order", bool, False), take(row, "loose_texts", bool, False))


def is_choice(expected: Any) -> bool:
    return isinstance(expected, dict) and ANY_OF in expected


def choose_example(expected: Any) -> Any:
    """Return one right value: the first of each choice, without the arguments that may be left out."""
    if is_choice(expected):
        return choose_example(expected[ANY_OF][0])
    if isinstance(expected, list):
        return [choose_example(member) for member in expected]
    if not isinstance(expected, dict):
        return expected
    needed = {name: value for name, value in expected.items() if not (is_choice(value) and value.get(OPTIONAL))}
    return {name: choose_example(value) for name, value in needed.items()}


def list_variants(expected: Any) -> Iterator[Any]:
    """Yield the example with each choice's values in turn, so that every value occurs once."""
    if is_choice(expected):
        for choice in expected[ANY_OF]:
            yield choose_example(choice)
            yield from list_variants(choice)
    elif isinstance(expected, dict | list):
        example = choose_example(expected)
        for key, member in expected.items() if isinstance(expected, dict) else enumerate(expected):
            for variant in list_variants(member):
                changed = example.copy()
                changed[key] = variant
                yield changed


def _check_choices(expected: Any) -> None:
    if is_choice(expected):
        is_optional = take(expected, OPTIONAL, bool, False)
        if not (take(expected, ANY_OF, list) or is_optional):
            raise BadInput(f"an expected argument has no value in {ANY_OF}, so no call could be right")

    if isinstance(expected, dict | list):
        for member in expected.values() if isinstance(expected, dict) else expected:
            _check_choices(member)
