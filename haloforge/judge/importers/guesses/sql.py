"""Imports the rows of SQL tasks: a user's, and those of Spider and BIRD as they are published."""

from __future__ import annotations

import json
import os
from collections.abc import Collection, Iterator
from contextlib import suppress
from functools import lru_cache, partial
from pathlib import Path, PurePath

from haloforge.core.errors import BadInput
from haloforge.judge.answers.detect import parse_language
from haloforge.judge.importers.field_use import FieldRecord
from haloforge.judge.importers.guesses.fields import read_bool_field, read_first_field, read_text_field
from haloforge.judge.importers.sources.files import parse_structure
from haloforge.judge.kinds.sql import prompting
from haloforge.judge.kinds.sql.comparing import BIRD, RULES, SPIDER
from haloforge.judge.kinds.sql.databases import Tables, find_file, store_database
from haloforge.judge.kinds.sql.engines import is_address
from haloforge.judge.kinds.sql.extract import extract_query
from haloforge.judge.kinds.sql.text import split_queries, strip_end
from haloforge.judge.tasks.values import Row, shorten

KIND = "sql"
QUERY_FIELDS = ("reference", "sql", "SQL", "sql_query", "query")
_OWN_FIELDS = ("database", "reference", "expected_rows", "compare", "other_references", "show_tables", "show_values")
_SET_NAMES = {SPIDER: "Spider", BIRD: "BIRD"}
_FIELDS_OF_SETS = ("question", "evidence", "SQL", "sql", "query", "query_toks", "query_toks_no_value", "question_toks")
_SUFFIXES = (".sqlite", ".sqlite3", ".db", ".db3", ".sql")


def is_sql_row(row: Row) -> bool:
    """Whether the row is an SQL task. A `database` field that only names a kind of database does not make it one."""
    if row.get("tests_kind"):
        return bool(row["tests_kind"] == KIND)

    language = parse_language(str(row.get("language") or KIND))
    has_tests = row.get("tests") or row.get("test_cases")
    if language != KIND or has_tests or read_bool_field(row, "own_fields"):
        return False

    database = str(row.get("database"))
    names_file = database.lower().endswith(_SUFFIXES) or is_address(database)
    has_answer = read_first_field(row, (*QUERY_FIELDS, "expected_rows")) is not None
    says_sql = row.get("database") and row.get("language")
    return bool(_find_set(row) or (names_file and has_answer) or says_sql)


def _find_set(row: Row) -> str:
    """Return SPIDER or BIRD for a row of that set, else ""."""
    if not (row.get("db_id") and row.get("question")) or row.get("prompt"):
        return ""
    if row.get("SQL"):
        return BIRD
    return SPIDER if row.get("query") else ""


def remove_sql_fields(row: Row, record: FieldRecord) -> Row:
    """Return the row as a task without tests, for `add_sql_fields` to complete."""
    if _find_set(row):
        question = prompting.add_hint(read_text_field(row, "question") or "", read_text_field(row, "evidence"))
        record.move("prompt", "question", "evidence")
        record.note("id", "question_id")
        row = {name: value for name, value in row.items() if name not in _FIELDS_OF_SETS} | {"prompt": question}
        if "question_id" in row:
            row = {"id": row["question_id"], **row}
    elif not read_first_field(row, ("prompt", "text", "question")) and _find_query_field(row) != "query":
        # The SQL is in another field, so `query` is the user's question.
        record.move("prompt", "query")
        row = {"prompt" if name == "query" else name: value for name, value in row.items()}

    rest = {name: value for name, value in row.items() if name not in _OWN_FIELDS}
    return rest | {"tests_kind": "compile_only"}


def add_sql_fields(question: Row, row: Row, folder: Path, hidden: Collection[str], record: FieldRecord) -> Row:
    """Complete an imported question with the row's database and right answer, and with the schema unless it has one.

    Raises:
        BadInput: the database cannot be read, or the row has no right answer.
    """
    set_name = _find_set(row)
    compare = (read_text_field(row, "compare") or set_name).strip().lower() or None
    if compare not in (None, *RULES):
        raise BadInput(f"compare is {row['compare']!r}; for SQL choose one of {', '.join(RULES)}")

    query_field = _find_query_field(row)
    queries = [*_read_queries(row, query_field), *_read_queries(row, "other_references")]
    reference, *others = queries or [""]
    expected = _parse_expected_rows(row.get("expected_rows"))
    if not reference and not expected:
        field_names = ", ".join(map(repr, row))
        raise BadInput(
            f'the row has no right answer: add "reference" (a query) or "expected_rows"; it has {field_names}'
        )

    path = find_database(row, folder)
    digest, tables = store_database(path)
    text = _add_schema(question, row, digest, tables, hidden)
    record.note("reference", query_field)
    record.note("database", "db_id")
    record.keep(*_OWN_FIELDS)

    database = {
        "path": str(path),
        "digest": digest,
        "schema": _find_schema(text),
        "other_references": list(map(strip_end, others)),
    }
    own = question | {
        "prompt": text,
        "language": KIND,
        "tests_kind": KIND,
        "database": database,
        "expected_rows": expected,
        "reference": reference or None,
        "compare": compare,
        "origin": question.get("origin", {}) | {"set_name": _SET_NAMES.get(set_name, "")},
    }
    return {name: value for name, value in own.items() if value is not None}


