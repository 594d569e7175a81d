"""Writes tasks as the flat rows of a user's file (docs/reference/tasks.md), and hashes these to identify a task."""

from __future__ import annotations

import hashlib
import json
from dataclasses import replace

from haloforge.core.records import Task, Turn
from haloforge.judge.kinds import get_kind
from haloforge.judge.kinds.record import Layout
from haloforge.judge.messages import format_messages
from haloforge.judge.tasks.fields import OWN_FIELDS
from haloforge.judge.tasks.rows import write_content
from haloforge.judge.tasks.values import Row

_UNWRITTEN_KEYS = ("before", "tool_turns", "reference_turns", "tools", "scorer", "asked_as")
"""The turns are a part of `prompt` and `reference`, tools and scorer are in the metadata, and a job sets the last."""
_KEY_ORDER = (
    "id", "prompt", "few_shot", "tests", "expected_output", "tests_kind", "files", "checker", "language", "entry_point",
    "time_limit_s", "memory_mb", "compare", "validator_flags", "cflags", "code_path", "cmd", "reference",
    "other_references", "graded_as", "in_process", "place", "images",
)  # fmt: skip
"""Fixed, because runs know some written files by their bytes. The other keys follow."""


def format_prompt_row(task: Task) -> Row:
    """Return the row that `parse_prompt` reads back as an equal Task. Empty fields are left out."""
    row = _format_fields(task)
    return _add_metadata({name: row[name] for name in _KEY_ORDER if name in row} | row, task)


def _format_fields(task: Task, by_digest: bool = False) -> Row:
    kind = get_kind(task)
    fields = write_content(task) | kind.flatten(task, by_digest)
    row = {name: value for name, value in fields.items() if name not in _UNWRITTEN_KEYS}
    if len(task.conversation) > 1:
        row["prompt"] = format_messages(task.conversation)
    if task.reference_turns:
        row["reference"] = format_messages((*task.reference_turns, Turn("assistant", task.reference or "")))

    if kind.layout in (Layout.OUTSIDE, Layout.UNTESTED) or kind.is_scored:  # these are inferred when reading
        del row["tests_kind"]
    if "expected_output" in row and row["expected_output"] in map(_join_lines, task.metadata.values()):
        del row["expected_output"]  # the field that it was read from is in the metadata
    return row


def _join_lines(value: object) -> str:
    return "\n".join(map(str, value)) if isinstance(value, list) else str(value)


def _add_metadata(row: Row, task: Task) -> Row:
    if get_kind(task).is_scored:
        return task.metadata | row
    return {name: value for name, value in task.metadata.items() if name not in OWN_FIELDS} | row


def generate_id(task: Task) -> str:
    """Return the id of a task whose row has none. Stored samples and splits name tasks by it, so it must not change."""
    return compute_content_digest(task if task.tests_output is None else replace(task, tests_output=None))


def compute_content_digest(task: Task) -> str:
    """Return a digest of the task, in 16 hexadecimal digits.

    The id is excluded. So is the metadata, unless a reward function reads it in place of tests.
    """
    if get_kind(task).is_scored:
        content = replace(task, metadata=task.metadata | {"task_id": None})
    else:
        content = replace(task, metadata={}) if task.metadata else task
    row = format_placeless_row(content) | {"id": ""}
    return hashlib.sha256(json.dumps(row, sort_keys=True, default=repr).encode()).hexdigest()[:16]


def format_placeless_row(task: Task) -> Row:
    """Return the row that digests are made of, so its keys are fixed. Files appear as digests, not as paths."""
    row = _format_fields(task, by_digest=True)
    if task.few_shot:
        row["help"] = row.pop("few_shot")
    if task.images:
        row["images"] = [image.digest for image in task.images]

    row = _add_metadata(row, task)
    row.pop("graded_as", None)
    return row
