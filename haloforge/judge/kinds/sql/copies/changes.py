"""The changes that make a copy differ from its database: swapping values, shifting dates and deleting rows."""

from __future__ import annotations

import math
import random
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import combinations, permutations, product
from operator import itemgetter
from typing import Any

from haloforge.judge.kinds.sql.copies.tables import MAX_CODES, Link, Row, Table

Copy = dict[Table, list[Row]]
_Entry = tuple[Table, Row]
_Effect = tuple[_Entry, int, int]
"""(another row, a relation, a count): that row is deleted once `count` of its rows in the relation are deleted."""
_OF_PARENT = -1
"""The relation by which a child is deleted with its parent. Every other relation is the index of a link."""
_Identity = tuple[str, Any]
"""(column name, value). Equal numbers are one value only in columns of the same name; texts use "" for any column."""
_DATE = re.compile(r"(?:19|20)[0-9]{2}-[01][0-9](?:-[0-3][0-9]|$)")
TEXTS = "texts"
NUMBERS = "numbers"
DATES = "dates"
PARTS = 3
"""The number of copies that each lose a different part of the rows."""
MAX_REFUSALS = 30
"""After this many refused deletions in a table, whose cascades were too large, no more of its rows are tried."""


def fix_stored_totals(links: Sequence[Link]) -> set[Link]:
    """Mark the columns in which a parent stores its children's count or sum as fixed, and return those links."""
    totals = [(link, total, factors) for link in links for total, factors in _find_totals(link)]
    for link, total, factors in totals:
        link.parent.fixed_columns.add(total)
        link.child.fixed_columns.update(factors)
    return {link for link, _, _ in totals}


def _find_totals(link: Link) -> Iterator[tuple[int, tuple[int, ...]]]:
    """Yield each column of the parent that is a total, with the up to two child columns whose products sum to it."""
    # A family is a parent row with its children. Most guesses fail at the first one, so the small ones come first.
    families = [(row, children) for row, children in link.group_children().items() if children]
    families.sort(key=lambda family: len(family[1]))

    def adds_up(total: int, factors: Sequence[int]) -> bool:
        for parent, children in families:
            stored = _multiply(parent, [total])
            computed = sum(_multiply(child, factors) for child in children)
            is_close = abs(stored - computed) < 0.01
            if not is_close:
                return False
        return True

    # The product of no columns is 1, which counts the children.
    numbers = link.child.list_number_columns()[:20]
    choices = [factors for count in range(3) for factors in combinations(numbers, count)]
    for total, factors in product(link.parent.list_number_columns(), choices):
        if adds_up(total, factors) and len({parent[total] for parent, _ in families}) > 1:
            yield total, factors


def _multiply(row: Row, columns: Sequence[int]) -> float:
    return math.prod(row[at] if isinstance(row[at], int | float) else 0 for at in columns)


def _classify(value: object) -> str | None:
    if isinstance(value, str):
        return DATES if _DATE.match(value) else TEXTS
    return NUMBERS if isinstance(value, int | float) else None


