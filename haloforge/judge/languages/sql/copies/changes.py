"""The ways in which a copy differs from its database: values change places, dates move, and rows are deleted."""

from __future__ import annotations

import math
import random
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import combinations, permutations, product
from typing import Any

from haloforge.judge.languages.sql.copies.tables import MAX_CODES, Link, Row, Table

Copy = dict[Table, list[Row]]
_Entry = tuple[Table, Row]
_DATE = re.compile(r"(?:19|20)[0-9]{2}-[01][0-9](?:-[0-3][0-9]|$)")
TEXTS = "texts"
NUMBERS = "numbers"
DATES = "dates"
PARTS = 3
"""The number of copies that each lack another part of the rows."""
MAX_REFUSALS = 30
"""A table loses no further rows once so many would have taken too much with them."""


def fix_stored_totals(links: Sequence[Link]) -> set[Link]:
    """Fix the columns in which a parent stores the count or the sum of its children, and return those links."""
    found = [(link, total, factors) for link in links for total, factors in _find_totals(link)]
    for link, total, factors in found:
        link.parent.fixed_columns.add(total)
        link.child.fixed_columns.update(factors)
    return {link for link, _, _ in found}


def _find_totals(link: Link) -> Iterator[tuple[int, tuple[int, ...]]]:
    """Yield a column of the parent, with up to two columns of the child whose products add up to it."""

    def multiply(row: Row, columns: Sequence[int]) -> float:
        return math.prod(row[at] if isinstance(row[at], int | float) else 0 for at in columns)

    families = [(row, children) for row, children in link.group_children().items() if children]
    families.sort(key=lambda family: len(family[1]))
    numbers = link.child.list_number_columns()[:20]
    choices = [factors for count in range(3) for factors in combinations(numbers, count)]
    for total, factors in product(link.parent.list_number_columns(), choices):
        gaps = (multiply(row, [total]) - sum(multiply(one, factors) for one in children) for row, children in families)
        if all(abs(gap) < 0.01 for gap in gaps) and len({row[total] for row, _ in families}) > 1:
            yield total, factors


def _classify(value: object) -> str | None:
    if isinstance(value, str):
        return DATES if _DATE.match(value) else TEXTS
    return NUMBERS if isinstance(value, int | float) else None


