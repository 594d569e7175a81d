"""Recognises the columns in which an SFT row labels its answer as good or bad."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from haloforge.core.records import COMPILED, PASSED, SCORED, STATUSES, UNDECIDED
from haloforge.judge.importers.sources.files import parse_structure
from haloforge.judge.tasks.values import Row

_PREFIXES = r"(?:(?:is|has|was|all|tests?|unit_tests?|answer|solution|response|code|exec|execution|eval|final)_)*"
"""Matches the prefixes of a label column's name, such as `all_tests_` in `all_tests_passed`."""
_GOOD_IF_TRUE = re.compile(
    rf"{_PREFIXES}(?:label|kto_tag|correct|pass|passed|passes|success|successful|solved|resolved|verified|valid|accepted"
    r"|good|desirable|compiles|compiled|status|verdict|results?|judge?ment)|(?:\w+_)?correctness(?:_\w+)?"
)
_BAD_IF_TRUE = re.compile(rf"{_PREFIXES}(?:bad|failed|wrong|incorrect|invalid|buggy|rejected|truncated|error)")
_SHARES = re.compile(r"pass_rate|pass_ratio|average_test_score")
"""Matches columns that hold the share of tests that the answer passed."""
_SCORES = re.compile(r"reward|score")
"""Matches scores of unknown scale, of which only 1 (good) and values up to 0 (bad) can be interpreted."""
_UNCLEAR_LABELS = re.compile(r"(?:\w+_)?(?:label|score|reward|quality|grade|verdict|judge?ment|feedback|correct)s?")
"""Matches other columns that may rate the answer, but whose values are not interpreted."""
_UNRELATED_COLUMNS = ("test_score", "rejected_response", "difficulty_score", "difficulty_label")
"""Columns that look like labels, but do not rate the row's answer."""
_GOOD = {
    "true", "1", "1.0", "yes", "pass", PASSED, COMPILED, "ok", "ac", "accepted", "correct", "right", "good", "success",
    "positive", "chosen", "desirable",
}  # fmt: skip
_BAD = {
    "false", "0", "0.0", "no", "fail", "failed", "failure", "error", "wrong", "incorrect", "bad", "rejected",
    "negative", "undesirable", "wa", "tle", "mle", "re", "ce", "time_limit_exceeded", "memory_limit_exceeded",
    "compilation_error", *({*STATUSES} - {PASSED, COMPILED, SCORED, *UNDECIDED}),
}  # fmt: skip


def list_quality_labels(row: Row) -> Iterator[tuple[str, bool | None]]:
    """Yield each quality column of the row or its `metadata`, with True (good), False (bad) or None (unclear)."""
    metadata = row.get("metadata")
    columns = list(row.items())
    if isinstance(metadata, Mapping):
        columns += metadata.items()

    total_tests = _read_number(row.get("total"))
    for name, value in columns:
        key = name.lower()
        if value in (None, "", []) or key in _UNRELATED_COLUMNS:
            continue
        if key == "finish_reason":
            yield name, value not in ("length", "max_tokens", "content_filter")
        elif key == "passed" and str(value).isdecimal() and total_tests:
            yield name, _read_number(value) == total_tests
        elif _GOOD_IF_TRUE.fullmatch(key):
            yield name, _read_words(value)
        elif _BAD_IF_TRUE.fullmatch(key):
            word = str(value).lower()
            if word in ("true", "1", "false", "0"):  # other text is not a flag
                yield name, word in ("false", "0")
        elif _SHARES.fullmatch(key):
            yield name, _read_pass_rate(value)
        elif _SCORES.fullmatch(key):
            yield name, _read_score(value)
        elif _UNCLEAR_LABELS.fullmatch(key):
            yield name, None


def _read_pass_rate(value: Any) -> bool | None:
    """A rate of 1 is good, a lower one is bad, and a value outside 0 to 1 is unclear."""
    rate = _read_number(value)
    if rate is None or not 0 <= rate <= 1:
        return None
    return rate == 1


def _read_score(value: Any) -> bool | None:
    """A score of 1 is good, one up to 0 is bad, and any other is unclear."""
    score = _read_number(value)
    if score == 1:
        return True
    if score is None or score > 0:
        return None
    return False


def _read_words(value: Any) -> bool | None:
    """Interpret a label as good, bad or unclear. A list, such as one result per test, is good only if all items are."""
    value = parse_structure(value) if isinstance(value, str) else value
    labels = value if isinstance(value, list) else [value]
    words = {str(label).strip().lower().replace(" ", "_") for label in labels}

    if words & _BAD:
        return False
    return True if words <= _GOOD else None


def _read_number(value: Any) -> float | None:
    try:
        return float(value)
    except (TypeError, ValueError, OverflowError):
        return None