def _find_code_columns(table: Table) -> Iterator[int]:
    """Yield the columns that hold flags, and each pair of columns in which a short code always has the same label."""
    distinct = [set(values) for values in zip(*table.rows, strict=True)]
    yield from (column for column, values in enumerate(distinct) if values <= {0, 1, None})

    max_codes = min(MAX_CODES, len(table.rows) // 2)
    categories = [column for column, values in enumerate(distinct) if 1 < len(values) <= max_codes]
    for code, label in permutations(categories, 2):
        codes = distinct[code]
        if len(codes) != len(distinct[label]):
            continue
        are_short = all(len(str(value or "")) <= 3 for value in codes)
        if not are_short:
            continue
        pairs = {(row[code], row[label]) for row in table.rows}
        if len(pairs) == len(codes):
            yield code
            yield label


def swap_values(tables: Sequence[Table], kinds: Collection[str], rng: random.Random) -> Copy:
    """Permute the values of these kinds among those that occur in exactly the same columns, in all tables at once.

    Equal values stay equal, so keys, joins and dependencies hold, and no new ties arise. Equal numbers count as one
    value only in columns of the same name. A unique name is not swapped with one that several rows share. Codes and
    their labels are not changed.
    """
    coded = {(table, column) for table in tables for column in _find_code_columns(table)}
    labels: set[Any] = set()
    for table in tables:
        if table.is_lookup:
            labels.update(*table.rows)
    labels |= {row[column] for table, column in coded for row in table.rows}

    def identify(table: Table, column: int, value: Any) -> _Identity | None:
        """Return the value's identity, or None if it must not be swapped."""
        if _classify(value) not in kinds or (table, column) in coded:
            return None
        is_fixed = column in table.fixed_columns
        if isinstance(value, str):
            stays = value in labels or (is_fixed and value.isdigit())
            return None if stays else ("", value)
        return None if is_fixed else (table.columns[column].lower(), value)

    # Each value becomes the one before it in its shuffled group, so none stays unless it is alone.
    swapped: dict[_Identity | None, Any] = {}
    for group in _group_by_places(tables, identify):
        rng.shuffle(group)
        for at, identity in enumerate(group):
            _, previous_value = group[at - 1]
            swapped[identity] = previous_value

    def change(table: Table, row: Row) -> Row:
        return tuple([swapped.get(identify(table, column, value), value) for column, value in enumerate(row)])

    return {table: [change(table, row) for row in table.rows] for table in tables}


def _group_by_places(
    tables: Sequence[Table], identify: Callable[[Table, int, Any], _Identity | None]
) -> list[list[_Identity]]:
    """Group the values that occur in exactly the same columns.

    In a column of names (over 80% of its distinct values occur once), repeated and unique texts are grouped apart.
    """
    places = defaultdict(list)
    for table in tables:
        for column, values in enumerate(zip(*table.rows, strict=True)):
            counts = Counter(values)
            unique_values = list(counts.values()).count(1)
            holds_names = 10 * unique_values > 8 * len(counts)
            for value, count in counts.items():
                if identity := identify(table, column, value):
                    is_shared_name = holds_names and isinstance(value, str) and count > 1
                    places[identity].append((table, column, is_shared_name))

    groups = defaultdict(list)
    for identity, columns in places.items():
        groups[tuple(columns)].append(identity)
    return list(groups.values())


def shift_dates(tables: Copy) -> Copy:
    """Move all dates back by 28 years, after which the calendar repeats with its weekdays and leap days."""

    def shift(value: Any) -> Any:
        return f"{int(value[:4]) - 28}{value[4:]}" if _classify(value) == DATES else value

    return {table: [tuple(map(shift, row)) for row in rows] for table, rows in tables.items()}


def delete_rows(
    tables: Sequence[Table], links: Sequence[Link], totalled: Collection[Link], rng: random.Random
) -> Iterator[Copy]:
    """Yield copies with rows deleted: PARTS that lose up to half of each table, and two that lose up to 90%.

    Deleting a row deletes its children. A parent is deleted with its last child if every row of its table has children,
    and with any child if it stores their total. A table of pairs, such as neighbours, loses rows only by such cascades,
    because it may list each pair in both directions.
    """
    effects = _find_effects(links, totalled)
    pair_tables = _find_tables_of_pairs(links)
    shuffled = {table: rng.sample(table.rows, len(table.rows)) for table in tables if table not in pair_tables}

    def make_copy(part: slice, share: float) -> Copy:
        # Interleave the tables in proportion to their sizes, so that one table's cascades do not use up all quotas.
        turns = []
        for table, rows in shuffled.items():
            turns += [(at / len(rows), table, row) for at, row in enumerate(rows[part])]
        turns.sort(key=itemgetter(0))

        deletion = _Deletion(effects, share)
        for _, table, row in turns:
            deletion.try_to_delete(table, row)
        return {table: deletion.list_remaining(table) for table in tables}

    for first in range(PARTS):
        yield make_copy(slice(first, None, PARTS), share=0.5)
    for direction in (1, -1):
        yield make_copy(slice(None, None, direction), share=0.9)


def _find_effects(links: Sequence[Link], totalled: Collection[Link]) -> dict[_Entry, list[_Effect]]:
    """Return what the deletion of each row does to its children and its parents."""
    effects: dict[_Entry, list[_Effect]] = defaultdict(list)
    for number, link in enumerate(links):
        families = link.group_children()
        stores_total = link in totalled
        needs_children = stores_total or all(families.values())
        for parent, children in families.items():
            needed = 1 if stores_total else len(children)
            for child in children:
                effects[link.parent, parent].append(((link.child, child), _OF_PARENT, 1))
                if needs_children:
                    effects[link.child, child].append(((link.parent, parent), number, needed))
    return effects


def _find_tables_of_pairs(links: Sequence[Link]) -> set[Table]:
    """Return the tables that refer to the same table more than once, and to which nothing refers."""
    counts = Counter((link.child, link.parent) for link in links)
    referring_twice = {child for (child, _), count in counts.items() if count > 1}
    return referring_twice - {link.parent for link in links}


class _Deletion:
    """The rows that are deleted from one copy.

    Args:
        effects: what the deletion of each row does to others.
        share: the largest share of its rows that a table may lose.
    """

    def __init__(self, effects: Mapping[_Entry, Sequence[_Effect]], share: float) -> None:
        self._effects = effects
        self._share = share
        self.gone: set[_Entry] = set()
        self._counts: Counter[object] = Counter()
        self._refusals: Counter[Table] = Counter()

    def list_remaining(self, table: Table) -> list[Row]:
        return [row for row in table.rows if (table, row) not in self.gone]

    def try_to_delete(self, table: Table, row: Row) -> None:
        """Delete the row and its cascade, or nothing if some table would lose more than its share."""
        if self._refusals[table] >= MAX_REFUSALS:
            return

        # Nothing is kept until the whole cascade is known to fit. Lost rows are counted by table and by relation.
        cascade = set()
        counts = Counter[object]()
        pending = [(table, row)]

        def count(key: object) -> int:
            counts[key] += 1
            return counts[key] + self._counts[key]

        while pending:
            entry = pending.pop()
            if entry in cascade or entry in self.gone:
                continue
            losing_table, _ = entry
            if count(losing_table) > self._share * len(losing_table.rows):
                self._refusals[table] += 1
                return
            cascade.add(entry)
            for other, relation, needed in self._effects.get(entry, ()):
                if count((other, relation)) >= needed:
                    pending.append(other)

        self.gone |= cascade
        self._counts.update(counts)