def _find_code_columns(table: Table) -> Iterator[int]:
    """Yield the columns of flags, and those in which a short code always stands beside the same label."""
    values = dict(enumerate(map(set, zip(*table.rows, strict=True))))
    yield from (at for at, found in values.items() if found <= {0, 1, None})
    few = [at for at, found in values.items() if 1 < len(found) <= min(MAX_CODES, len(table.rows) // 2)]
    for code, label in permutations(few, 2):
        is_pair = len(values[code]) == len(values[label]) and all(len(str(one or "")) <= 3 for one in values[code])
        if is_pair and len({(row[code], row[label]) for row in table.rows}) == len(values[code]):
            yield from (code, label)


def swap_values(tables: Sequence[Table], kinds: Collection[str], chance: random.Random) -> Copy:
    """Let values of these kinds change places with those that occur in just the same columns, everywhere at once.

    What was equal stays equal, so keys, joins and dependencies hold, and no two values become tied. Equal numbers are
    the same value only in columns of the same name. A name that one row has does not become that of several. Codes and
    their labels stay as they are.
    """
    coded = {(table, column) for table in tables for column in _find_code_columns(table)}
    labels = {value for table in tables if table.is_lookup for row in table.rows for value in row}
    labels |= {row[column] for table, column in coded for row in table.rows}

    def identify(table: Table, column: int, value: Any) -> tuple[str, Any] | None:
        if _classify(value) not in kinds or (table, column) in coded:
            return None
        if isinstance(value, str):
            return None if value in labels or (column in table.fixed_columns and value.isdigit()) else ("", value)
        return None if column in table.fixed_columns else (table.columns[column].lower(), value)

    places = defaultdict(list)
    groups = defaultdict(list)
    for table in tables:
        for column, counts in enumerate(map(Counter, zip(*table.rows, strict=True))):
            holds_names = 10 * [*counts.values()].count(1) > 8 * len(counts)
            for value, count in counts.items():
                if identity := identify(table, column, value):
                    places[identity].append((table, column, holds_names and isinstance(value, str) and count > 1))
    for identity, columns in places.items():
        groups[tuple(columns)].append(identity)
    swapped: dict[object, Any] = {}
    for group in groups.values():
        chance.shuffle(group)
        swapped |= {identity: group[at - 1][1] for at, identity in enumerate(group)}

    def change(table: Table, row: Row) -> Row:
        return tuple([swapped.get(identify(table, column, value), value) for column, value in enumerate(row)])

    return {table: [change(table, row) for row in table.rows] for table in tables}


def shift_dates(tables: Copy) -> Copy:
    """Move all dates back by 28 years, after which the calendar repeats with its weekdays and leap days."""

    def shift(value: Any) -> Any:
        return f"{int(value[:4]) - 28}{value[4:]}" if _classify(value) == DATES else value

    return {table: [tuple(map(shift, row)) for row in rows] for table, rows in tables.items()}


def delete_rows(
    tables: Sequence[Table], links: Sequence[Link], totalled: Collection[Link], chance: random.Random
) -> Iterator[Copy]:
    """Yield PARTS copies that each lack other rows, at most half of a table, and two that keep as few as a tenth.

    A row takes its children with it. A parent goes with its last child if all its like have one, and with any child
    if it stores their total. A table of pairs, such as neighbours, loses rows only so, since it may list both ways.
    """
    effects: dict[_Entry, list[tuple[_Entry, int, int]]] = defaultdict(list)
    for number, link in enumerate(links):
        families = link.group_children()
        has_always = all(families.values())
        for row, children in families.items():
            for child in children:
                effects[link.parent, row].append(((link.child, child), -1, 1))
                if has_always or link in totalled:
                    needed = 1 if link in totalled else len(children)
                    effects[link.child, child].append(((link.parent, row), number, needed))
    twice = {child for (child, _), count in Counter((link.child, link.parent) for link in links).items() if count > 1}
    of_pairs = twice - {link.parent for link in links}
    orders = {table: chance.sample(table.rows, len(table.rows)) for table in tables if table not in of_pairs}
    parts = [(slice(part, None, PARTS), 0.5) for part in range(PARTS)] + [
        (slice(None, None, by), 0.9) for by in (1, -1)
    ]
    for part, share in parts:
        deletion = _Deletion(effects, share)
        turns = [(at / len(rows), table, row) for table, rows in orders.items() for at, row in enumerate(rows[part])]
        for _, table, row in sorted(turns, key=lambda turn: turn[0]):
            deletion.try_to_delete(table, row)
        yield {table: [row for row in table.rows if (table, row) not in deletion.gone] for table in tables}


class _Deletion:
    """The rows that one copy lacks.

    Args:
        effects: for each row, the (other row, relation, count) such that the other row goes once that many rows of
            the relation have gone.
        share: the largest share of its rows that a table may lose.
    """

    def __init__(self, effects: Mapping[_Entry, Sequence[tuple[_Entry, int, int]]], share: float) -> None:
        self._effects = effects
        self._share = share
        self.gone: set[_Entry] = set()
        self._counts: Counter[object] = Counter()
        self._refusals: Counter[Table] = Counter()

    def try_to_delete(self, table: Table, row: Row) -> None:
        """Delete the row with all that must follow it, or nothing if some table would lose too much."""
        if self._refusals[table] >= MAX_REFUSALS:
            return
        going = set()
        counts = Counter[object]()
        waiting = [(table, row)]

        def count(key: object) -> int:
            counts[key] += 1
            return counts[key] + self._counts[key]

        while waiting:
            entry = waiting.pop()
            if entry in going or entry in self.gone:
                continue
            if count(entry[0]) > self._share * len(entry[0].rows):
                self._refusals[table] += 1
                return
            going.add(entry)
            waiting += [other for other, by, needed in self._effects.get(entry, ()) if count((other, by)) >= needed]
        self.gone |= going
        self._counts.update(counts)
