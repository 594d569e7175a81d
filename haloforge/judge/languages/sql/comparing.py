"""Says when a query's rows are the expected ones.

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
from haloforge.judge.languages.sql.text import has_order

ResultRow = tuple[object, ...]
Rows = Sequence[ResultRow]
SPIDER = "spider"
BIRD = "bird"
SIGNIFICANT_DIGITS = 10
"""Sums of the same numbers in another order agree in so many digits."""
MAX_EXTRA_COLUMNS = 2
"""The lenient score forgives so many columns that the reference lacks."""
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
    order: bool = False
    column_order: bool = True
    is_official: bool = False
    """Whether the rule is a public set's: numbers must be equal, ties keep their order, and no copies are used."""
    time_limit_s: float | None = None


RULES = {
    "set": Rule(),
    "multiset": Rule(duplicates=True),
    "ordered": Rule(duplicates=True, order=True),
    SPIDER: Rule(duplicates=True, column_order=False, is_official=True, time_limit_s=60),
    BIRD: Rule(is_official=True, time_limit_s=30),
}
"""The values of a row's `compare`."""


def find_rule(compare: str | None, reference: str) -> Rule:
    """Return the rule that a row names. Without one, the order counts if the reference sorts its result."""
    if compare == SPIDER:
        return replace(RULES[SPIDER], order="order by" in reference.lower())
    return RULES[compare] if compare else Rule(order=has_order(reference))


def asks_for_order(question: str) -> bool:
    """Whether an English question says how its result is sorted. Only the lenient score depends on this guess."""
    return bool(_ASKS_FOR_ORDER.search(question))


def is_empty(rows: Rows) -> bool:
    """Whether this is what a query gives that finds nothing: no rows, or one with only NULL and 0."""
    return not rows or (len(rows) == 1 and all(value in (None, 0) for value in rows[0]))


class Expected:
    """The results that are right on one database."""

    def __init__(
        self,
        rows: Rows,
        rule: Rule,
        tie_variants: Sequence[Rows] = (),
        backwards: Rows | None = None,
        is_secret: bool = False,
    ) -> None:
        """
        Args:
            tie_variants: the rows with their ties sorted upwards and downwards (text.break_ties).
            backwards: the rows when SQLite reads each table from its end.
            is_secret: they come from a column of secrets, so no verdict shows them.
        """
        self._rule = rule
        self._is_secret = is_secret
        self.rows = self._normalise(rows)
        up, down = map(self._normalise, tie_variants or (rows, rows))
        turned = self.rows if backwards is None else self._normalise(backwards)
        self.is_arbitrary = not Counter(self.rows) == Counter(up) == Counter(down) == Counter(turned)
        """The reference leaves its result to the database, as when a LIMIT cuts through a tie."""
        pairs = [(order, order) for order in (self.rows, up, down)] if self.is_arbitrary else [(up, down)]
        self._choices = [_group_ties(*pair) if rule.order else [Counter(pair[0])] for pair in pairs]

    def accepts(self, rows: Rows) -> bool:
        given = self._normalise(rows)
        if not self._rule.column_order:
            return _matches_in_any_column_order(given, self.rows, self._rule.order)
        return any(_fills_groups(given, groups) for groups in self._choices)

    def resembles(self, rows: Rows, keeps_order: bool) -> bool:
        """Whether the rows are right but for their order, the order of columns, extra columns, and rounding."""
        if not (rows and self.rows and 0 <= len(rows[0]) - len(self.rows[0]) <= MAX_EXTRA_COLUMNS):
            return False
        given = list(zip(*rows, strict=True))
        choices = []
        for wanted in zip(*self.rows, strict=True):
            pairs = [(at, *_round_alike(column, wanted)) for at, column in enumerate(given)]
            choices.append([(at, ours, theirs) for at, ours, theirs in pairs if {*ours} == {*theirs}])

        for choice in islice(product(*choices), MAX_COLUMN_TRIES):
            places, our_columns, their_columns = zip(*choice, strict=True)
            ours = self._normalise(list(zip(*our_columns, strict=True)))
            theirs = self._normalise(list(zip(*their_columns, strict=True)))
            if len({*places}) == len(places) and Counter(ours) == Counter(theirs):
                as_expected = dict(zip(zip(*their_columns, strict=True), self.rows, strict=True))
                if not keeps_order or ours == theirs or self.accepts([as_expected.get(row, row) for row in ours]):
                    return True
        return False

    def explain_difference(self, rows: Rows, is_secret: bool = False) -> str:
        given = self._normalise(rows)
        if given and self.rows and len(given[0]) != len(self.rows[0]):
            return f"{len(given[0])} columns; expected {len(self.rows[0])}"
        if Counter(given) == Counter(self.rows):
            return "the right rows in another order"
        return f"{_show(given, is_secret)}; expected {_show(self.rows, self._is_secret)}"

    def _normalise(self, rows: Rows) -> list[ResultRow]:
        if not self._rule.is_official:
            rows = [tuple(map(_round, row)) for row in rows]
        return list(rows if self._rule.duplicates else dict.fromkeys(rows))


def _round(value: object) -> object:
    has_fraction = isinstance(value, float) and not value.is_integer()
    return float(f"{value:.{SIGNIFICANT_DIGITS}g}") if has_fraction else value


def _round_alike(first: ResultRow, second: ResultRow) -> tuple[ResultRow, ResultRow]:
    """Read numerals as numbers, and round two columns as the coarser is rounded, but never away a first digit.

    A column of integers is not taken as rounded, because integer division is a mistake.
    """

    def read(value: object) -> object:
        if isinstance(value, str) and (numeral := _NUMERAL.fullmatch(value)):
            value = float(value) if numeral[1] else int(value)
        return Decimal(repr(_round(value))).normalize() if isinstance(value, float) and abs(value) < 1e15 else value

    def count_places(column: Sequence[object]) -> int:
        return max((-int(value.as_tuple().exponent) for value in column if isinstance(value, Decimal)), default=99)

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
        return HIDDEN if hides else repr(hide_secrets(row, "", wary=True))[:60]

    first = ", ".join(map(show, rows[:2]))
    return f"{len(rows)} rows ({first}, …)" if len(rows) > 2 else first or "no rows"


def _group_ties(up: Rows, down: Rows) -> list[Counter[ResultRow]]:
    """Cut two orders of the same rows wherever both have had the same rows so far. Each piece is one tie."""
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
    start = 0
    for group in groups:
        end = start + group.total()
        if Counter(rows[start:end]) != group:
            return False
        start = end
    return start == len(rows)


def _matches_in_any_column_order(rows: Rows, expected: Rows, keeps_order: bool) -> bool:
    columns = list(zip(*rows, strict=True))
    wanted = list(zip(*expected, strict=True))
    if keeps_order or len(rows) != len(expected) or len(columns) != len(wanted):
        return Counter(columns) == Counter(wanted)

    def extend(chosen: list[ResultRow], left: Counter[ResultRow]) -> bool:
        if Counter(zip(*chosen, strict=True)) != Counter(zip(*wanted[: len(chosen)], strict=True)):
            return False
        return not left or any(extend([*chosen, column], left - Counter([column])) for column in left)

    return extend([], Counter(columns))
