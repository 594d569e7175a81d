"""Writes tasks as the rows that prompts.py reads back, and hashes these rows to identify a task."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable
from dataclasses import asdict, replace
from pathlib import Path

from haloforge.core.files import format_json_line, replace_file
from haloforge.core.records import Task, Turn
from haloforge.judge.importers.guesses.field_names import OWN_FIELDS
from haloforge.judge.importers.guesses.messages import format_messages
from haloforge.judge.importers.guesses.stated_output import find_stated_output
from haloforge.judge.importers.sources.files import Row
from haloforge.judge.kinds.line_repair.rows import format_repair_fields
from haloforge.judge.kinds.project import places
from haloforge.judge.kinds.sql import rows as sql_rows
from haloforge.judge.tasks import image_files


def format_prompt_row(task: Task) -> Row:
    """Return the row that `parse_prompt` reads back as an equal Task. Empty fields are left out."""
    row: Row = {"id": task.id, "prompt": task.text}
    if len(task.conversation) > 1:
        row["prompt"] = format_messages(task.conversation)
    if task.few_shot:
        row["help"] = format_messages(task.few_shot)  # the old name, which digests in run folders depend on

    if task.cases:
        row["tests"] = [{"input": case.stdin, "output": case.expected_stdout} for case in task.cases]
    elif task.tests and not task.database:
        row["tests"] = task.tests
    if task.tests_output is not None and find_stated_output(task.metadata, task.tests) is None:
        row["expected_output"] = task.tests_output
    if task.tests_kind not in ("stdio", "compile_only"):  # these two are inferred when reading
        row["tests_kind"] = task.tests_kind
    if task.files:
        row["files"] = task.files
    if task.checker:
        row["checker"] = {name: value for name, value in asdict(task.checker).items() if value is not None}

    for name in (
        "language", "entry_point", "time_limit_s", "memory_mb", "compare", "validator_flags", "cflags", "code_path",
        "cmd", "reference",
    ):  # fmt: skip
        value = getattr(task, name)
        if value is not None:
            row[name] = value
    if task.reference_turns:
        row["reference"] = format_messages((*task.reference_turns, Turn("assistant", task.reference or "")))
    if task.other_references:
        row["other_references"] = [*task.other_references]
    if task.graded_as:
        row["graded_as"] = task.graded_as
    if task.in_process:
        row["in_process"] = task.in_process
    if task.place:
        row["place"] = places.format_place(task.place)
    row |= image_files.format_image_fields(task) | sql_rows.format_sql_fields(task) | format_repair_fields(task)

    if task.is_scored:
        del row["tests_kind"]
        return task.metadata | row
    extra_fields = {name: value for name, value in task.metadata.items() if name not in OWN_FIELDS}
    return extra_fields | row


def write_prompts(path: str | Path, tasks: Iterable[Task]) -> None:
    """Write one row per task, atomically."""
    with replace_file(Path(path)) as file:
        for task in tasks:
            row = places.rebase_project(format_prompt_row(task), Path(), Path(path))
            row = sql_rows.rebase_database(row, Path(), Path(path))
            if not task.has_checks:
                row = row | {"tests_kind": "compile_only"}
            file.write(format_json_line(row))


def compute_content_digest(task: Task) -> str:
    """Return a digest of the task, in 16 hexadecimal digits.

    The id is excluded. So is the metadata, unless a reward function reads it in place of tests.
    """
    if task.is_scored:
        content = replace(task, metadata=task.metadata | {"task_id": None})
    else:
        content = replace(task, metadata={}) if task.metadata else task
    row = format_placeless_row(content) | {"id": ""}
    return hashlib.sha256(json.dumps(row, sort_keys=True, default=repr).encode()).hexdigest()[:16]


def format_placeless_row(task: Task) -> Row:
    """Like `format_prompt_row`, but for hashing: images, project and database appear as digests, not as paths."""
    row = format_prompt_row(task)
    if task.place:
        row["place"]["project"] = Path(task.place.project).name
    if task.database:
        row["database"] = task.database.digest
    row.pop("graded_as", None)  # so that runs from versions without this field can be resumed
    if task.images:
        row["images"] = [image.digest for image in task.images]
    return row
