"""Compares a program's output with the expected one. Works on whole outputs, outside the sandbox.

Two rule languages: `compare` words of our own (tokens by default, case-sensitive), and the flags of the
Kattis default validator (tokens, case ignored unless told), which win where a task has both. Tokens
are split at ASCII white space and compared as bytes. What an output costs here grows with its length and no faster,
and with the expected output's count of tokens, not its own. Not here: checkers, and `regex`, which can take for ever
and so runs in a sandbox (haloforge/judge/verifiers/checkers.py).
"""

from __future__ import annotations

import re
from contextlib import suppress
from decimal import Decimal
from functools import lru_cache
from itertools import islice, repeat

from haloforge.core.errors import BadInput
from haloforge.core.records import Task
from haloforge.judge.profiles import CompareRule as CompareRule
from haloforge.judge.profiles import get_profile

COMPARE_WORDS = (
    "tokens", "exact", "exact_lines", "stripped", "contains", "regex", "float", "float_tolerance X",
    "float_absolute_tolerance X", "decimals", "decimals X",
)  # fmt: skip
COMPARE_MODES = {"exact": "stripped", "contains": "contains", "regex": "regex", "numeric": "float"}
"""Mode of the verifier `execution` → the word that it stands for."""
VALIDATOR_FLAGS = (
    "case_sensitive",
    "space_change_sensitive",
    "float_tolerance X",
    "float_relative_tolerance X",
    "float_absolute_tolerance X",
)
DEFAULT_TOLERANCE = 1e-6
"""The relative and absolute tolerance of `compare: float`."""

_NUMBER = re.compile(rb"[+-]?(?:\d++(?:\.\d*+)?|\.\d++)(?:[eE][+-]?\d++)?")
"""Matches a number without backtracking, which is quadratic on a long run of digits that ends in a letter."""
_LINE_BREAKS = re.compile(rb"\n\s*+")
_SPACE_OR_WORD = re.compile(rb"[ \t-\r]+|[^ \t-\r]+")


def find_rule(task: Task, default: str | None = None) -> CompareRule:
    """Return the task's own comparison rule, else its dataset's, else `default`. Raises as `parse_rule` does."""
    of_set = get_profile(task.graded_as).compare if task.compare is None and task.validator_flags is None else None
    return of_set or parse_rule(task.compare or default, task.validator_flags)


@lru_cache(maxsize=256)
def parse_rule(compare: str | None = None, validator_flags: str | None = None) -> CompareRule:
    """Parse a task's `compare` and `validator_flags` into a rule.

    Raises:
        BadInput: an unknown word, or a tolerance that is not a number ≥ 0.
    """
    if validator_flags is not None:
        return _parse_kattis_flags(validator_flags)
    match (compare or "tokens").split():
        case ["exact_lines"]:
            return CompareRule("lines")
        case ["tokens" | "exact" | "stripped" | "contains" | "regex" as kind]:
            return CompareRule(kind)
        case ["float"]:
            return CompareRule(relative=DEFAULT_TOLERANCE, absolute=DEFAULT_TOLERANCE)
        case ["float_tolerance", value]:
            return CompareRule(relative=_parse_tolerance(value), absolute=_parse_tolerance(value))
        case ["float_absolute_tolerance", value]:
            return CompareRule(absolute=_parse_tolerance(value))
        case ["decimals"]:
            return CompareRule(by_value=True)
        case ["decimals", value]:
            return CompareRule(relative=_parse_tolerance(value), absolute=_parse_tolerance(value), by_value=True)
    raise BadInput(f"compare is {compare!r}; choose one of {', '.join(COMPARE_WORDS)}")


def explain_unusable(expected: str, by: CompareRule) -> str:
    """Return what is wrong with `expected` under that rule; "" where an output can be compared with it."""
    if by.kind == "contains" and not expected.strip():
        return "expected output is empty, which every output contains"
    if by.kind == "regex":
        try:
            re.compile(expected)
        except (re.error, OverflowError, RecursionError) as e:
            return f"expected output {expected[:60]!r} is not a valid regular expression: {e}"
    return ""


