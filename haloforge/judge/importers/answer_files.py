"""Reads rows of answers. Each answer's task is in its own row, or in a prompts file.

for answer in read_answers("samples.jsonl", read_prompts("HumanEval.jsonl")): …
"""

from __future__ import annotations

import logging
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import count
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.core.records import Answer, Task
from haloforge.judge.importers import replies
from haloforge.judge.importers.columns import REPLY_FIELDS, Columns, check_columns, map_columns
from haloforge.judge.importers.guesses.plain import make_plain_row
from haloforge.judge.importers.guesses.row_warnings import UnknownKeys, UntestedRows, refuse_misspelt_keys
from haloforge.judge.importers.shapes import report_sets
from haloforge.judge.importers.sources.sources import fetch_if_on_hub, find_base_folder, read_source_rows
from haloforge.judge.importers.task_files import fill_columns, parse_task
from haloforge.judge.importers.task_rows import KeepUnread
from haloforge.judge.kinds import get_kind
from haloforge.judge.tasks.values import shorten

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class RowAnswer(Answer):
    """An answer from a file. If its row gives a whole program and no `completion`, it is judged without extraction."""

    place: str = ""
    """Where its row is, such as "line 12"."""
    named_task: str = ""
    """The row's reference to a task that may be elsewhere, for messages; empty if the row has its own `tests_kind`."""
    field: str = ""
    """The field that it was read from."""


@dataclass(frozen=True, slots=True)
class UnusableRow:
    """A row that cannot be judged."""

    id: str
    """The id of the row, or its place if it has none or another row has the same."""
    place: str
    reason: str


def read_answers(
    path: str | Path,
    known_tasks: Iterable[Task] = (),
    on_bad: Callable[[UnusableRow], None] | None = None,
    untested: bool = False,
    keep_unread: KeepUnread = False,
    columns: Columns | None = None,
) -> list[RowAnswer]:
    """Read the answers of a file, in order.

    A row without `id` is named by its task and a counter ("HumanEval/3#0"), or else by its place ("line 12").

    Args:
        known_tasks: those that rows name by `task_id` (or `id`).
        on_bad: called for a bad row, which is then left out.
        untested: accept answers to tasks whose lists of tests are empty.
        keep_unread, columns: see `read_prompts`.

    Raises:
        BadInput: the file cannot be read. Without `on_bad`, also if a row is bad or repeats an earlier id.
    """
    path = fetch_if_on_hub(path)
    folder = find_base_folder(path)
    tasks = {task.id: task for task in known_tasks}
    check_columns(columns or {})
    answer_columns, task_columns = _split_columns(columns or {})
    answers: dict[str, RowAnswer] = {}
    places: dict[str, str] = {}
    counts: dict[str, Iterator[int]] = defaultdict(count)
    ignored_fields: dict[tuple[str, str], str] = {}  # (judged field, ignored field) → first place
    unknown_keys = UnknownKeys(path)
    untested_rows = UntestedRows(path)

    def report_bad_row(place: str, reason: str, id: object = None) -> None:
        if on_bad is None:
            raise BadInput(f"{path}, {place}: {reason}")
        name = str(id) if isinstance(id, str | int) else ""
        if not name or name in places:
            name = place
        places[name] = place
        on_bad(UnusableRow(name, place, reason))

    for place, written in read_source_rows(path, "input", report_bad_row if on_bad else None):
        row = map_columns(written, answer_columns)
        try:
            answer = replace(parse_answer(row, tasks, folder, keep_unread, task_columns), place=place)
            row = row if tasks else map_columns(row, task_columns)
            empty_field = answer.task.origin.empty_field
            if empty_field and not untested:
                raise BadInput(
                    f"{empty_field} of its task is empty, so a wrong answer would count as good; add tests, or "
                    '"tests_kind": "compile_only" if answers need only compile'
                )
            if row.get("id") is None and row.get("task_id") is None:
                answer = replace(answer, id=place)
            elif row.get("id") is None:
                name = str(row["task_id"])
                answer = replace(answer, id=f"{name}#{next(counts[name])}")
            if not tasks:
                refuse_misspelt_keys(row, answer.task)
            if answer.id in places:
                raise BadInput(
                    f"id {quote_text(answer.id)} is also that of {places[answer.id]}; give each answer its own id"
                )
        except BadInput as e:
            report_bad_row(place, str(e), row.get("id"))
            continue

        answers[answer.id] = answer
        places[answer.id] = place
        if get_kind(answer.task).is_scored:  # only the reward function knows what its columns mean
            continue

        # Note likely mistakes: misspelt keys, a second field that looks like an answer, and missing tests.
        unread_fields = row if tasks else answer.task.metadata
        unknown_keys.add(place, row, unread_fields)
        for other_field in replies.list_other_answers(row, unread_fields, answer.field, answer):
            ignored_fields.setdefault((answer.field, other_field), place)
        if not tasks:
            untested_rows.add(place, row, answer.task)

    for (judged_field, other_field), place in ignored_fields.items():
        _log.warning('%s, %s and any like it: "%s" is judged, and "%s" is not', path, place, judged_field, other_field)
    if not tasks:
        report_sets(path, Counter(answer.task.origin.set_name for answer in answers.values()))
    untested_rows.report("warn")

    if tasks:
        return list(answers.values())
    filled_tasks = fill_columns([answer.task for answer in answers.values()])
    return [replace(answer, task=task) for answer, task in zip(answers.values(), filled_tasks, strict=True)]


