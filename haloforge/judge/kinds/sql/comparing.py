"""Decide whether a query's rows are the expected ones.

Spider's rules were read from taoyds/test-suite-sql-eval at e97acc5 (exec_eval.py, with its default flags), and BIRD's
from bird-bench/mini_dev at 4d970a9 (evaluation/evaluation_ex.py).
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace
from decimal import ROUND_HALF_UP, Decimal
from itertools import islice, product

from haloforge.core.secrecy import HIDDEN, hide_secrets, names_secret
from haloforge.judge.kinds.sql.personal import has_personal_form
from haloforge.judge.kinds.sql.text import has_order

ResultRow = tuple[object, ...]
Rows = Sequence[ResultRow]
SPIDER = "spider"
BIRD = "bird"
SIGNIFICANT_DIGITS = 10
"""Floats are compared to this many digits, since sums of the same numbers in another order differ after them."""
MAX_EXTRA_COLUMNS = 2
"""The lenient score allows this many columns more than the reference has."""
MAX_COLUMN_TRIES = 200
_NUMERAL = re.compile(r"-?\d{1,15}(\.\d+)?")
_ASKS_FOR_ORDER = re.compile(
    r"\b(?:sort|rank|ascending|descending|alphabetic|chronologic|order(?:ed)? (?:them )?by|in (?:\w+ )?order\b"
    r"|\w+st (?:first|to \w+st)\b)",
    re.I,
)


@dataclass(frozen=True, slots=True)
class Rule:
    """What counts when two results are compared."""

    duplicates: bool = False
    distinct: bool = False
    """Whether an answer may repeat a row only if the reference repeats one. Otherwise duplicates do not count."""
    order: bool = False
    column_order: bool = True
    is_official: bool = False
    """Whether this is a benchmark's own rule: numbers must be exactly equal, ties must keep their order, and changed
    copies are not used."""
    time_limit_s: float | None = None


RULES = {
    "set": Rule(),
    "multiset": Rule(duplicates=True),
    "ordered": Rule(duplicates=True, order=True),
    SPIDER: Rule(duplicates=True, column_order=False, is_official=True, time_limit_s=60),
    BIRD: Rule(is_official=True, time_limit_s=30),
}
"""The values of a row's `compare`."""


def find_rule(compare: str | None, reference: str, is_public: bool = False) -> Rule:
    """Return the rule that a row names. Without one, the order counts if the reference sorts its result.

    Args:
        is_public: whether the row is from a public dataset, whose published scores compare rows as sets.
    """
    if compare == SPIDER:
        return replace(RULES[SPIDER], order="order by" in reference.lower())
    return RULES[compare] if compare else Rule(distinct=not is_public, order=has_order(reference))


def asks_for_order(question: str) -> bool:
    """Whether an English question says how its result is sorted. Only the lenient score depends on this guess."""
    return bool(_ASKS_FOR_ORDER.search(question))


def is_empty(rows: Rows) -> bool:
    """Whether the rows mean "nothing found": no rows, or one row of only NULL and 0."""
    return not rows or (len(rows) == 1 and all(value in (None, 0) for value in rows[0]))


class Expected:
    """The results that count as right on one database."""

    def __init__(
        self,
        rows: Rows,
        rule: Rule,
        tie_variants: Sequence[Rows] = (),
        backwards: Rows | None = None,
        is_secret: bool = False,
        is_distinct: bool = False,
    ) -> None:
        """Collect the reference's results.

        Args:
            tie_variants: the rows with ties sorted in ascending and in descending order (text.break_ties).
            backwards: the rows when SQLite scans each table in reverse.
            is_secret: whether the rows come from a column of secrets, so that no verdict may show them.
            is_distinct: whether a result that repeats a row is wrong.
        """
        self.is_distinct = is_distinct
        self._rule = rule
        self._is_secret = is_secret
        self.rows = self._normalise(rows)

        up, down = map(self._normalise, tie_variants or (rows, rows))
        reverse_scan = self.rows if backwards is None else self._normalise(backwards)
        self.is_arbitrary = not Counter(self.rows) == Counter(up) == Counter(down) == Counter(reverse_scan)
        """Whether the result depends on SQLite's choices, as when a LIMIT cuts through a tie."""

        tie_orders = [(up, down)]
        if self.is_arbitrary:  # then each of the reference's results is right as it stands
            tie_orders = [(result, result) for result in (self.rows, up, down)]
        if rule.order:
            self._choices = [_group_ties(ascending, descending) for ascending, descending in tie_orders]
        else:
            self._choices = [[Counter(ascending)] for ascending, _ in tie_orders]

    def accepts(self, rows: Rows) -> bool:
        actual = self._normalise(rows)
        if not self._rule.column_order:
            return _matches_in_any_column_order(actual, self.rows, self._rule.order)
        return any(_fills_groups(actual, groups) for groups in self._choices)

    def resembles(self, rows: Rows, keeps_order: bool) -> bool:
        """Whether the rows are right apart from row order, column order, extra columns and rounding."""
        if not rows or not self.rows:
            return False
        extra_columns = len(rows[0]) - len(self.rows[0])
        if not 0 <= extra_columns <= MAX_EXTRA_COLUMNS:
            return False

        # For each expected column, find the answer's columns that have the same set of values.
        actual_columns = list(zip(*rows, strict=True))
        choices = [_find_matching_columns(actual_columns, column) for column in zip(*self.rows, strict=True)]

        # Try the assignments of those columns until one gives the expected rows.
        for choice in islice(product(*choices), MAX_COLUMN_TRIES):
            indexes, chosen_columns, expected_columns = zip(*choice, strict=True)
            actual = self._normalise(list(zip(*chosen_columns, strict=True)))
            expected = self._normalise(list(zip(*expected_columns, strict=True)))
            uses_column_twice = len(set(indexes)) < len(indexes)
            if uses_column_twice or Counter(actual) != Counter(expected):
                continue
            if not keeps_order or actual == expected:
                return True

            # The orders may differ only within ties, which are known for the unrounded rows.
            rounded_rows = zip(*expected_columns, strict=True)
            unrounded = dict(zip(rounded_rows, self.rows, strict=True))
            if self.accepts([unrounded.get(row, row) for row in actual]):
                return True
        return False

    def explain_difference(self, rows: Rows, is_secret: bool = False) -> str:
        actual = self._normalise(rows)
        if actual and self.rows and len(actual[0]) != len(self.rows[0]):
            return f"{len(actual[0])} columns; expected {len(self.rows[0])}"
        if Counter(actual) == Counter(self.rows):
            return "the right rows in another order"
        return f"{_show(actual, is_secret)}; expected {_show(self.rows, self._is_secret)}"

    def _normalise(self, rows: Rows) -> list[ResultRow]:
        if not self._rule.is_official:
            rows = [tuple(map(_round, row)) for row in rows]
        return list(rows if self._rule.duplicates else dict.fromkeys(rows))


