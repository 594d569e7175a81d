"""Converts haloforge's prompt files to rows for the datasets of trainers."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from haloforge.core.records import Task
from haloforge.judge.api.importers import find_source, read_prompts
from haloforge.judge.api.tasks import Row, add_language_hint, format_messages, format_prompt_row
from haloforge.judge.api.verifiers import drop_unusable

Sources = str | Path | Sequence[str | Path]


def load_rows(prompts: Sources, columns: Mapping[str, str] | None = None) -> list[Row]:
    """Return the tasks of a prompt file as rows for `datasets.Dataset.from_list`.

    `prompt` is a list of messages, so that trainers apply the chat template. The other columns are the task's own;
    lists and objects are JSON texts, because a column of a dataset has one type in all rows. Every row has every
    column, because `from_list` reads their names from the first one.

    Raises what `read_tasks` raises.
    """
    rows = [{**make_task_row(task), "prompt": make_messages(task)} for task in read_tasks(prompts, columns)]
    names = dict.fromkeys(name for row in rows for name in row)
    return [{name: _encode_cell(name, row.get(name)) for name in names} for row in rows]


def _encode_cell(name: str, value: Any) -> Any:
    return json.dumps(value) if isinstance(value, list | dict) and name != "prompt" else value


def read_tasks(prompts: Sources, columns: Mapping[str, str] | None = None) -> list[Task]:
    """Read the tasks of one file or several. `columns` is as for `read_prompts`.

    SQL tasks whose reference query fails or returns no rows are dropped.

    Raises:
        BadInput: the file is missing, a row is not a task, or rows lack tests without being marked as compile-only.
    """
    names = list_names(prompts)
    sources = [find_source(name, "prompts") for name in names]
    tasks = [add_language_hint(task, ()) for task in read_prompts(sources, "refuse", columns=columns)]
    return drop_unusable(tasks, ", ".join(names), allow_weak=True)


def list_names(prompts: Sources) -> list[str]:
    return [str(prompts)] if isinstance(prompts, str | Path) else list(map(str, prompts))


def make_task_row(task: Task) -> Row:
    """Return the row that `parse_task` reads back as an equal task, without the task's metadata."""
    row = {name: value for name, value in format_prompt_row(task).items() if name not in task.metadata}
    return row if task.has_checks else row | {"tests_kind": "compile_only"}


def make_messages(task: Task) -> list[dict[str, str]]:
    """Return the task's prompt and earlier turns as chat messages."""
    return format_messages(task.conversation)