def _split_columns(columns: Columns) -> tuple[Columns, Columns]:
    """Return the part of a mapping that concerns an answer, and the part that concerns its task."""
    of_answer = {name: column for name, column in columns.items() if name in REPLY_FIELDS}
    return of_answer, {name: column for name, column in columns.items() if name not in of_answer}


def parse_answer(
    row: dict[str, Any],
    tasks: Mapping[str, Task] | None = None,
    folder: Path = Path(),
    keep_unread: KeepUnread = False,
    columns: Columns | None = None,
) -> RowAnswer:
    """Parse one row into an answer. If `tasks` is given, the row must name one of them, and only that is used.

    Raises:
        BadInput: no answer; a task that `tasks` lacks; a bad field.
    """
    answer_field = replies.choose_answer_field(row)
    if row[answer_field] is None:  # a truncated thought, or no extracted code
        row = row | {answer_field: ""}

    task = replies.find_named_task(row, tasks) if tasks else None
    if task is None and keep_unread == "all":
        task = parse_task(
            {key: value for key, value in row.items() if key != answer_field}, folder, keep_unread, columns=columns
        )
    if task:
        row = {"prompt": task.text} | row
    row = dict.fromkeys(row) | make_plain_row(row)  # the nulls show whether an expected answer was left blank

    text = row.get(answer_field)
    if not isinstance(text, str):
        raise BadInput(f"{answer_field} is {shorten(text)}; expected a text")
    if task is None:
        task_row = {key: value for key, value in row.items() if key not in ("code", "completion", answer_field)}
        task = parse_task(task_row, folder, keep_unread, columns=columns)

    row_id = row["id"] if row.get("id") is not None else row.get("task_id")
    id = str(row_id if row_id is not None else task.id)
    is_program = replies.is_program(answer_field, text, task.entry_point)
    return RowAnswer(text, task, is_program, id, named_task=replies.describe_named_task(row), field=answer_field)


def make_answer(text: str, row: dict[str, Any], is_program: bool = True) -> Answer:
    """Make an Answer to the task of `row` from text that a user typed, pasted or saved.

    Args:
        is_program: judge text without fences as it is. If False, the code is always extracted from the text.

    Raises:
        BadInput: the row is no task, or has nothing that an answer could fail.
    """
    task = parse_task(row)
    if not task.has_checks:
        raise BadInput("the tests have nothing that an answer could fail; expected test code, or cases")
    return Answer(text, task, is_program and not replies.has_fences(text), task.id)