def _find_matching_columns(columns: Rows, expected: ResultRow) -> list[tuple[int, ResultRow, ResultRow]]:
    """Return (index, rounded column, rounded `expected`) for each column with the expected set of values."""
    matches = []
    for index, column in enumerate(columns):
        rounded, rounded_expected = _round_alike(column, expected)
        if set(rounded) == set(rounded_expected):
            matches.append((index, rounded, rounded_expected))
    return matches


def _round(value: object) -> object:
    has_fraction = isinstance(value, float) and not value.is_integer()
    return float(f"{value:.{SIGNIFICANT_DIGITS}g}") if has_fraction else value


def _round_alike(first: ResultRow, second: ResultRow) -> tuple[ResultRow, ResultRow]:
    """Parse numerals as numbers, and round both columns to the coarser one's precision, keeping at least one digit.

    A column of integers is not taken as rounded, because integer division is a mistake.
    """

    def read(value: object) -> object:
        numeral = _NUMERAL.fullmatch(value) if isinstance(value, str) else None
        if numeral:
            value = float(numeral[0]) if numeral[1] else int(numeral[0])
        if isinstance(value, float) and abs(value) < 1e15:
            return Decimal(repr(_round(value))).normalize()
        return value

    def count_places(column: Sequence[object]) -> int:
        decimals = [value for value in column if isinstance(value, Decimal)]
        return max((-int(value.as_tuple().exponent) for value in decimals), default=SIGNIFICANT_DIGITS)

    def shorten(value: object) -> object:
        if not isinstance(value, Decimal):
            return value
        return value.quantize(Decimal(1).scaleb(min(0, -places, value.adjusted())), ROUND_HALF_UP)

    first = tuple(map(read, first))
    second = tuple(map(read, second))
    places = min(SIGNIFICANT_DIGITS, count_places(first), count_places(second))
    return tuple(map(shorten, first)), tuple(map(shorten, second))


def _show(rows: Rows, is_secret: bool) -> str:
    def show(row: ResultRow) -> str:
        hides = is_secret or any(isinstance(cell, str) and names_secret(cell) for cell in row)
        cells = [HIDDEN if isinstance(cell, str) and has_personal_form(cell) else cell for cell in row]
        return HIDDEN if hides else repr(hide_secrets(cells, "", wary=True))[:60]

    first = ", ".join(map(show, rows[:2]))
    if len(rows) > 2:
        return f"{len(rows)} rows ({first}, …)"
    return first or "no rows"


def _group_ties(up: Rows, down: Rows) -> list[Counter[ResultRow]]:
    """Split rows into groups of tied rows, given the result with its ties in ascending and in descending order.

    A group ends wherever both orders have produced the same rows so far.
    """
    groups: list[Counter[ResultRow]] = []
    unmatched: Counter[ResultRow] = Counter()
    for up_row, down_row in zip(up, down, strict=True):
        if not unmatched:
            groups.append(Counter())
        groups[-1][up_row] += 1
        for row, change in ((up_row, 1), (down_row, -1)):
            unmatched[row] += change
            if not unmatched[row]:
                del unmatched[row]
    return groups


def _fills_groups(rows: Rows, groups: Sequence[Counter[ResultRow]]) -> bool:
    """Whether `rows` consist of these groups in turn, in any order within each group."""
    start = 0
    for group in groups:
        end = start + group.total()
        if Counter(rows[start:end]) != group:
            return False
        start = end
    return start == len(rows)


def _matches_in_any_column_order(rows: Rows, expected: Rows, keeps_order: bool) -> bool:
    columns = list(zip(*rows, strict=True))
    expected_columns = list(zip(*expected, strict=True))
    if keeps_order or len(rows) != len(expected) or len(columns) != len(expected_columns):
        return Counter(columns) == Counter(expected_columns)

    def extend(chosen: list[ResultRow], remaining: Counter[ResultRow]) -> bool:
        if Counter(zip(*chosen, strict=True)) != Counter(zip(*expected_columns[: len(chosen)], strict=True)):
            return False
        if not remaining:
            return True
        return any(extend([*chosen, column], remaining - Counter([column])) for column in remaining)

    return extend([], Counter(columns))
