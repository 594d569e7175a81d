"""Matches the tasks that a resumed run has imported again with those that it began with, known by their excerpts.

A run can go on if its tasks were edited, or if haloforge words their prompts differently. It cannot go on with added or
removed tasks, because its split and its cycles are made of their ids.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import replace

from haloforge.core.records import Task
from haloforge.judge.api.sql import SCHEMA_HEAD
from haloforge.judge.api.tasks import get_family
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.task_excerpts import EXCERPTS_FILE

_GENERATED_ID = re.compile(r"[0-9a-f]{16}")


class InitialTasks:
    def __init__(self, run: RunFolder) -> None:
        self._training: dict[str, str] = {}
        """Id → prompt."""
        self._held_out: dict[str, str] = {}
        for row in run.find_rows(EXCERPTS_FILE).read():
            prompts = self._held_out if row["held_out"] else self._training
            prompts[row["id"]] = row["prompt"]
        self._split = run.statistics["run"]["split"]

    @property
    def ids(self) -> set[str]:
        return self._training.keys() | self._held_out.keys()

    @property
    def own_ids(self) -> set[str]:
        """The ids from `prompts` that are in no held-out set. A named set's file may use the same ids."""
        return {*self._training, *self._split["validation"], *self._split["unused"]} if self._training else set()

    def restore_ids(self, tasks: dict[str, Task], is_held_out: bool = False) -> dict[str, Task]:
        """Give tasks the ids that they had. A row without one gets a digest of its content, which any edit changes."""
        stored = self._held_out if is_held_out else self._training | self._held_out
        lost_ids = _index_by_question((id_, prompt) for id_, prompt in stored.items() if id_ not in tasks)
        new_ids = _index_by_question((id_, task.text) for id_, task in tasks.items() if id_ not in stored)

        former_ids = {}
        for question in lost_ids.keys() & new_ids.keys():
            if len(lost_ids[question]) == len(new_ids[question]) == 1:
                former_ids[new_ids[question][0]] = lost_ids[question][0]
        renamed = (replace(task, id=former_ids[id_]) if id_ in former_ids else task for id_, task in tasks.items())
        return {task.id: task for task in renamed}

    def are_versions_of(self, training: Mapping[str, Task], held_out: Mapping[str, Task]) -> bool:
        """Whether these are the stored tasks in their stored roles, of which a few may ask something else."""
        if training.keys() != self._training.keys() or held_out.keys() != self._held_out.keys():
            return False

        reworded_training = _list_reworded(self._training, training)
        reworded_held_out = _list_reworded(self._held_out, held_out)
        trained_questions = set(map(_find_question, self._training.values()))
        if trained_questions.intersection(reworded_held_out):
            return False
        # Two unrelated files can have the same ids, such as their rows' numbers.
        return len(reworded_training) + len(reworded_held_out) <= (len(training) + len(held_out)) / 2

    def has_prompt_of(self, task: Task) -> bool:
        return task.text in (self._training.get(task.id), self._held_out.get(task.id))

    def have_prompts_of(self, tasks: Iterable[Task]) -> bool:
        """Whether each stored task is still worded as it was."""
        current = {(task.id, task.text) for task in tasks}
        return current.issuperset([*self._training.items(), *self._held_out.items()])


def _list_reworded(prompts: Mapping[str, str], tasks: Mapping[str, Task]) -> list[str]:
    """Return the questions that differ from the stored ones. A mined task's id says what it asks for."""
    questions = {id_: _find_question(task.text) for id_, task in tasks.items() if not get_family(task)}
    return [question for id_, question in questions.items() if question != _find_question(prompts[id_])]


def _index_by_question(prompts: Iterable[tuple[str, str]]) -> dict[str, list[str]]:
    """Return the generated ids of each question."""
    ids = defaultdict(list)
    for id_, prompt in prompts:
        if _GENERATED_ID.fullmatch(id_):
            ids[_find_question(prompt)].append(id_)
    return ids


def _find_question(prompt: str) -> str:
    """Return a prompt without what haloforge shows of a database. Its first table stays, to tell it from others."""
    if not prompt.startswith(SCHEMA_HEAD):
        return prompt
    schema, _, question = prompt.partition("\n\n")
    return f"{schema.partition('(')[0]}\n{question}"
