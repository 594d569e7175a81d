"""Finds the tasks that a model was trained on, so that a benchmark can report them separately."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import accumulate
from pathlib import Path

from haloforge.core.files import RowFile
from haloforge.core.records import Task
from haloforge.data.history import TaskHistory
from haloforge.data.likeness import normalise_text
from haloforge.data.lineage import find_own_roles
from haloforge.evaluation.rows import parse_sample_row
from haloforge.jobs.preparation.ancestors import read_history
from haloforge.judge.api.tasks import get_kind, get_subject, name_function, remove_language_hint
from haloforge.migrations.history import is_start_recorded
from haloforge.model.checkpoint import StartPoint
from haloforge.run.folders.run import RunFolder


def find_trained_tasks(start: StartPoint, tasks: Mapping[str, Task]) -> list[str]:
    """Return the ids of the tasks that the model or one of its ancestors was trained on.

    Raises BadInput if a task history is damaged.
    """
    sampled: set[str] = set()
    history = TaskHistory()
    for model in start.folders:
        run = model.resolve().parent  # a model's folder is inside its run's folder
        prompts = set(_read_sampled_prompts(run))
        sampled |= prompts

        # A history lists whole training sets, of which a short run draws only a part. Samples are more exact.
        if not (prompts and _began_from_base_model(run)):
            history.update(read_history(StartPoint(str(model))))

    roles = find_own_roles(history, list(tasks.values()))
    return [
        id_
        for (id_, task), role in zip(tasks.items(), roles, strict=True)
        if role == "training" or _was_sampled(task, sampled)
    ]


def _read_sampled_prompts(run: Path) -> Iterator[str]:
    for file in run.glob("cycle_*[0-9]_samples.jsonl"):
        for row in RowFile(file).read():
            seen = parse_sample_row(row).seen if "seen" in row else None
            task = Task(id="", text=row["prompt"], images=seen.images if seen else ())
            subject = remove_language_hint(get_subject(task))
            yield normalise_text(subject)
            if "\n" in subject:
                yield _name_query(subject)


def _began_from_base_model(run: Path) -> bool:
    return is_start_recorded(run) and "start" not in RunFolder.read(run).statistics["run"]


def _was_sampled(task: Task, sampled: set[str]) -> bool:
    """Whether the task's question was asked, in any form of prompt: with or without its context, language or values."""
    if get_kind(task).find_question(task) != task.text:  # a schema precedes it
        return _name_query(remove_language_hint(task.text)) in sampled

    # A context and the language follow the question, as paragraphs of their own.
    paragraphs = map(normalise_text, get_subject(name_function(task)).split("\n\n"))
    beginnings = accumulate(filter(None, paragraphs), "{} {}".format)
    return normalise_text(get_subject(task)) in sampled or not sampled.isdisjoint(beginnings)


def _name_query(prompt: str) -> str:
    """Identify a question about a database by the first table and the question, between which its values lie."""
    _, _, tables = prompt.partition("\n")
    first_table, _, _ = tables.partition("\n")
    _, _, question = prompt.rpartition("\n\n")
    return f"{normalise_text(first_table)}\n{normalise_text(question)}"
