"""Reads a user's tasks: imports each row, and reads the result strictly. Errors name the file and the line."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Literal

from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.core.records import Task
from haloforge.judge.importers.columns import REPLY_FIELDS, Columns, check_columns, map_columns, refuse_missing_columns
from haloforge.judge.importers.field_use import FieldRecord, FieldReport
from haloforge.judge.importers.guesses.questions import find_field_with_answer
from haloforge.judge.importers.guesses.row_warnings import UnknownKeys, UntestedRows, refuse_misspelt_keys
from haloforge.judge.importers.shapes import report_sets
from haloforge.judge.importers.sources.sources import fetch_if_on_hub, find_base_folder, read_source_rows
from haloforge.judge.importers.task_rows import ImportOptions, KeepUnread, import_row
from haloforge.judge.kinds import get_kind
from haloforge.judge.tasks.bad_rows import BadRows
from haloforge.judge.tasks.fields import EVALUATION_KEY
from haloforge.judge.tasks.rows import read_row
from haloforge.judge.tasks.values import Row
from haloforge.judge.tasks.writing import compute_content_digest, generate_id

_log = logging.getLogger(__name__)

Untested = Literal["allow", "warn", "refuse"]


def read_prompts(
    path: str | Path | Sequence[str | Path],
    untested: Untested = "warn",
    keep_unread: KeepUnread = False,
    bad: BadRows | None = None,
    *,
    columns: Columns | None = None,
    hidden: Collection[str] = (),
    report: FieldReport | None = None,
) -> list[Task]:
    """Read the tasks of a file, a folder, a pattern or a data set, or of a list of them, in order.

    A row without `id` gets a digest of what it holds, so the id does not depend on its place. Duplicates are dropped
    with a warning.

    Args:
        untested: what happens where some rows have tests and others none, or where lists of tests are empty, and the
            rows do not say that this is meant (`"tests_kind": "compile_only"`).
        keep_unread: accept rows that only a verifier of your own can judge, by a field such as `gold_query`.
            "all" reads them for a reward function.
        bad: gets all rows that cannot be read, and refuses them or leaves them out. Without it the first is refused.
        columns: says in which column a field is, such as {"prompt": "input", "answer": "target"}.
        hidden: which of `system`, `context`, `choices` and an SQL database's `values` the prompts leave out.
        report: gets what became of each field. Without it, the unread fields are logged.

    Raises:
        BadInput: a file is missing or has no task, a row is no JSON object, a field has another type than
            it should, two different tasks have one id. The message has the file and the line.
    """
    options = ImportOptions(keep_unread, columns or {}, hidden)
    check_columns(options.columns)
    fields = report or FieldReport()
    tasks = _DistinctTasks()
    for name in [path] if isinstance(path, str | Path) else path:
        source = fetch_if_on_hub(name)
        tasks.add_all(source, _read_source(source, options, untested, bad, fields))

    if report is None:
        fields.log_unread()
    return fill_columns([*tasks.by_id.values()])


class _DistinctTasks:
    def __init__(self) -> None:
        self.by_id: dict[str, Task] = {}
        self._places: dict[str, tuple[Path, str]] = {}
        self._digests: set[str] = set()

    def add_all(self, source: Path, placed_tasks: Iterator[tuple[str, Task]]) -> None:
        """Add the tasks that repeat no earlier one. Raises BadInput if two different tasks have one id."""
        set_names: Counter[str] = Counter()
        duplicates = 0
        for place, task in placed_tasks:
            if self.by_id.get(task.id, task) != task:
                raise BadInput(f"{source}, {place}: {self._explain_same_id(task.id, source)}")

            digest = compute_content_digest(task)
            if digest in self._digests:
                duplicates += 1
                continue
            self._digests.add(digest)
            self.by_id[task.id] = task
            self._places[task.id] = source, place
            set_names[task.origin.set_name] += 1

        if duplicates:
            _log.warning("%s: %d rows repeat an earlier row and are left out", source, duplicates)
        report_sets(source, set_names)

    def _explain_same_id(self, id_: str, source: Path) -> str:
        first_source, place = self._places[id_]
        advice = "give each prompt its own id"
        if first_source != source:
            place = f"{first_source}, {place}"
            advice += ", or let haloforge generate them with --column id="
        return f"id {quote_text(id_)} is also that of {place}, but the two rows differ; {advice}"


def _read_source(
    source: Path, options: ImportOptions, untested: Untested, bad: BadRows | None, report: FieldReport
) -> Iterator[tuple[str, Task]]:
    """Yield the place and the task of each row. What concerns the whole source is refused after the last."""
    folder = find_base_folder(source)
    unknown_keys = UnknownKeys(source)
    untested_rows = UntestedRows(source)
    present_columns: Row = {}
    bad_rows: dict[str, str] = {}
    has_tasks = False

    def report_bad_row(place: str, reason: str) -> None:
        if bad is None:
            raise BadInput(f"{source}, {place}: {reason}")
        bad_rows[f"{source}, {place}"] = reason

    for place, written in read_source_rows(source, "prompts", report_bad_row):
        if bad and bad.is_enough(bad_rows):
            break
        present_columns |= written
        row = map_columns(written, options.columns)
        try:
            task, record = import_prompt(written, folder, options)
            refuse_misspelt_keys(row, task)
        except BadInput as e:
            report_bad_row(place, str(e))
            continue

        if not get_kind(task).is_scored:
            unknown_keys.add(place, row, task.metadata.keys() - options.columns.keys())
        untested_rows.add(place, row, task)
        report.add(source, written, record)
        has_tasks = True
        yield place, task

    if present_columns:
        task_columns = {name: column for name, column in options.columns.items() if name not in REPLY_FIELDS}
        refuse_missing_columns(task_columns, present_columns, source)
    if bad_rows and not has_tasks:
        place, reason = next(iter(bad_rows.items()))
        raise BadInput(f"{place}: {reason}")
    if bad:
        bad.settle(bad_rows)
    if not has_tasks:
        raise BadInput(f'the prompts file {source} has no prompts; a row is a JSON object with a "prompt"')
    untested_rows.report(untested)


def fill_columns(tasks: Sequence[Task]) -> list[Task]:
    """Give each reward function's task None in the columns that only other rows have, as `datasets.Dataset` does."""
    columns: Row = {}
    for task in tasks:
        if get_kind(task).is_scored:
            columns |= dict.fromkeys(task.metadata)
    return [replace(task, metadata=columns | task.metadata) if get_kind(task).is_scored else task for task in tasks]