def drop_personal_examples(own: Row) -> Row:
    """Return an imported row without examples of personal columns in any of its messages."""
    drop = partial(prompting.drop_personal_examples, digest=own["database"]["digest"])
    text = drop(own["prompt"])
    changes = {"prompt": text, "database": own["database"] | {"schema": _find_schema(text)}}
    for name in own.keys() & ("before", "few_shot"):
        changes[name] = [message | {"content": drop(message["content"])} for message in own[name]]
    return own | changes


def _find_schema(text: str) -> str:
    return text.partition("\n\n")[0] + "\n\n" if text.startswith(prompting.SCHEMA_HEAD) else ""


def _add_schema(question: Row, row: Row, digest: str, tables: Tables, hidden: Collection[str]) -> str:
    """Return the question's text, preceded by a description of the database unless the conversation has one."""
    text: str = question["prompt"]
    conversation = "\n".join([*(message["content"] for message in question.get("before", ())), text])
    if not text.strip() or prompting.has_schema(conversation, tables):
        return text

    names = [name for listed in _read_texts(row, "show_tables") for name in listed.split(",")]
    values: bool | None = True
    if row.get("show_values") is not None:
        values = read_bool_field(row, "show_values")
    elif "values" in hidden:
        values = False if names else None
    return prompting.describe_database(digest, prompting.choose_tables(tables, names), text, values) + text


def _read_texts(row: Row, name: str) -> list[str]:
    """Read a field that holds a text or a list of texts."""
    value = row.get(name)
    if isinstance(value, str):
        value = parse_structure(value)

    entries = value if isinstance(value, list) else [value]
    texts = (read_text_field({name: entry}, name) for entry in entries)
    return [text for text in texts if text]


def _read_queries(row: Row, name: str) -> Iterator[str]:
    for text in map(str.strip, _read_texts(row, name)):
        if text.startswith("```"):
            text = extract_query(text)
        queries = split_queries(text)
        if len(queries) == 1:
            yield text  # as it is written
        else:
            yield from queries


def _find_query_field(row: Row) -> str:
    if set_name := _find_set(row):
        return "SQL" if set_name == BIRD else "query"
    return read_first_field(row, QUERY_FIELDS) or "reference"


def _parse_expected_rows(value: object) -> str:
    """Return the expected rows as JSON, or "" if there are none. A row may be a list, an object, or one value."""
    if value is None:
        return ""

    parsed = parse_structure(value) if isinstance(value, str) else value
    if isinstance(parsed, list):
        rows = [_list_cells(row) for row in parsed]
        is_table = len({len(row) for row in rows}) <= 1 and all(rows)
        has_plain_cells = all(isinstance(cell, str | int | float | None) for row in rows for cell in row)
        if is_table and has_plain_cells:
            return json.dumps(rows, ensure_ascii=False)
    raise BadInput(f'expected_rows is {shorten(value)}; expected a list of rows of one length, such as [["ohio", 3]]')


def _list_cells(row: object) -> list[object]:
    if isinstance(row, dict):
        return list(row.values())
    return row if isinstance(row, list) else [row]


def find_database(row: Row, folder: Path) -> Path:
    """Return the absolute path of a row's database. With `db_id`, `database` may be the folder of all databases.

    Raises:
        BadInput: there is no such file.
    """
    database = read_text_field(row, "database")
    db_id = read_text_field(row, "db_id")
    if not database and not db_id:
        raise BadInput('the row has no "database": the path of an SQLite file or an SQL script, from the task file')
    path = find_file(database or ".", folder)
    return _find_in_folder(path, db_id) if db_id and path.is_dir() else path


def _find_in_folder(folder: Path, name: str) -> Path:
    is_plain_name = PurePath(name).name == name
    if is_plain_name:
        for databases in _list_database_folders(folder, version=folder.stat().st_mtime_ns):
            file = databases / name / f"{name}.sqlite"
            if os.path.isfile(file):
                return file
    raise BadInput(
        f"db_id is {name!r}, but no folder in {folder} has {name}/{name}.sqlite; put the set's folder of databases "
        "(database, dev_databases or train_databases) beside its task file"
    )


@lru_cache(maxsize=16)
def _list_database_folders(folder: Path, version: int) -> list[Path]:
    """List the folders that may hold a set's databases. `version` only serves as part of the cache key."""
    return [folder, *sorted(folder.glob("*database*")), *sorted(folder.glob("*database*/*databases"))]


def rebase_database(row: Row, folder: Path, file: Path) -> Row:
    """Return the row, read in `folder`, with its database's path made relative to the folder of `file`."""
    with suppress(BadInput):  # rows to fine-tune on may name a database that is not here
        if is_sql_row(row):
            return {**row, "database": os.path.relpath(find_database(row, folder).resolve(), file.parent.resolve())}
    return row
