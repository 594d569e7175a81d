"""Compares a program's whole output with the expected one, outside the sandbox.

A task gives its rule in one of two ways. `compare` takes haloforge's own keywords (default: lines, case-sensitive).
`validator_flags` takes the flags of Kattis's default validator (default: tokens, case ignored), and wins if a task has
both. Tokens are split at ASCII white space and compared as bytes.

The cost is at most linear in the output's length, and the work per token is bounded by the expected output's number of
tokens. Checker programs, and `regex`, which can take unbounded time, run in a sandbox instead
(haloforge/judge/kinds/program/checkers.py).
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from decimal import Decimal
from functools import lru_cache
from itertools import islice, repeat

from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.core.records import Case, Task
from haloforge.judge.profiles import CompareRule as CompareRule
from haloforge.judge.profiles import get_profile

COMPARE_WORDS = (
    "lines", "tokens", "exact", "exact_lines", "stripped", "contains", "regex", "float", "float_tolerance X",
    "float_absolute_tolerance X", "decimals", "decimals X",
)  # fmt: skip
COMPARE_MODES = {"exact": "stripped", "contains": "contains", "regex": "regex", "numeric": "float"}
"""Maps each mode of the `execution` verifier to its `compare` keyword."""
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
_WIDE_GAP = re.compile(r"\S(?:\t| [ \t])[ \t]*+\S")
"""Matches a tab or a run of spaces between two words."""


def find_rule(task: Task, default: str | None = None) -> CompareRule:
    """Return the task's own comparison rule, else its dataset's, else `default`. Raises as `parse_rule` does."""
    if task.compare or task.validator_flags is not None or not task.graded_as:
        return parse_rule(task.compare or default, task.validator_flags)

    # A dataset's expected outputs were checked by a grader that may ignore their layout.
    return get_profile(task.graded_as).compare or parse_rule(default or "tokens")


def fit_rule(rule: CompareRule, cases: Sequence[Case]) -> CompareRule:
    """Return the rule `lines` as strict about white space as these cases need it, and any other rule unchanged."""
    if rule.kind != "lines":
        return rule

    texts = (text for case in cases for text in (case.expected_stdout, case.stdin))
    rule = replace(rule, spacing=any(map(_has_wide_gap, texts)))

    # If a copy of the input would still pass, changing white space is all that the task asks for.
    verbatim = CompareRule("verbatim")
    if _passes_copy(cases, rule) and not _passes_copy(cases, verbatim):
        return verbatim
    return rule


def _has_wide_gap(text: str) -> bool:
    may_have_one = "\t" in text or "  " in text  # far quicker than the pattern on an input of megabytes
    return may_have_one and bool(_WIDE_GAP.search(text))


def _passes_copy(cases: Sequence[Case], rule: CompareRule) -> bool:
    copies = (case.stdin.encode("utf-8", "surrogateescape") for case in cases)
    return all(matches_expected(case.expected_stdout, copy, rule) for case, copy in zip(cases, copies, strict=True))


@lru_cache(maxsize=256)
def parse_rule(compare: str | None = None, validator_flags: str | None = None) -> CompareRule:
    """Parse a task's `compare` and `validator_flags` into a rule.

    Raises:
        BadInput: an unknown word, or a tolerance that is not a number ≥ 0.
    """
    if validator_flags is not None:
        return _parse_kattis_flags(validator_flags)
    match (compare or "lines").split():
        case ["lines"]:
            return CompareRule("lines", spacing=False)
        case ["tokens" | "exact" | "exact_lines" | "stripped" | "contains" | "regex" as kind]:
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
    """Return why `expected` cannot be used under the rule `by`, or "" if it can."""
    if by.kind == "contains" and not expected.strip():
        return "expected output is empty, which every output contains"
    if by.kind == "regex":
        try:
            re.compile(expected)
        except (re.error, OverflowError, RecursionError) as e:
            return f"expected output {quote_text(expected[:60])} is not a valid regular expression: {e}"
    return ""


def matches_expected(expected: str, actual: bytes, by: CompareRule) -> bool:
    """Whether `actual`, a program's whole stdout, is `expected` under the rule `by`, which is not `regex`."""
    assert by.kind != "regex"
    expected_bytes = expected.encode("utf-8", "surrogateescape")
    if by.removes_cr and expected_bytes != actual:
        actual = actual.replace(b"\r\n", b"\n")
    if expected_bytes == actual:
        return True

    if by.kind == "exact":
        return False
    if by.kind == "verbatim":
        return _unify_line_breaks(expected_bytes) == _unify_line_breaks(actual)
    if by.kind == "stripped":
        return expected_bytes.strip() == actual.strip()
    if by.kind == "contains":
        return expected_bytes.strip() in actual
    if by.kind == "lines":
        return _has_same_layout(expected_bytes, actual, by.spacing)
    if by.kind == "exact_lines":
        expected_lines = _split_lines(expected_bytes)
        return expected_lines == _split_lines(actual, len(expected_lines))
    if by.kind == "rows":
        return _has_same_rows(expected_bytes, actual, by)

    # Compare token by token. Split off at most one token more than expected, however long the output is.
    if by.kind == "spaced":
        expected_tokens = _SPACE_OR_WORD.findall(expected_bytes)
        actual_tokens = [match[0] for match in islice(_SPACE_OR_WORD.finditer(actual), len(expected_tokens) + 1)]
    else:
        expected_tokens = expected_bytes.split()
        actual_tokens = actual.split(None, len(expected_tokens))
    if len(expected_tokens) != len(actual_tokens):
        return False
    return all(_is_same(want, got, by) for want, got in zip(expected_tokens, actual_tokens, strict=True))


