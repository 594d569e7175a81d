"""Write the part of a prompt that precedes a question: the database's tables and some of its values.

The text that all questions share comes first, so that engine and trainer compute that prefix once. It is one paragraph.
"""

from __future__ import annotations

import os
import re
import sqlite3
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from haloforge.core.errors import BadInput
from haloforge.judge.kinds.sql import databases
from haloforge.judge.kinds.sql.databases import Tables
from haloforge.judge.kinds.sql.inside import quote_name
from haloforge.judge.kinds.sql.personal import EXAMPLES, list_personal_columns

SCHEMA_HEAD = "Answer with one SQLite query on these tables:"
SCHEMA_END = "Write only the SQL query for this question:"
"""Without this reminder, a small model answers from the values that it has just read."""
EXAMPLES_TITLE = "Example values:"
MAX_EXAMPLE_COLUMNS = 40
MAX_MATCHES = 8
MAX_MATCH_WORDS = 8
_EXAMPLE_LINES = re.compile(rf"^{EXAMPLES_TITLE}\n((?:.+: '.*'\n)+)", re.M)


class _Value(NamedTuple):
    table: str
    column: str
    text: str


def build_sql_prompt(
    database: str | os.PathLike[str], question: str, hint: str = "", *, tables: Sequence[str] = (), values: bool = True
) -> str:
    """Return the prompt for a question to an SQLite database, as `--database` writes it for a row of a spreadsheet.

    Args:
        hint: what the spreadsheet's column of hints would say.
        tables: the tables to show, as with `--tables`. Empty: all.
        values: False is `--no-values`.

    Raises:
        BadInput: the database cannot be read, or lacks one of the tables.
    """
    digest, all_tables = databases.store_database(databases.find_file(os.fspath(database), Path()))
    full_question = add_hint(question, hint)
    description = describe_database(digest, choose_tables(all_tables, tables), full_question, values)
    return drop_personal_examples(description, digest) + full_question


def add_hint(question: str, *hints: str | None) -> str:
    return "\n\n".join(filter(None, (question, *hints)))


def choose_tables(tables: Tables, names: Sequence[str]) -> Tables:
    """Return the tables with these names, or all if there is none. Raises BadInput for an unknown name."""
    wanted = {name.strip().lower() for name in names} - {""}
    if unknown := wanted - {*map(str.lower, tables)}:
        raise BadInput(f"the database has no table {min(unknown)!r}; it has {', '.join(tables)}")
    return {name: columns for name, columns in tables.items() if name.lower() in wanted or not wanted}


def describe_database(digest: str, tables: Tables, question: str, values: bool | None) -> str:
    """Return the paragraph before a question, which must still go through `drop_personal_examples`.

    Args:
        values: whether values are shown. None gives the bare schema, for a job whose prompts hide them: it has no
            reminder either, and no quotes around keywords.
    """
    if values is None:
        return "\n".join([SCHEMA_HEAD, *_format_tables(tables, _quote_unless_word)]) + "\n\n"

    lines = [SCHEMA_HEAD, *_format_tables(tables, _quote_if_needed)]
    if values:
        lines += _format_values(EXAMPLES_TITLE, _choose_examples(digest, tables))
        lines += _format_values("Values in the question:", _match_values(digest, tables, question))
    lines.append(SCHEMA_END)
    return "\n".join(lines) + "\n\n"


def drop_personal_examples(text: str, digest: str) -> str:
    """Remove the examples of personal columns from a prompt. Values that the question names stay.

    This is a step of its own because task files store their prompts, which may have examples of any column.
    """

    def drop(examples: re.Match[str]) -> str:
        personal = tuple(f"{_name_column(*column)}: " for column in list_personal_columns(digest))
        kept = [line for line in examples[1].splitlines(keepends=True) if not line.startswith(personal)]
        return "".join([f"{EXAMPLES_TITLE}\n", *kept]) if kept else ""

    return _EXAMPLE_LINES.sub(drop, text)


