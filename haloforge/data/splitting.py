"""Splits the rows of a file by the groups that a run uses.

Tasks that were mined from a project also have no held-out answer in a training prompt.
"""

from __future__ import annotations

import math
import random
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from haloforge.core.progress import log_progress
from haloforge.core.records import Task
from haloforge.data.grouping import group_tasks, write_question
from haloforge.data.overlap import assign_groups
from haloforge.data.solutions import report_twins
from haloforge.judge.api.importers import parse_for_grouping, parse_task
from haloforge.judge.api.tasks import Row, get_family, get_kind

TRAINING = 0
HELD_OUT = 1
LEFT_OUT = -1
SURPLUS = -2
MAX_MOVED_TASKS = 1 / 5
"""At most this share of the training tasks is moved, in order to hold out more functions."""
MAX_MOVED_FUNCTIONS = 1 / 3
"""At most this share of the training functions is moved."""


def split_rows(rows: Sequence[Row], folder: Path, shares: Sequence[float], seed: int) -> list[int]:
    """Return the part of each row, for tasks and SFT rows. `shares` begins with that of the training part."""
    tasks = [parse_for_grouping(row, folder) for row in log_progress(rows, "imported")]

    # A run removes near-duplicates of held-out tasks from training. Here no row is lost, so they stay together.
    groups = group_tasks(tasks, keeps_templates_together=True)

    # A group is named after its first question, so that rows of other groups do not change its place in the draw.
    names: dict[int, str] = {}
    families = [names.setdefault(group, write_question(task)) for group, task in zip(groups, tasks, strict=True)]
    parts = assign_groups(families, shares, seed)

    training = [task for task, part in zip(tasks, parts, strict=True) if part == TRAINING]
    held_out = [task for task, part in zip(tasks, parts, strict=True) if part != TRAINING]
    report_twins(training, {"all": held_out})
    return parts


def split_mined_rows(
    rows: Sequence[Row], folder: Path, shares: Sequence[float], seed: int, functions: int = 0
) -> list[int]:
    return split_mined_tasks([parse_task(row, folder) for row in rows], shares, seed, functions)


def split_mined_tasks(tasks: Sequence[Task], shares: Sequence[float], seed: int, functions: int = 0) -> list[int]:
    """Return the part of each task.

    A held-out task is marked LEFT_OUT if a training prompt shows its answer, which is usually a common line.

    Args:
        shares: the share of the training part, of the held-out part, and of any further part.
        functions: how many functions the held-out part should come from. Further parts get proportionally many.
    """
    parts = assign_groups([_get_group(task) for task in tasks], shares, seed)
    sizes = {part: parts.count(part) for part in range(HELD_OUT, len(shares))}
    if functions and shares[HELD_OUT]:
        target_counts = {part: math.ceil(functions * shares[part] / shares[HELD_OUT]) for part in sizes}
        parts = _move_functions(tasks, parts, target_counts, seed)

    shown = ShownCode(task.text for task, part in zip(tasks, parts, strict=True) if part == TRAINING)
    for index, task in enumerate(tasks):
        if parts[index] != TRAINING and shown.has(_find_answer(task)):
            parts[index] = LEFT_OUT

    for part, size in sizes.items():
        parts = _trim_part(tasks, parts, part, size, seed)
    return parts


def _move_functions(
    tasks: Sequence[Task], parts: Sequence[int], target_counts: Mapping[int, int], seed: int
) -> list[int]:
    """Move functions out of training until each other part has its target count, or training can spare no more.

    They are sampled at random, because choosing the smallest functions would choose the easiest. A function with too
    many tasks for the remaining budget is skipped.
    """
    part_of = {_get_group(task): part for task, part in zip(tasks, parts, strict=True)}
    function_counts = Counter(part_of.values())
    task_counts = Counter(_get_group(task) for task, part in zip(tasks, parts, strict=True) if part == TRAINING)
    missing = sum(max(0, count - function_counts[part]) for part, count in target_counts.items())

    budget = MAX_MOVED_TASKS * task_counts.total()
    candidates = random.Random(seed).sample(sorted(task_counts), len(task_counts))
    moves = min(missing, int(MAX_MOVED_FUNCTIONS * len(task_counts)))
    for moves_left in range(moves, 0, -1):
        cheapest = sorted(task_counts[family] for family in candidates)[:moves_left]
        fair_size = min(budget - sum(cheapest[:-1]), 2 * budget / moves_left)  # leaves enough for the later moves
        max_size = min(budget, max(cheapest[0], fair_size))
        family = next((candidate for candidate in candidates if task_counts[candidate] <= max_size), None)
        if family is None:
            break

        emptiest_part = min(target_counts, key=lambda part: function_counts[part] / max(1, target_counts[part]))
        part_of[family] = emptiest_part
        function_counts[emptiest_part] += 1
        budget -= task_counts[family]
        candidates.remove(family)
    return [part_of[_get_group(task)] for task in tasks]


def _trim_part(tasks: Sequence[Task], parts: Sequence[int], trimmed: int, size: int, seed: int) -> list[int]:
    """Cut one part down to `size` tasks, taking them from the functions that have the most."""
    indices = [index for index, part in enumerate(parts) if part == trimmed]
    random.Random(seed).shuffle(indices)
    seen = Counter[str]()
    rank = {}
    for index in indices:
        seen[_get_group(tasks[index])] += 1
        rank[index] = seen[_get_group(tasks[index])]

    surplus = set(sorted(indices, key=rank.__getitem__)[size:])
    return [SURPLUS if index in surplus else part for index, part in enumerate(parts)]


def _get_group(task: Task) -> str:
    return get_family(task) or task.id


def _find_answer(task: Task) -> str:
    """Return the task's reference, or only its body if it is a whole function."""
    return get_kind(task).split_reference(task)[1]


class ShownCode:
    """Finds code in a set of texts, ignoring white space. Only texts with the code's rarest word are searched."""

    def __init__(self, texts: Iterable[str]) -> None:
        self._with_word: dict[str, list[str]] = defaultdict(list)
        for text in map(_flatten, texts):
            for word in {"", *re.findall(r"\w+", text)}:
                self._with_word[word].append(text)

    def has(self, code: str) -> bool:
        code = _flatten(code)
        whole_words = re.findall(r"(?<=\W)\w+(?=\W)", code)  # the first and the last may be parts of longer ones
        candidates = min((self._with_word.get(word, []) for word in ("", *whole_words)), key=len)
        return any(code in text for text in candidates)


def _flatten(text: str) -> str:
    return " ".join(text.split())