def refuse_evaluation_data(marked: int, rows: int, path: str | Path, key: str) -> None:
    """Raise BadInput if any training rows are marked as evaluation-only.

    Args:
        marked: the number of marked rows.
        rows: the number of all rows.
        key: the setting that would accept them, for the message.
    """
    if marked:
        raise BadInput(
            f"{marked} of {rows} rows of {path} are for evaluation only ({EVALUATION_KEY}): a model that has seen them "
            f"cannot be measured with them any more. Take other rows, or set {key}: true"
        )


def parse_prompt(row: Row, folder: Path = Path(), keep_unread: KeepUnread = False) -> Task:
    """Parse one row into a Task.

    Args:
        folder: where the row's images are, if it names them by relative paths.
        keep_unread: see `read_prompts`.

    Raises:
        BadInput: a field is invalid. The message names it, its value, and what was expected.
    """
    return import_prompt(row, folder, ImportOptions(keep_unread))[0]


def parse_task(
    row: Row, folder: Path = Path(), keep_unread: KeepUnread = False, *, columns: Columns | None = None
) -> Task:
    """Like `parse_prompt`, but the prompt may be missing, because the row of an answer needs none."""
    check_columns(columns or {})
    return import_task(row, folder, ImportOptions(keep_unread, columns or {}))[0]


def import_prompt(row: Row, folder: Path, options: ImportOptions) -> tuple[Task, FieldRecord]:
    """Like `import_task`, but the row must have a prompt, which must not end with the answer."""
    if name := find_field_with_answer(map_columns(row, options.columns)):
        raise BadInput(
            f"{name} ends with the answer: the row is for haloforge sft train. Tasks have a question and tests; "
            "haloforge data prepare writes them with --format prompts"
        )

    task, record = import_task(row, folder, options)
    if not task.text.strip():
        field_names = ", ".join(map(quote_text, row)) or "nothing"
        raise BadInput(
            f'the row has no text: "prompt" (or "text") is missing or empty; it has {field_names}. '
            "--column prompt=NAME says which one is the question"
        )
    return task, record


def import_task(row: Row, folder: Path, options: ImportOptions) -> tuple[Task, FieldRecord]:
    """Return the task of a user's row, and what became of the row's fields. Raises BadInput."""
    imported = import_row(row, folder, options)
    task = read_row(imported.row)
    if not task.id:
        task = replace(task, id=generate_id(read_row(imported.identified_by) if imported.identified_by else task))
    return get_kind(task).fit_to_schemas(task), imported.record


def add_solution(task: Task) -> Task:
    """Return the task with a reference, if it has none: its dataset's first solution, or else its row's `solution`."""
    if get_kind(task).is_scored or task.reference:
        return task
    solution = task.origin.solution or task.metadata.get("solution")
    if not solution or not isinstance(solution, str):
        return task
    return replace(task, reference=solution, language=task.language or task.origin.solution_language)
