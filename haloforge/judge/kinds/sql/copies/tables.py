"""A database's tables in memory, and the foreign keys between them, declared or inferred."""

from __future__ import annotations

import re
import sqlite3
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import permutations
from typing import Any

from haloforge.judge.kinds.sql.inside import list_objects, quote_name

Row = tuple[Any, ...]
WHOLE_ROWS = 50_000
"""A database with more rows is sampled."""
MAX_CODES = 300
"""A table with more rows is not a lookup table."""
_HEAD_ROWS = 1000
_ROWID = "_rowid_"
_FOREIGN_KEY_NAME = re.compile(r"(?i:_id|_by)$|[a-z]I[dD]$")
_ID_NAME = re.compile(r"(?i)id$|(?:^|[_ ])(?:no|key|code)$")


@dataclass(eq=False)
class Table:
    name: str
    definition: str
    columns: list[str]
    """The last one is the rowid, if the table has one."""
    primary_key: list[int]
    count: int
    """The number of rows in the owner's database."""
    rows: list[Row] = field(default_factory=list)
    fixed_columns: set[int] = field(default_factory=set)
    """Numbers in these columns are never swapped, because they identify rows or belong to a stored total."""
    is_lookup: bool = False
    """Whether the table's rows give codes their meaning, as in a table of statuses or countries."""

    @property
    def has_rowid(self) -> bool:
        return self.columns[-1] == _ROWID

    def select(self) -> str:
        return f"SELECT {', '.join(map(quote_name, self.columns))} FROM {quote_name(self.name)}"

    def find_column(self, name: str) -> int:
        return [column.lower() for column in self.columns].index(name.lower())

    def list_number_columns(self) -> list[int]:
        """List the columns that hold numbers and are not fixed."""
        free = (at for at in range(len(self.columns)) if at not in self.fixed_columns)
        return [at for at in free if self._holds_numbers(at)]

    def _holds_numbers(self, column: int) -> bool:
        return any(isinstance(row[column], int | float) for row in self.rows[:_HEAD_ROWS])

    def collect_values(self, column: int) -> set[Any]:
        """Return the distinct values of a column, without NULL."""
        return {row[column] for row in self.rows} - {None}


@dataclass(frozen=True)
class Link:
    """A foreign key. Columns are given by their numbers."""

    child: Table
    child_columns: tuple[int, ...]
    parent: Table
    parent_columns: tuple[int, ...]

    def group_children(self) -> dict[Row, list[Row]]:
        """Return each row of the parent with the rows that refer to it."""
        by_key = defaultdict(list)
        for row in self.child.rows:
            by_key[pick_key(row, self.child_columns)].append(row)
        by_key.pop(("None",), None)
        return {row: by_key[pick_key(row, self.parent_columns)] for row in self.parent.rows}


def pick_key(row: Row, columns: Sequence[int]) -> tuple[str, ...]:
    """Return a row's key as strings, because one table may have 7 where another has '7'."""
    return tuple([str(row[at]) for at in columns])


def is_external_index(definition: str) -> bool:
    """Whether this defines a full-text index whose rows are those of another table."""
    return bool(re.search(r"""(?is)\busing\s+fts\d.*\bcontent\s*=\s*['"`\[]?\w""", definition))


def read_tables(source: sqlite3.Connection) -> tuple[list[Table], list[Link]]:
    """Return the tables and their links. If the database exceeds WHOLE_ROWS, only each table's first rows are read."""
    tables = list(_describe_tables(source))
    limit = WHOLE_ROWS if sum(table.count for table in tables) <= WHOLE_ROWS else _HEAD_ROWS
    for table in tables:
        table.rows = source.execute(f"{table.select()} LIMIT {limit}").fetchall()

    links = list(_read_declared_links(source, tables))
    links += _infer_links(tables, links)
    links += _guess_links(tables, links)

    for link in links:
        link.child.fixed_columns.update(link.child_columns)
        link.parent.fixed_columns.update(link.parent_columns)
    for link in links:
        link.parent.is_lookup |= _refers_to_codes(link)
    return tables, links


def _describe_tables(source: sqlite3.Connection) -> Iterator[Table]:
    for name, definition in list_objects(source, "table"):
        if is_external_index(definition):
            continue
        with suppress(sqlite3.OperationalError):  # a virtual table of an extension
            column_info = source.execute("SELECT name, pk FROM pragma_table_info(?)", [name]).fetchall()
            key_positions = {number: place for number, (_, place) in enumerate(column_info) if place}
            key = sorted(key_positions, key=lambda number: key_positions[number])
            (count,) = source.execute(f"SELECT COUNT(*) FROM {quote_name(name)}").fetchone()
            columns = [column for column, _ in column_info]
            with suppress(sqlite3.OperationalError):  # WITHOUT ROWID
                source.execute(f"SELECT {_ROWID} FROM {quote_name(name)} LIMIT 0")
                columns.append(_ROWID)
            ids = (at for at, column in enumerate(columns) if column == _ROWID or _ID_NAME.search(column))
            yield Table(name, definition, columns, key, count, fixed_columns={*key, *ids})


