"""Readable excerpts of a run's tasks, stored in its folder so that a copy of the folder still explains its verdicts.

The tests of one task can have many megabytes, so long ones are shortened. Reference solutions are left out.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import TypedDict

from haloforge.core.files import format_json_line, replace_file, stop_on_write_error
from haloforge.core.records import Task
from haloforge.judge.api.tasks import get_kind

EXCERPTS_FILE = "task_excerpts.jsonl"
MAX_CASES = 20
MAX_CASE_CHARACTERS = 500
MAX_CODE_CHARACTERS = 20_000


class TaskExcerpt(TypedDict):
    """A row of task_excerpts.jsonl."""

    id: str
    held_out: str | None
    """The name of its held-out set; None: it is trained on."""
    kind: str
    language: str
    has_checks: bool
    prompt: str
    cases: list[tuple[str, str]]
    """Input and expected output of the first cases."""
    case_count: int
    parts: list[tuple[str, str]]
    """The title and text of each other part of the task, such as test code."""


def write_excerpts(folder: Path, trained: Mapping[str, Task], held_out: Mapping[str, Mapping[str, Task]]) -> None:
    """Write task_excerpts.jsonl. Raises RunStopped if that fails."""
    with stop_on_write_error(folder / EXCERPTS_FILE), replace_file(folder / EXCERPTS_FILE, sync=False) as file:
        for name, tasks in (*held_out.items(), (None, trained)):
            file.writelines(format_json_line(_make_excerpt(task, name)) for task in tasks.values())


def _make_excerpt(task: Task, held_out: str | None) -> TaskExcerpt:
    return {
        "id": task.id,
        "held_out": held_out,
        "kind": str(task.metadata.get("kind") or task.metadata.get("category") or ""),
        "language": task.language or "",
        "has_checks": task.has_checks,
        "prompt": task.text,
        "cases": [
            (shorten_text(case.stdin, MAX_CASE_CHARACTERS), shorten_text(case.expected_stdout, MAX_CASE_CHARACTERS))
            for case in task.cases[:MAX_CASES]
        ],
        "case_count": len(task.cases),
        "parts": [(title, shorten_text(text, MAX_CODE_CHARACTERS)) for title, text in _list_parts(task) if text],
    }


def _list_parts(task: Task) -> Iterator[tuple[str, str | None]]:
    yield "Tests", task.tests
    yield "Command of the tests", task.cmd
    yield from task.files.items()
    yield "Checker", task.checker.code if task.checker else None
    yield "Right answers", "\n".join(get_kind(task).list_answers(task))
    yield "Images", "\n".join(Path(image.path).name for image in task.images)
    for title, turns in (
        ("Before the prompt", task.before),
        ("After the prompt", task.tool_use.turns),
        ("Few-shot context, which training leaves out", task.few_shot),
    ):
        yield title, "\n\n".join(f"{turn.role}: {turn.text_with_calls}" for turn in turns)


def shorten_text(text: str, max_characters: int) -> str:
    if len(text) <= max_characters:
        return text
    return f"{text[:max_characters]}\n… and {len(text) - max_characters:,} more characters"
