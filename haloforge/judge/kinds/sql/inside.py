"""The code that runs in the sandbox: queries, SQL scripts, and reading a schema. It never sees the expected rows."""

from __future__ import annotations

import json
import os
import sqlite3
import sys
from collections import Counter
from contextlib import suppress

from haloforge.core.secrecy import HIDDEN, hide_secrets, names_secret

# The ways in which a query gives no result.
INVALID = "invalid"
FAILED = "failed"
FORBIDDEN = "forbidden"
TOO_MANY_ROWS = "too many rows"
NO_MEMORY = "no memory"

MAX_VALUE_BYTES = 64 << 20

# Limits on the values that prompts show: their length, the rows scanned per table, and the distinct values in all.
MAX_SHOWN_CHARACTERS = 40
SCANNED_ROWS = 100_000
MAX_INDEXED_VALUES = 1_000_000

_ENCODER = json.JSONEncoder(default=lambda blob: {"hex": blob.hex()})


def open_database(path: str) -> sqlite3.Connection:
    """Open a snapshot so that nothing can be written or attached."""
    escaped = path.replace("%", "%25").replace("?", "%3F").replace("#", "%23")
    connection = sqlite3.connect(f"file:{escaped}?immutable=1", uri=True, isolation_level=None)
    connection.text_factory = lambda text: text.decode(errors="ignore")  # like Spider's grader; its databases need it
    connection.setlimit(sqlite3.SQLITE_LIMIT_ATTACHED, 0)
    connection.setlimit(sqlite3.SQLITE_LIMIT_LENGTH, MAX_VALUE_BYTES)
    connection.execute("PRAGMA temp_store = MEMORY")
    return connection