def _read_declared_links(source: sqlite3.Connection, tables: Sequence[Table]) -> Iterator[Link]:
    by_name = {table.name.lower(): table for table in tables}
    for child in tables:
        keys = defaultdict(list)
        query = 'SELECT id, "table", "from", "to" FROM pragma_foreign_key_list(?) ORDER BY id, seq'
        for number, target, *pair in source.execute(query, [child.name]):
            keys[number, target].append(pair)
        for (_, target), pairs in keys.items():
            with suppress(KeyError, ValueError):  # SQLite accepts keys to tables and columns that do not exist
                parent = by_name[target.lower()]
                parent_columns = [parent.find_column(to) for _, to in pairs if to] or parent.primary_key
                if len(parent_columns) == len(pairs):
                    child_columns = tuple(child.find_column(name) for name, _ in pairs)
                    yield Link(child, child_columns, parent, tuple(parent_columns))


def find_stem(table: Table) -> str:
    """Return what the singular and the plural of a table's name have in common."""
    return re.sub(r"(?:ies|y|s?es|s|e)$", "", table.name.lower())


def _infer_links(tables: Sequence[Table], declared: Sequence[Link]) -> list[Link]:
    """Infer undeclared foreign keys.

    A column refers to a unique column of another table if it is named after that id, or holds only texts of it.
    """
    known = {(link.child, column) for link in declared for column in link.child_columns}
    values = {}
    for table in tables:
        values[table] = [table.collect_values(at) for at in range(len(table.columns))]

    links = []
    for parent, child in permutations(tables, 2):
        for target, texts in enumerate(values[parent]):
            if len(texts) < max(2, len(parent.rows)):
                continue
            key = parent.columns[target].lower()
            is_id = parent.primary_key == [target] or (not parent.primary_key and _ID_NAME.search(key))
            id_name = rf"{re.escape(find_stem(parent))}[iesy]*_?id" if key == "id" else re.escape(key)
            is_text = len(texts) == parent.count and all(isinstance(text, str) for text in texts)
            for column, name in enumerate(child.columns):
                if (child, column) in known:
                    continue
                child_values = values[child][column]
                has_its_texts = is_text and child_values and child_values <= texts
                is_named_after_id = is_id and re.fullmatch(id_name, name.lower())
                if has_its_texts or is_named_after_id:
                    links.append(Link(child, (column,), parent, (target,)))
    return links


def _guess_links(tables: Sequence[Table], links: Sequence[Link]) -> list[Link]:
    """Guess more foreign keys, from id columns such as author_id and from full-text indexes.

    An id column is linked to the smallest tables that have all its values, and a full-text index to its table.
    A wrong guess is harmless: it only makes more rows be deleted together.
    """
    known = {(link.child, column) for link in links for column in link.child_columns}
    ids = {table: table.collect_values(table.primary_key[0]) for table in tables if len(table.primary_key) == 1}

    guessed: list[Link] = []
    for child in tables:
        for column, name in enumerate(child.columns):
            is_unlinked = (child, column) not in known and child.primary_key != [column]
            if is_unlinked and _FOREIGN_KEY_NAME.search(name):
                guessed += _link_by_values(child, column, ids)

        if child.definition.upper().startswith("CREATE VIRTUAL") and child.has_rowid:
            guessed += _link_full_text_index(child, list(ids))
    return guessed


def _link_by_values(child: Table, column: int, ids: dict[Table, set[Any]]) -> Iterator[Link]:
    """Link a column to the two smallest tables whose ids include all its values."""
    used = child.collect_values(column)
    if not used:
        return

    parents = [table for table in ids if used <= ids[table]]
    parents.sort(key=lambda table: table.count)
    for parent in parents[:2]:
        if parent is not child:
            yield Link(child, (column,), parent, tuple(parent.primary_key))


def _link_full_text_index(index: Table, tables: Sequence[Table]) -> Iterator[Link]:
    """Link an index by rowid, the last column, to the tables that have its columns and as many rows."""
    for table in tables:
        if table.count == index.count and set(index.columns) <= set(table.columns):
            yield Link(index, (len(index.columns) - 1,), table, (len(table.columns) - 1,))


def _refers_to_codes(link: Link) -> bool:
    """Whether the parent has two of three signs of a lookup table: only labels, few rows, and many uses of each."""
    table = link.parent
    width = len(table.columns) - table.has_rowid
    has_text_codes = all(isinstance(row[link.parent_columns[0]], str) for row in table.rows)
    is_too_wide = width > 8 and not has_text_codes
    if table.count > MAX_CODES or is_too_wide:
        return False

    has_only_labels = width <= 4 and not table.list_number_columns()
    has_few_rows = table.count <= 20
    has_many_uses = link.child.count >= 5 * table.count
    return sum([has_only_labels, has_few_rows, has_many_uses]) >= 2
