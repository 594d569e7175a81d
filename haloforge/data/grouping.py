"""Finds the tasks that give each other away, so that a split can keep them together and a test counts them once."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence

from haloforge.core.records import Task
from haloforge.data.likeness import join_pairs, normalise_text
from haloforge.data.overlap import group_problems
from haloforge.judge.tasks.prompts import add_solution

MAX_WORDINGS = 16
"""What more different questions of one language share is a label or a template, and not one problem."""


def group_tasks(tasks: Sequence[Task]) -> list[int]:
    """Return a group number for each task.

    A group is equal or nearly equal questions, the questions with one reference, the tasks of one mined function, or
    one problem in several languages.
    """
    questions = [_write_question(task) for task in tasks]
    plain_questions = [normalise_text(question) for question in questions]
    functions = {index: task.family for index, task in enumerate(tasks) if task.place}

    # The tasks of a project share much of their text and many short answers, so only their function tells.
    others = [index for index in range(len(tasks)) if index not in functions]
    equal = _collect((plain_questions[index], index) for index in others)
    similar = _collect(zip(group_problems([questions[index] for index in others]), others, strict=True))
    same_reference = _collect((_flatten_reference(tasks[index]), index) for index in others)
    same_name = _collect((_flatten_entry_point(tasks[index]), index) for index in others)
    same_number = _collect((_find_problem_number(tasks[index]), index) for index in others)

    def count_languages(members: Sequence[int]) -> int:
        return len({tasks[index].language for index in members})

    translations = [members for members in same_name if count_languages(members) > 1]
    translations += [members for members in same_number if count_languages(members) == len(members)]

    def is_one_problem(members: Sequence[int]) -> bool:
        wordings = defaultdict(set)
        for index in members:
            wordings[tasks[index].language].add(plain_questions[index])
        return max(map(len, wordings.values())) <= MAX_WORDINGS

    mined = _collect((family, index) for index, family in functions.items())
    groups = [*mined, *equal, *filter(is_one_problem, [*similar, *same_reference, *translations])]
    return join_pairs(len(tasks), _pair_up(groups))


def _write_question(task: Task) -> str:
    earlier = [turn.text for turn in task.before if turn.role != "system"]
    return "\n".join([*earlier, task.subject])


def _flatten_reference(task: Task) -> str | None:
    return " ".join((add_solution(task).reference or "").split()) or None


def _flatten_entry_point(task: Task) -> str | None:
    """One function is `max_sum` in Python, `maxSum` in Java and `MaxSum` in Go."""
    return (task.entry_point or "").replace("_", "").lower() or None


def _find_problem_number(task: Task) -> str | None:
    """Translated sets keep the number in the id: `CPP/4` is `Go/4`, and `MBJP/4` is `MBJSP/4`."""
    return "/".join(re.findall(r"\d+", task.id)) or None


def _collect(keyed: Iterable[tuple[Hashable, int]]) -> list[list[int]]:
    """Return the indexes that share each key. None is no key."""
    members = defaultdict(list)
    for key, index in keyed:
        if key is not None:
            members[key].append(index)
    return list(members.values())


def _pair_up(groups: Iterable[Sequence[int]]) -> Iterator[tuple[int, int]]:
    for first, *rest in groups:
        for index in rest:
            yield first, index
