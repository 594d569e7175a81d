"""Make changed copies of a database, on which a hard-coded or lucky query gives different rows. Runs in the sandbox.

A right query must still agree with the reference, so each copy is a database that the owner could plausibly have. Only
relations between the numbers or dates of one row are lost, such as a start before an end.
A large database is sampled first: a copy gets a few of its rows, with their parents and their children.
"""

from __future__ import annotations

import base64
import json
import random
import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, suppress

from haloforge.judge.languages.sql.copies.changes import (
    DATES,
    NUMBERS,
    TEXTS,
    Copy,
    delete_rows,
    fix_stored_totals,
    shift_dates,
    swap_values,
)
from haloforge.judge.languages.sql.copies.tables import (
    MAX_CODES,
    WHOLE_ROWS,
    Link,
    Row,
    Table,
    find_stem,
    is_external_index,
    pick_key,
    read_tables,
)
from haloforge.judge.languages.sql.inside import list_objects, open_database, quote_name
from haloforge.judge.languages.sql.text import list_literals

# Words in a copy's name.
RENAMED = "renamed"  # its texts are swapped
THINNED = "thinned"  # some of its rows are deleted
SAMPLE = "sample"  # it was made from a sample

SAMPLED_ROWS = 3000
"""A sample has about this many rows, plus the rows that they refer to."""
ROWS_BESIDE_MATCHES = 200
"""A sample for one query is smaller, because each task may need its own."""
MIN_SEEDS = 6
MAX_MATCHES = 20
_VALUES_PER_LOOKUP = 30_000


def print_copies(argument: bytes) -> None:
    """Print each copy as a line with its name and its file in base64. The output is deterministic.

    Args:
        argument: JSON of [the database's path, a query or ""]. A sample includes rows that match the query's values.
    """
    path, query = json.loads(argument)
    source = open_database(path)
    tables, links = read_tables(source)
    is_sampled = any(len(table.rows) < table.count for table in tables)
    if is_sampled:
        sample_tables(source, tables, links, query)
    links_with_totals = fix_stored_totals(links)

    rng = random.Random(0)
    copies = [
        (RENAMED, swap_values(tables, {TEXTS}, rng)),
        ("swapped", swap_values(tables, {NUMBERS, DATES}, rng)),
        (RENAMED, swap_values(tables, {TEXTS, NUMBERS, DATES}, rng)),
        ("shifted", shift_dates(swap_values(tables, {NUMBERS}, rng))),
        *((THINNED, copy) for copy in delete_rows(tables, links, links_with_totals, rng)),
    ]

    for number, (kind, copy) in enumerate(copies, start=1):
        name = f"{number}-{kind}-{SAMPLE if is_sampled else 'whole'}"
        print(name, base64.b64encode(_write_database(source, copy)).decode())


def _write_database(source: sqlite3.Connection, tables: Copy) -> bytes:
    """Return the bytes of an SQLite file. Skips what cannot be recreated, such as an index by a custom collation."""
    with closing(sqlite3.connect(":memory:")) as copy:
        copy.execute("PRAGMA ignore_check_constraints = ON")
        for table, rows in tables.items():
            with suppress(sqlite3.Error):
                copy.execute(table.definition)
                names = ", ".join(map(quote_name, table.columns))
                placeholders = ", ".join("?" * len(table.columns))
                copy.executemany(
                    f"INSERT OR IGNORE INTO {quote_name(table.name)} ({names}) VALUES ({placeholders})", rows
                )

        for _, definition in list_objects(source, "index", "view"):
            with suppress(sqlite3.Error):
                copy.execute(definition)
        for name, definition in list_objects(source, "table"):
            if is_external_index(definition):
                with suppress(sqlite3.Error):
                    copy.execute(definition)
                    copy.execute(f"INSERT INTO {quote_name(name)} ({quote_name(name)}) VALUES ('rebuild')")
        copy.commit()
        return copy.serialize()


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
