"""Turns a spreadsheet of questions and queries into SQL tasks, for the option `--database`."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.core.records import Task
from haloforge.judge.api.importers import import_spreadsheet, parse_prompt, read_sheet_id
from haloforge.judge.api.sql import SqlVerifier, choose_tables, store_database
from haloforge.judge.api.verifiers import format_reasons

log = logging.getLogger("haloforge")


@dataclass(frozen=True)
class ShownDatabase:
    """A database, and what prompts show of it."""

    path: Path
    tables: tuple[str, ...] = ()
    """Empty: all tables."""
    values: bool = True


def read_questions(
    file: Path, database: ShownDatabase, allow_weak: bool = False, columns: Mapping[str, str] | None = None
) -> list[Task]:
    """Return a task for each row, named by its id or line. Rows whose query finds nothing are skipped with a warning.

    Raises:
        BadInput: the database or a row cannot be read, the columns are ambiguous, or no row is left.
    """
    tables = store_database(database.path)[1] if database.path.is_file() else {}
    if database.path.is_file():
        choose_tables(tables, database.tables)  # fail early, so that no row gets the blame
    rows = import_spreadsheet(file, tables, columns or {})

    database_fields = {
        "show_tables": list(database.tables),
        "show_values": database.values,
        "database": str(database.path),
        "tests_kind": "sql",
    }

    # Tasks are named by their lines at first, since the sheet's ids may repeat.
    tasks = []
    left_out = {}
    id_by_place = {}
    for place, row in rows:
        if "prompt" in row and not row["prompt"]:
            left_out[place] = "it has no question"
        elif "reference" in row and not (row["reference"] or row.get("expected_rows")):
            left_out[place] = "it has no query"
        else:
            try:
                task = parse_prompt(row | database_fields)
                id_by_place[place] = read_sheet_id(row) or place
            except BadInput as e:
                raise BadInput(f"{file}, {place}: {e}") from e
            tasks.append(replace(task, id=place))

    left_out |= SqlVerifier(copies=False, allow_weak=allow_weak).find_unusable(tasks)
    if len(left_out) == len(rows):
        raise BadInput(f"{file} has no question with a query that finds something: {format_reasons(left_out)}")
    if left_out:
        log.warning("%s: left out, %s", file, format_reasons(left_out))
    tasks = _merge_repeats(task for task in tasks if task.id not in left_out)

    [(commonest, count)] = Counter(id_by_place[task.id] for task in tasks).most_common(1)
    if count > 1:
        log.warning("%s: %d questions have the id %r, so all are named by their lines", file, count, commonest)
        return tasks
    return [replace(task, id=id_by_place[task.id]) for task in tasks]


def _merge_repeats(tasks: Iterable[Task]) -> list[Task]:
    """Make one task of the rows with the same question, which accepts each of their queries."""
    merged: dict[object, Task] = {}
    for task in tasks:
        assert task.database
        key = (task.text, task.before, task.database.digest)
        first = merged.setdefault(key, task)

        has_another_query = task.reference != first.reference
        if first.database and task.reference and has_another_query:
            others = (*first.database.other_references, task.reference, *task.database.other_references)
            merged[key] = replace(first, database=replace(first.database, other_references=others))
            log.info("%s repeats the question of %s, so both queries are accepted", task.id, first.id)
    return list(merged.values())
