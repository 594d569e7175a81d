"""Guesses whether a row is a task or an SFT row, for the commands that take files of either."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.core.records import Task
from haloforge.judge.importers.columns import map_columns
from haloforge.judge.importers.conversations.rows import may_have_answer, parse_sft_row
from haloforge.judge.importers.field_use import FieldRecord
from haloforge.judge.importers.foreign_rows import list_images
from haloforge.judge.importers.guesses.sql import is_sql_row
from haloforge.judge.importers.task_files import add_solution, import_prompt, parse_prompt, parse_task
from haloforge.judge.importers.task_rows import ImportOptions
from haloforge.judge.kinds import get_subject
from haloforge.judge.tasks.sft_rows import SftRow
from haloforge.judge.tasks.values import Row


def import_task_or_answers(row: Row, folder: Path, options: ImportOptions) -> tuple[Task | list[SftRow], FieldRecord]:
    """Import a row as a task if it has tests or images, and as SFT rows if it has only an answer."""
    with suppress(BadInput):
        task, record = import_prompt(row, folder, options)
        if task.has_checks or task.images:
            return task, record

    record = FieldRecord()
    mapped = map_columns(row, options.columns, record)
    if not list_images(mapped, folder):
        with suppress(BadInput):
            return list(parse_sft_row(mapped, record=record)), record
    return import_prompt(row, folder, options)


def extract_question(row: Row, folder: Path = Path()) -> str:
    """Return what a row asks: the first question of a conversation, the text of a prompt, or a plain text.

    A row with images is identified by them, because training on one question about an image leaks its content.

    Args:
        folder: where the row's images are, if it names them by relative paths.
    """
    return extract_questions(row, folder)[0]


def extract_questions(row: Row, folder: Path) -> list[str]:
    """Like `extract_question`, but with all questions of a conversation."""
    if images := list_images(row, folder):
        return [get_subject(Task("", "", images=images))]
    with suppress(BadInput):  # SFT rows may name a database that is not on this machine
        if is_sql_row(row):
            return [get_subject(parse_task(row, folder))]
    if answers := _list_answers(row):
        last = answers[-1]
        earlier_questions = [turn.text for turn in last.before if turn.role == "user"]
        return [*earlier_questions, last.prompt or last.family]
    return [get_subject(parse_task(row, folder, keep_unread=True))]


def parse_for_grouping(row: Row, folder: Path) -> Task:
    """Return a task as a run reads it. An SFT row becomes its first question, with its answer as the reference."""
    answers = _list_answers(row)
    with suppress(BadInput):
        task = parse_prompt(row, folder, keep_unread=True)
        if task.has_checks or add_solution(task).reference or not answers:
            return task
    return Task("", extract_question(row, folder), reference=answers[0].completion if answers else None)


def _list_answers(row: Row) -> list[SftRow]:
    try:
        return list(parse_sft_row(row)) if may_have_answer(row) else []
    except BadInput:
        return []


def is_mined(row: Row) -> bool:
    """Whether the row is for a function of a project, which is stored beside the row or in its `files`."""
    has_function = all(row.get(name) for name in ("files", "entry_point", "reference", "source"))
    return row.get("tests_kind") == "project" or (row.get("tests_kind") == "files" and has_function)