def matches_expected(expected: str, actual: bytes, by: CompareRule) -> bool:
    """Whether `actual`, a program's whole stdout, is `expected` under the rule `by`, which is not `regex`."""
    assert by.kind != "regex"
    want = expected.encode("utf-8", "surrogateescape")
    actual = actual.replace(b"\r\n", b"\n") if by.removes_cr and want != actual else actual
    if want == actual:
        return True
    if by.kind == "exact":
        return False
    if by.kind == "stripped":
        return want.strip() == actual.strip()
    if by.kind == "contains":
        return want.strip() in actual
    if by.kind == "lines":
        lines = _split_lines(want)
        return lines == _split_lines(actual, len(lines))
    if by.kind == "rows":
        return _has_same_rows(want, actual, by)
    if by.kind == "spaced":
        wanted = _SPACE_OR_WORD.findall(want)
        got = [found[0] for found in islice(_SPACE_OR_WORD.finditer(actual), len(wanted) + 1)]
    else:
        wanted = want.split()
        got = actual.split(None, len(wanted))
    return len(wanted) == len(got) and all(_is_same(w, g, by) for w, g in zip(wanted, got, strict=True))


def _has_same_rows(want: bytes, actual: bytes, by: CompareRule) -> bool:
    def split(text: bytes, most: int = -1) -> list[bytes]:
        text = text.strip()
        lines = text.split(b"\n", most) if by.blank_lines else _LINE_BREAKS.split(text, max(most, 0))
        return [line.strip() for line in lines]

    def has_numbers(line: bytes) -> bool:
        words = line.split()
        return all(map(_NUMBER.fullmatch, words)) and (by.numbers_in != "column" or len(words) == 1)

    def is_same(wanted: bytes, got: bytes) -> bool:
        words = wanted.split()
        others = got.split(None, len(words))
        if may_have_numbers and has_numbers(wanted):
            return len(words) == len(others) and all(map(_is_same, words, others, repeat(by)))
        return not by.spacing and words == others

    lines = split(want)
    printed = split(actual, len(lines))
    may_have_numbers = by.by_value and (by.numbers_in == "line" or all(map(has_numbers, lines)))
    return len(lines) == len(printed) and all(w == g or is_same(w, g) for w, g in zip(lines, printed, strict=True))


def _is_same(want: bytes, got: bytes, by: CompareRule) -> bool:
    if want == got:
        return True
    if by.by_value and _NUMBER.fullmatch(want) and _NUMBER.fullmatch(got):
        if _is_same_value(want, got):
            return True
        if want.lstrip(b"+-").isdigit():
            return by.relative is None and _is_same_value(want, got, by.absolute or 0)
        if by.places is not None and round(float(want), by.places) == round(float(got), by.places) < float("inf"):
            return True
    if (by.relative is not None or by.absolute is not None) and _NUMBER.fullmatch(want):
        if not _NUMBER.fullmatch(got):
            return False
        wanted = float(want)
        difference = abs(float(want) - float(got))
        return (by.absolute is not None and difference <= by.absolute) or (
            by.relative is not None and difference <= by.relative * abs(wanted) < float("inf")
        )
    return want.lower() == got.lower() and (by.ignore_case or want.lower() in by.caseless)


def _is_same_value(want: bytes, got: bytes, tolerance: float = 0) -> bool:
    try:
        wanted = Decimal(want.decode())
        other = Decimal(got.decode())
        return wanted == other or abs(wanted - other) < tolerance
    except ArithmeticError:  # the exponent is out of range
        return False


def _split_lines(text: bytes, most: int = -1) -> list[bytes]:
    """Split the text into lines without trailing white space. Empty lines at its end are dropped.

    `most`: the maximum number of splits.
    """
    return [line.rstrip() for line in text.rstrip().split(b"\n", most)]


def _parse_kattis_flags(flags: str) -> CompareRule:
    kind = "tokens"
    ignore_case = True
    relative: float | None = None
    absolute: float | None = None
    words = iter(flags.split())
    for word in words:
        if word == "case_sensitive":
            ignore_case = False
        elif word == "space_change_sensitive":
            kind = "spaced"
        elif word == "float_tolerance":
            relative = absolute = _parse_tolerance(next(words, ""))
        elif word == "float_relative_tolerance":
            relative = _parse_tolerance(next(words, ""))
        elif word == "float_absolute_tolerance":
            absolute = _parse_tolerance(next(words, ""))
        else:
            raise BadInput(f"validator_flags has {word!r}; the flags are {', '.join(VALIDATOR_FLAGS)}")
    return CompareRule(kind, ignore_case, relative=relative, absolute=absolute)


def _parse_tolerance(value: str) -> float:
    with suppress(ValueError):
        if 0 <= float(value) < float("inf"):
            return float(value)
    raise BadInput(f"a tolerance is {value!r}; expected a number ≥ 0")
