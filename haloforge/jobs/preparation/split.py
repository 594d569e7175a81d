"""Splits a run's tasks into training, validation and test, keeping related tasks together.

The split is drawn when the run first starts, and stored.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping

from haloforge.config import RaftConfig
from haloforge.core.records import Task
from haloforge.data.grouping import group_tasks
from haloforge.data.overlap import assign_groups
from haloforge.jobs.preparation.leaks import drop_leaks, find_shown_tasks, find_tasks_like_examples
from haloforge.run.folders.run import TEST_SET, VALIDATION_SET
from haloforge.run.folders.statistics import Split, make_split

log = logging.getLogger("haloforge")

VALIDATION_SHARE = 0.2
TEST_SHARE = 0.1
MAX_HELD_OUT = 400
"""This many tasks detect a difference of four points. More would only take time from training."""
MIN_VALIDATION = 10
"""Fewer validation tasks would pick a checkpoint at random, so they are trained on instead."""

TaskSets = Mapping[str, Mapping[str, Task]]


def draw_split(config: RaftConfig, tasks: Mapping[str, Task], named_sets: TaskSets) -> Split:
    """Draw the validation and test tasks, unless the user has named such sets."""
    split = make_split()
    groups = _number_groups({"": tasks, **named_sets})
    group_of = groups.pop("")
    split["groups"] = groups

    validation_size = _choose_size(config.evaluation.validation_share, VALIDATION_SHARE, len(tasks))
    if config.evaluation.validation_share is None and validation_size < MIN_VALIDATION:
        validation_size = 0
    if VALIDATION_SET in named_sets:
        split["validation_set"] = VALIDATION_SET
        validation_size = 0
    has_test_set = bool(named_sets.keys() - {VALIDATION_SET})
    test_size = 0 if has_test_set else _choose_size(config.evaluation.holdout, TEST_SHARE, len(tasks))

    # A task that the few-shot context shows would be an unfair test, so its group stays in training.
    all_tasks = list(tasks.values())
    shown_tasks = [*find_shown_tasks(all_tasks, all_tasks), *find_tasks_like_examples(all_tasks)]
    few_shot_groups = {group_of[task.id] for task in shown_tasks}
    ids = [id_ for id_ in sorted(tasks) if group_of[id_] not in few_shot_groups]
    if not ids:
        return split

    # A group is named after its first id, so that the order of the file does not matter.
    names: dict[int, str] = {}
    families = [names.setdefault(group_of[id_], id_) for id_ in ids]
    # Part 0 is training, 1 is test and 2 is validation.
    shares = [1, (test_size + 0.5) / len(ids), (validation_size + 0.5) / len(ids)]
    part_of = dict(zip(ids, assign_groups(families, shares, config.seed), strict=True))
    split["test"] = [id_ for id_ in ids if part_of[id_] == 1]
    split["validation"] = [id_ for id_ in ids if part_of[id_] == 2]

    for name, drawn_ids in ((TEST_SET, split["test"]), (VALIDATION_SET, split["validation"])):
        if drawn_ids:
            split["groups"][name] = {id_: group_of[id_] for id_ in drawn_ids}
    return split


def add_test_set(split: Split, tasks: Mapping[str, Task], named_sets: TaskSets) -> dict[str, dict[str, Task]]:
    """Return the named sets, and the split's own test set if it has one."""
    sets = {name: dict(members) for name, members in named_sets.items()}
    test = {id_: tasks[id_] for id_ in split["test"] if id_ in tasks}
    if test and not sets.keys() - {VALIDATION_SET}:
        sets[TEST_SET] = test
    return sets


def find_unused(split: Split, tasks: Mapping[str, Task]) -> list[str]:
    """Return the ids of the training tasks that are near-duplicates of the split's validation tasks."""
    validation = {id_: tasks[id_] for id_ in split["validation"] if id_ in tasks}
    training = {id_: task for id_, task in tasks.items() if id_ not in validation}
    if not (validation and training):
        return []
    return sorted(training.keys() - drop_leaks(training, {VALIDATION_SET: validation}).keys())


def separate_validation(
    split: Split, tasks: Mapping[str, Task], held_out: TaskSets
) -> tuple[dict[str, Task], dict[str, Task]]:
    """Return the tasks to train on, and those to validate with."""
    if split["validation_set"]:
        return dict(tasks), dict(held_out.get(split["validation_set"], {}))

    not_trained = {*split["validation"], *split["unused"]}
    training = {id_: task for id_, task in tasks.items() if id_ not in not_trained}
    return training, {id_: tasks[id_] for id_ in split["validation"] if id_ in tasks}


def add_missing_groups(split: Split, validation: Mapping[str, Task], held_out: TaskSets) -> None:
    """Group the held-out tasks of a run that an earlier release began."""
    if not split["groups"]:
        split["groups"] = _number_groups({VALIDATION_SET: validation, **held_out})


def _choose_size(share: float | None, default_share: float, tasks: int) -> int:
    return min(MAX_HELD_OUT, int(default_share * tasks)) if share is None else int(share * tasks)


def _number_groups(sets: TaskSets) -> dict[str, dict[str, int]]:
    """Group the tasks of all sets together, because templates and labels can be recognised only across all tasks."""
    numbers = iter(group_tasks([task for members in sets.values() for task in members.values()]))
    return {name: {id_: next(numbers) for id_ in members} for name, members in sets.items()}