def _choose_examples(digest: str, tables: Tables) -> list[_Value]:
    """Return the commonest texts of some columns, in the schema's order."""
    columns = {(table, column): texts for table, column, texts, _ in databases.read_values(digest) if table in tables}

    # If not all columns fit, prefer categories (few distinct texts) to names, which a question spells out anyway.
    fewest_texts_first = sorted(columns, key=lambda place: len(columns[place]))
    shown = set(fewest_texts_first[:MAX_EXAMPLE_COLUMNS])

    examples = []
    for (table, column), texts in columns.items():
        if (table, column) in shown:
            examples += [_Value(table, column, text) for text in texts[:EXAMPLES]]
    return examples


def has_schema(text: str, tables: Tables) -> bool:
    """Whether the text has a CREATE TABLE, or a table's name before a bracket or colon plus half of its columns."""
    text = text.lower()
    if SCHEMA_HEAD.lower() in text or re.search(r"\bcreate\s+table\b[^(\n]*\(", text):
        return True

    for table, columns in tables.items():
        name = table.lower()
        if name in text and re.search(rf"{re.escape(name)}\W{{0,2}}[(\[{{:]", text):
            named_columns = sum(column.lower() in text for column in columns)
            if named_columns >= max(2, len(columns) / 2):
                return True
    return False


def _quote_unless_word(name: str) -> str:
    return name if name.isidentifier() else quote_name(name)


@lru_cache(maxsize=1 << 16)
def _quote_if_needed(name: str) -> str:
    """Quote a name unless SQLite accepts it unquoted, as it does many of its keywords."""
    bare = _quote_unless_word(name)
    quoted = quote_name(name)

    # Some keywords parse but mean something else, as CURRENT_DATE does, so the value must come back too.
    with closing(sqlite3.connect(":memory:")) as connection:
        try:
            row = connection.execute(f"SELECT {bare} FROM (SELECT 7 AS {quoted}) AS {bare}").fetchone()
        except sqlite3.Error:
            return quoted
    return bare if row == (7,) else quoted


def _format_tables(tables: Tables, quote: Callable[[str], str]) -> list[str]:
    """Return a line for each table, such as `city(name, state -> state.name)`."""

    def format_column(name: str, target: list[str | None] | None) -> str:
        if not target:
            return quote(name)
        referenced = ".".join(quote(part) for part in target if part)
        return f"{quote(name)} -> {referenced}"

    lines = []
    for table, columns in tables.items():
        listed = ", ".join(format_column(name, target) for name, target in columns.items())
        lines.append(f"{quote(table)}({listed})")
    return lines


def _format_values(title: str, values: Iterable[_Value]) -> list[str]:
    by_column = defaultdict(list)
    for value in values:
        literal = "'" + value.text.replace("'", "''") + "'"
        by_column[_name_column(value.table, value.column)].append(literal)

    if not by_column:
        return []
    return [title, *(f"{name}: {', '.join(literals)}" for name, literals in by_column.items())]


def _name_column(table: str, column: str) -> str:
    return f"{_quote_if_needed(table)}.{_quote_if_needed(column)}"


def _split_words(text: str) -> tuple[str, ...]:
    """Split a text into words without case or plural. In Chinese and Japanese each character is a word."""
    words = re.findall(r"[\u3040-\u9fff]|[^\W\u3040-\u9fff]+", text.casefold())
    return tuple(word.removesuffix("s") if len(word) > 3 else word for word in words)


@lru_cache(maxsize=4)
def _index_values(digest: str) -> dict[tuple[str, ...], list[_Value]]:
    index = defaultdict(list)
    for table, column, texts, _ in databases.read_values(digest):
        for text in texts:
            index[_split_words(text)].append(_Value(table, column, text))
    return dict(index)


def _match_values(digest: str, tables: Tables, question: str) -> list[_Value]:
    """Return the values that the question names, the longest first. A short one, such as 'IN', must match in case."""
    index = _index_values(digest)
    words = _split_words(question)

    def is_meant(value: _Value) -> bool:
        return value.table in tables and (len(value.text) > 2 or value.text in question)

    # A match needs a word that no earlier one has taken: "new york" hides "york".
    matches = []
    is_free = [True] * len(words)
    for length in range(MAX_MATCH_WORDS, 0, -1):
        for start in range(len(words) - length + 1):
            span = slice(start, start + length)
            if not any(is_free[span]):
                continue
            values = [value for value in index.get(words[span], ()) if is_meant(value)]
            if values:
                matches += values
                is_free[span] = [False] * length
    return list(dict.fromkeys(matches))[:MAX_MATCHES]
