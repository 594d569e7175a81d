"""Make changed copies of a database, on which a hard-coded or lucky query gives different rows. Runs in the sandbox.

A right query must still agree with the reference, so each copy is a database that the owner could plausibly have. Only
relations between the numbers or dates of one row are lost, such as a start before an end.
A large database is sampled first (sampling.py).
"""

from __future__ import annotations

import base64
import json
import random
import sqlite3
from contextlib import closing, suppress

from haloforge.judge.kinds.sql.copies.changes import (
    DATES,
    NUMBERS,
    TEXTS,
    Copy,
    delete_rows,
    fix_stored_totals,
    shift_dates,
    swap_values,
)
from haloforge.judge.kinds.sql.copies.sampling import sample_tables
from haloforge.judge.kinds.sql.copies.tables import is_external_index, read_tables
from haloforge.judge.kinds.sql.inside import list_objects, open_database, quote_name

# Words in a copy's name.
RENAMED = "renamed"  # its texts are swapped
THINNED = "thinned"  # some of its rows are deleted
SAMPLE = "sample"  # it was made from a sample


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
