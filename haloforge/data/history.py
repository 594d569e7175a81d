"""A model's task history: which tasks it was trained, validated and tested on, in all the runs that led to it.

A run that starts from the model splits its own tasks accordingly (lineage.py). The history lies in the model's folder,
so it outlives the folders of those runs. Models get shared, so it holds digests of the tasks and none of their text.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Literal

from haloforge import migrations
from haloforge.core.errors import BadInput
from haloforge.core.files import stop_on_write_error, write_text
from haloforge.core.records import Task
from haloforge.data.grouping import flatten_reference, join_turns, write_question
from haloforge.data.likeness import make_sketch, normalise_text
from haloforge.data.overlap import remove_boilerplate
from haloforge.judge.api.tasks import SftRow, get_kind, name_function

HISTORY_FILE = "task_history.json"

Role = Literal["test", "validation", "training"]
ROLES: tuple[Role, ...] = ("test", "validation", "training")
"""Ordered by how much a model learns from a task in that role. A task never returns to an earlier one."""


@dataclass(frozen=True, slots=True)
class Trace:
    """The digests by which a task is recognised later, wherever it stands in its file."""

    question: str
    aliases: Sequence[str] = ()
    """The prompt as the model gets it, which is all that an SFT row has, and the function of a mined task."""
    checks: Sequence[str] = ()
    """The tests and the reference, which usually survive a rewording of the question."""
    id: str = ""
    sketch: str = ""
    """Nearly equal questions have nearly equal sketches."""


@dataclass
class TaskHistory:
    entries: dict[str, tuple[Role, Trace]] = field(default_factory=dict)
    """Each task's role and trace, by the digest of its question."""

    def __bool__(self) -> bool:
        return bool(self.entries)

    def add(self, role: Role, trace: Trace) -> None:
        """Record a task. One that is known already gets its newest trace, and the higher of its two roles."""
        if trace.question in self.entries:
            known_role, known = self.entries[trace.question]
            role = choose_highest([role, known_role])
            trace = replace(trace, aliases=sorted({*trace.aliases, *known.aliases}))
        self.entries[trace.question] = (role, trace)

    def add_tasks(self, tasks_by_role: Mapping[Role, Sequence[Task]]) -> None:
        traces = iter(trace_tasks([task for tasks in tasks_by_role.values() for task in tasks]))
        for role, tasks in tasks_by_role.items():
            for _ in tasks:
                self.add(role, next(traces))

    def update(self, other: TaskHistory) -> None:
        for role, trace in other.entries.values():
            self.add(role, trace)

    def write(self, folder: Path) -> None:
        """Write the history into an output folder or a model's folder. Raises RunStopped if that fails."""
        rows = [{"role": role, **asdict(trace)} for role, trace in self.entries.values()]
        record = migrations.HISTORY.stamp({"tasks": rows})
        with stop_on_write_error(folder / HISTORY_FILE):
            write_text(folder / HISTORY_FILE, json.dumps(record, separators=(",", ":")) + "\n")

    @classmethod
    def read(cls, folder: Path) -> TaskHistory:
        """Read a folder's history, which is empty if it has none. Raises BadInput if it is damaged."""
        history = cls()
        file = folder / HISTORY_FILE
        if not file.exists():
            return history

        try:
            record, _ = migrations.HISTORY.read(file)
            for row in record["tasks"]:
                role = ROLES[ROLES.index(row.pop("role"))]
                history.add(role, Trace(**row))
        except (OSError, ValueError, KeyError, TypeError, AttributeError) as e:
            raise BadInput(
                f"{file} is damaged, so the tasks that the model was trained on are unknown; copy it again, or delete "
                "it and hold out tasks that the model has never seen"
            ) from e
        return history


def copy_history(source: Path, target: Path) -> None:
    """Give a model's folder the history of its output folder, or of the model that it was made from."""
    if (source / HISTORY_FILE).exists():
        write_text(target / HISTORY_FILE, (source / HISTORY_FILE).read_text(encoding="utf-8"))


def choose_highest(roles: Iterable[Role]) -> Role:
    return max(roles, key=ROLES.index)


def convert_row(row: SftRow) -> Task:
    """Return an SFT row as the task that it answers."""
    if row.prompt is None:
        return Task("", row.completion)
    return Task("", row.prompt, before=row.before, reference=row.completion)


def trace_tasks(tasks: Sequence[Task]) -> list[Trace]:
    """Return the traces of all tasks of a job. They are made together, because only many tasks show boilerplate."""
    own_texts = remove_boilerplate([write_question(task) for task in tasks])
    return [_trace_task(task, own_text) for task, own_text in zip(tasks, own_texts, strict=True)]


def _trace_task(task: Task, own_text: str) -> Trace:
    question = write_question(task)
    aliases = []
    prompt = join_turns(task.before, name_function(task).text)
    if prompt != question and not task.images:  # many pictures share one prompt
        aliases.append(_digest(normalise_text(prompt)))
    location = get_kind(task).locate(task)
    if location:
        aliases.append(_digest("\0".join(location)))

    cases = "".join(f"{case.stdin}\0{case.expected_stdout}\0" for case in task.cases)
    checks = [_digest(text) for text in (cases, task.tests, flatten_reference(task)) if text]

    # Mined tasks share much of their text and many short answers, so only their function relates them.
    return Trace(
        question=_digest(normalise_text(question)),
        aliases=aliases,
        checks=() if location else checks,
        id=_digest(task.id) if task.id else "",
        sketch="" if location else make_sketch(own_text),
    )


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="surrogatepass")).hexdigest()[:16]
