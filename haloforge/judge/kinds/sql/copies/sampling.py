"""Sample a large database: draw a few rows, and follow foreign keys to their parents and children."""

from __future__ import annotations

import random
import sqlite3
from collections.abc import Iterable, Iterator, Sequence

from haloforge.judge.kinds.sql.copies.tables import MAX_CODES, WHOLE_ROWS, Link, Row, Table, find_stem, pick_key
from haloforge.judge.kinds.sql.inside import quote_name
from haloforge.judge.kinds.sql.text import list_literals

SAMPLED_ROWS = 3000
"""A sample has about this many rows, plus the rows that they refer to."""
ROWS_BESIDE_MATCHES = 200
"""A sample for one query is smaller, because each task may need its own."""
MIN_SEEDS = 6
"""The fewest random rows that are drawn from a table."""
MAX_MATCHES = 20
"""The most rows of a table that are added because they match the query."""
_VALUES_PER_LOOKUP = 30_000


def sample_tables(source: sqlite3.Connection, tables: Sequence[Table], links: Sequence[Link], query: str) -> None:
    """Replace each table's rows by a sample, which includes rows with the values that `query` names.

    A sampled row brings all the children that it owns, as an order owns its lines. Of other children it brings only
    one, as a product brings one order line, because following all of them would pull in the whole database.
    """
    owners = {table: _find_owner(table, links) for table in tables}
    share = (ROWS_BESIDE_MATCHES if query else SAMPLED_ROWS) / sum(table.count for table in tables)
    rng = random.Random(0)

    # Start from random rows, and from rows that match the query.
    owning_tables = {link.parent for link in owners.values() if link}
    for table in tables:
        if table.count > MAX_CODES or table in owning_tables:
            seeds = MIN_SEEDS if owners[table] else max(MIN_SEEDS, round(share * table.count))
            table.rows = _draw_rows(source, table, seeds, rng)
            _add_rows(table, _find_matches(source, table, query))

    # Follow the foreign keys until no row is added, or the sample is too large.
    previous_count = 0
    while True:
        count = sum(len(table.rows) for table in tables)
        if count == previous_count or count >= 2 * WHOLE_ROWS:
            return
        previous_count = count

        for link in links:
            _add_parents(source, link)
            if count < WHOLE_ROWS:
                _add_children(source, link, are_owned=link == owners[link.child])


def _add_parents(source: sqlite3.Connection, link: Link) -> None:
    """Add the rows that sampled children refer to."""
    parent_keys = {pick_key(row, link.parent_columns) for row in link.parent.rows}
    orphans = [row for row in link.child.rows if pick_key(row, link.child_columns) not in parent_keys]
    _add_rows(link.parent, _look_up(source, link.parent, link.parent_columns, orphans, link.child_columns))


def _add_children(source: sqlite3.Connection, link: Link, are_owned: bool) -> None:
    """Add all children of the sampled parents if they are owned, else one for each parent that has none yet."""
    parents = [row for row, children in link.group_children().items() if are_owned or not children]
    child_rows = _look_up(source, link.child, link.child_columns, parents, link.parent_columns, one_each=not are_owned)
    _add_rows(link.child, child_rows)


def _find_owner(table: Table, links: Sequence[Link]) -> Link | None:
    """Return the link to the parent that the table is named after, or else to its largest one."""

    def may_own(parent: Table) -> bool:
        return parent is not table and not parent.is_lookup and table.count < SAMPLED_ROWS * parent.count

    def rank(link: Link) -> tuple[bool, int]:
        return find_stem(link.parent) in table.name.lower(), link.parent.count

    candidates = [link for link in links if link.child is table and may_own(link.parent)]
    return max(candidates, key=rank, default=None)


def _add_rows(table: Table, rows: Iterable[Row]) -> None:
    table.rows = list(dict.fromkeys([*table.rows, *rows]))


def _draw_rows(source: sqlite3.Connection, table: Table, count: int, rng: random.Random) -> list[Row]:
    """Draw random rows from the whole table by rowid. A table without rowids is sampled from its first rows."""
    if not table.has_rowid or len(table.rows) == table.count:
        return rng.sample(table.rows, min(count, len(table.rows)))
    ends = (f"SELECT {end}(_rowid_) FROM {quote_name(table.name)}" for end in ("MIN", "MAX"))
    low, high = (source.execute(query).fetchone()[0] for query in ends)
    query = f"{table.select()} WHERE _rowid_ >= ? ORDER BY _rowid_ LIMIT 1"
    return [source.execute(query, [rng.randint(low, high)]).fetchone() for _ in range(count)]


def _find_matches(source: sqlite3.Connection, table: Table, query: str) -> list[Row]:
    """Return the rows that match most of the query's literals, in the columns that the query names."""
    columns = [quote_name(name) for name in table.columns if name.lower() in query.lower()]
    conditions = []
    for literal in list_literals(query):
        operator = "=" if literal[0].isdigit() else "LIKE"
        conditions += [f"(({column} {operator} {literal}) IS 1)" for column in columns]
    if not conditions or table.name.lower() not in query.lower():
        return []
    score = " + ".join(conditions[:100])
    return source.execute(f"{table.select()} WHERE {score} ORDER BY {score} DESC LIMIT {MAX_MATCHES}").fetchall()


def _look_up(
    source: sqlite3.Connection,
    table: Table,
    columns: Sequence[int],
    other_rows: Sequence[Row],
    other_columns: Sequence[int],
    one_each: bool = False,
) -> Iterator[Row]:
    """Yield the table's rows whose `columns` equal the `other_columns` of some row in `other_rows`."""
    keys = list(dict.fromkeys(tuple(row[at] for at in other_columns) for row in other_rows))
    names = ", ".join(quote_name(table.columns[at]) for at in columns)
    placeholders = f"({', '.join('?' * len(columns))})"
    batch_size = _VALUES_PER_LOOKUP // len(columns)
    grouping = f" GROUP BY {names}" if one_each else ""

    for start in range(0, len(keys), batch_size):
        batch = keys[start : start + batch_size]
        values = ", ".join([placeholders] * len(batch))
        query = f"{table.select()} WHERE ({names}) IN (SELECT * FROM (VALUES {values})){grouping} LIMIT {WHOLE_ROWS}"
        yield from source.execute(query, [value for key in batch for value in key])