def _unify_line_breaks(text: bytes) -> bytes:
    return text.replace(b"\r\n", b"\n").removesuffix(b"\n")


def _has_same_layout(expected: bytes, actual: bytes, spacing: bool) -> bool:
    """Whether each line has the expected words, and the expected indentation if any expected line is indented.

    Args:
        spacing: the white space between the words must be the expected one too.
    """
    expected_lines = _split_lines(_drop_first_empty_lines(expected))
    actual_lines = _split_lines(_drop_first_empty_lines(actual), len(expected_lines))
    if len(expected_lines) != len(actual_lines):
        return False

    for expected_line, actual_line in zip(expected_lines, actual_lines, strict=True):
        words = expected_line.split()
        if words != actual_line.split(None, len(words)):
            return False
        if spacing and expected_line.lstrip() != actual_line.lstrip():
            return False

    expected_indents = [_get_indentation(line) for line in expected_lines]
    actual_indents = [_get_indentation(line) for line in actual_lines]
    if expected == expected.strip():  # it may have been stripped, and so have lost its first line's indentation
        actual_indents[0] = b""
    return not any(expected_indents) or expected_indents == actual_indents


def _drop_first_empty_lines(text: bytes) -> bytes:
    return text[_get_indentation(text).rfind(b"\n") + 1 :]


def _get_indentation(text: bytes) -> bytes:
    return text[: len(text) - len(text.lstrip())]


def _has_same_rows(expected: bytes, actual: bytes, by: CompareRule) -> bool:
    """Compare line by line, with the rule's leniency about blank lines, spacing and numbers."""

    def split(text: bytes, max_splits: int = -1) -> list[bytes]:
        text = text.strip()
        lines = text.split(b"\n", max_splits) if by.blank_lines else _LINE_BREAKS.split(text, max(max_splits, 0))
        return [line.strip() for line in lines]

    def has_numbers(line: bytes) -> bool:
        words = line.split()
        if by.numbers_in == "column" and len(words) != 1:
            return False
        return all(map(_NUMBER.fullmatch, words))

    def is_same(expected_line: bytes, actual_line: bytes) -> bool:
        words = expected_line.split()
        actual_words = actual_line.split(None, len(words))
        if may_have_numbers and has_numbers(expected_line):
            return len(words) == len(actual_words) and all(map(_is_same, words, actual_words, repeat(by)))
        return not by.spacing and words == actual_words

    expected_lines = split(expected)
    actual_lines = split(actual, len(expected_lines))
    if len(expected_lines) != len(actual_lines):
        return False
    may_have_numbers = by.by_value and (by.numbers_in == "line" or all(map(has_numbers, expected_lines)))
    return all(want == got or is_same(want, got) for want, got in zip(expected_lines, actual_lines, strict=True))


def _is_same(want: bytes, got: bytes, by: CompareRule) -> bool:
    """Whether two tokens are equal under the rule's tolerances and its handling of case."""
    if want == got:
        return True

    if by.by_value and _NUMBER.fullmatch(want) and _NUMBER.fullmatch(got):
        if _is_same_value(want, got):
            return True
        # An expected integer gets no rounding and no relative tolerance.
        if want.lstrip(b"+-").isdigit():
            return by.relative is None and _is_same_value(want, got, by.absolute or 0)
        if by.places is not None:
            rounded = round(float(want), by.places)
            if rounded < float("inf") and rounded == round(float(got), by.places):
                return True

    has_tolerance = by.relative is not None or by.absolute is not None
    if has_tolerance and _NUMBER.fullmatch(want):
        return bool(_NUMBER.fullmatch(got)) and _is_within_tolerance(float(want), float(got), by)
    return want.lower() == got.lower() and (by.ignore_case or want.lower() in by.caseless)


def _is_within_tolerance(expected: float, actual: float, by: CompareRule) -> bool:
    difference = abs(expected - actual)
    if by.absolute is not None and difference <= by.absolute:
        return True
    return by.relative is not None and difference <= by.relative * abs(expected) < float("inf")


def _is_same_value(want: bytes, got: bytes, tolerance: float = 0) -> bool:
    try:
        expected_value = Decimal(want.decode())
        actual_value = Decimal(got.decode())
        return expected_value == actual_value or abs(expected_value - actual_value) < tolerance
    except ArithmeticError:  # the exponent is out of range
        return False


def _split_lines(text: bytes, max_splits: int = -1) -> list[bytes]:
    """Split the text into lines without trailing white space, at most `max_splits` times. Drop final empty lines."""
    return [line.rstrip() for line in text.rstrip().split(b"\n", max_splits)]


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