def quote_name(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def run_queries(argument: bytes) -> None:
    """Run each job, [database, query, expected row count or null], and print its result as a line of JSON.

    Once a result cannot be the expected one, the remaining jobs are skipped.
    """
    request = json.loads(argument)
    for number, (path, query, count) in enumerate(request["jobs"]):
        connection = open_database(path)
        if request["backwards"]:
            connection.execute("PRAGMA reverse_unordered_selects = ON")
        # Allow extra rows: numbers are rounded outside the sandbox, which may merge several rows into one.
        result = _run_query(connection, query, None if count is None else 2 * count + 100, request["duplicates"])
        connection.close()
        print(_ENCODER.encode(result), flush=True)

        if count is None:
            continue
        has_failed = "rows" not in result
        must_have_rows = number == 0 and count
        if has_failed or (must_have_rows and not result["rows"]):
            break
    os._exit(0)  # Python's own clean-up costs more than the queries


def _run_query(connection: sqlite3.Connection, query: str, max_rows: int | None, duplicates: bool) -> dict[str, object]:
    actions: set[int] = set()
    denied: list[int] = []
    started: list[str] = []
    columns_read: set[str] = set()

    def authorise(action: int, first: str | None, second: str | None, *_: object) -> int:
        # Only the first action shows what the statement is: virtual tables run statements of their own.
        is_no_query = not actions and action != sqlite3.SQLITE_SELECT
        if is_no_query or (action == sqlite3.SQLITE_FUNCTION and second in ("load_extension", "fts3_tokenizer")):
            denied.append(action)
        actions.add(action)
        if action == sqlite3.SQLITE_READ:
            columns_read.add(_name_column(first or "", second or ""))
        return sqlite3.SQLITE_DENY if denied else sqlite3.SQLITE_OK

    connection.set_authorizer(authorise)
    connection.set_trace_callback(started.append)

    rows: list[tuple[object, ...]] = []
    seen: set[tuple[object, ...]] = set()
    repeats_a_row = False
    try:
        for row in connection.execute(query):
            if row in seen:
                repeats_a_row = True
                continue
            rows.append(row)
            if not duplicates:
                seen.add(row)
            if max_rows is not None and len(rows) > max_rows:
                return {"failure": TOO_MANY_ROWS, "error": f"more than {max_rows} rows"}
    except MemoryError:
        return {"failure": NO_MEMORY, "error": "out of memory"}
    except (sqlite3.Error, ValueError) as e:
        if denied:
            return {"failure": FORBIDDEN, "error": str(e)}
        return {"failure": FAILED if started else INVALID, "error": str(e)}

    reads_a_secret = any(hide_secrets("whatever it holds", column) == HIDDEN for column in columns_read)
    return {
        "rows": rows,
        "repeats_a_row": repeats_a_row,
        "reads_a_table": bool(columns_read),
        "reads_a_secret": reads_a_secret,
    }


def run_script(script: bytes) -> None:
    """Print the database file that a script makes."""
    connection = sqlite3.connect(":memory:", isolation_level=None)
    connection.setlimit(sqlite3.SQLITE_LIMIT_ATTACHED, 0)
    # Scripts often fill a table before the one that it refers to.
    connection.set_authorizer(lambda _, name, *more: sqlite3.SQLITE_IGNORE if name == "foreign_keys" else 0)
    try:
        connection.executescript(f"PRAGMA user_version = 0;{script.decode()}")
        connection.commit()
        sys.stdout.buffer.write(connection.serialize())
    except (sqlite3.Error, ValueError) as e:
        sys.exit(str(e))


def describe_tables(path: bytes) -> None:
    """Print, as JSON, table or view → column → the [table, column] that it refers to, or null."""
    tables: dict[str, dict[str, list[str] | None]] = {}
    try:
        connection = open_database(path.decode())
        for name, _ in list_objects(connection, "table", "view"):
            try:
                columns = connection.execute("SELECT name FROM pragma_table_xinfo(?) WHERE hidden != 1", [name])
                keys = connection.execute('SELECT "from", "table", "to" FROM pragma_foreign_key_list(?)', [name])
                targets = {column.lower(): target for column, *target in keys}
                tables[name] = {column: targets.get(column.lower()) for (column,) in columns}
            except sqlite3.OperationalError:
                continue  # a view of a table that is gone, or a virtual table of an extension
    except sqlite3.Error as e:
        sys.exit(str(e))
    print(json.dumps(tables))


def print_values(path: bytes) -> None:
    """Print, as JSON, [table, column, its short texts with the commonest first, how many rows have one] per column.

    Skipped are URLs, secrets, columns of mostly secrets, and rows that name a secret, as in a table of settings.
    """
    connection = open_database(path.decode())
    columns = []
    for table, _ in list_objects(connection, "table"):
        with suppress(sqlite3.OperationalError):  # a virtual table of an extension
            rows = connection.execute(f"SELECT * FROM {quote_name(table)} LIMIT {SCANNED_ROWS}")
            counts: Counter[tuple[int, str]] = Counter()
            for row in rows:
                short = [
                    (at, value)
                    for at, value in enumerate(row)
                    if isinstance(value, str) and 0 < len(value) <= MAX_SHOWN_CHARACTERS
                ]
                if not any(names_secret(text) for _, text in short):
                    counts.update(short)

            names = [name for name, *_ in rows.description]
            texts_by_column: list[list[str]] = [[] for _ in names]
            for (at, text), _count in counts.most_common():
                if text.isprintable() and "://" not in text:
                    texts_by_column[at].append(text)

            for at, (name, texts) in enumerate(zip(names, texts_by_column, strict=True)):
                hidden = hide_secrets(texts, _name_column(table, name), wary=True)
                shown = [text for text, other in zip(texts, hidden, strict=True) if text == other]
                if shown and 2 * len(shown) >= len(texts):
                    columns.append((table, name, shown, sum(counts[at, text] for text in shown)))

    most_texts = MAX_INDEXED_VALUES // max(1, len(columns))
    print(json.dumps([(table, name, texts[:most_texts], count) for table, name, texts, count in columns]))


def _name_column(table: str, column: str) -> str:
    """Return the name that decides whether a column is secret. For `api_keys.value`, that is the table's name."""
    return table.removesuffix("s") if column.lower() in ("key", "value", "code") else column


def list_objects(connection: sqlite3.Connection, *kinds: str) -> list[tuple[str, str]]:
    """Return name and definition of the tables, views or indexes, without those that SQLite keeps for itself."""
    objects = connection.execute("SELECT type, name, sql FROM sqlite_master WHERE sql IS NOT NULL").fetchall()
    virtual = [name for _, name, sql in objects if sql.upper().startswith("CREATE VIRTUAL")]
    shadows = ("data", "idx", "content", "docsize", "config", "segments", "segdir", "stat", "node", "rowid", "parent")
    hidden = {f"{name}_{shadow}" for name in virtual for shadow in shadows}
    hidden |= {name for _, name, _ in objects if name.startswith("sqlite_")}
    return [(name, sql) for kind, name, sql in objects if kind in kinds and name not in hidden]


# A warm-up query: SQLite's first-use set-up is then done once, and not in every sandbox.
_run_query(open_database(":memory:"), "SELECT COUNT(*) FROM sqlite_master", None, False)
