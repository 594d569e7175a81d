"""Splits tasks that were mined from a project: by function, and with no held-out answer in a training prompt."""

from __future__ import annotations

import math
import random
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from haloforge.core.records import Task
from haloforge.data.overlap import assign_groups
from haloforge.judge.tasks.files import Row
from haloforge.judge.tasks.prompts import parse_task

TRAINING = 0
HELD_OUT = 1
LEFT_OUT = -1
SURPLUS = -2
MAX_MOVED_TASKS = 1 / 5
"""Training gives up at most this share of its tasks so that more functions are held out."""
MAX_MOVED_FUNCTIONS = 1 / 3
"""The same for its functions."""


def is_mined(row: Row) -> bool:
    """Whether the row is a mined task, including those of earlier releases, whose rows carry their project."""
    has_function = all(row.get(name) for name in ("files", "entry_point", "reference", "source"))
    return row.get("tests_kind") == "project" or (row.get("tests_kind") == "files" and has_function)


def split_mined_rows(
    rows: Sequence[Row], folder: Path, shares: Sequence[float], seed: int, functions: int = 0
) -> list[int]:
    """Return the part of each row. A task whose answer a training prompt shows, mostly a common line, is not held out.

    Args:
        shares: the share of the training part, of the held-out part, and of any further part.
        functions: how many functions the held-out part should come from. A further part gets its proportion of that.
    """
    tasks = [parse_task(row, folder) for row in rows]
    parts = assign_groups([task.family for task in tasks], shares, seed)
    sizes = {part: parts.count(part) for part in range(HELD_OUT, len(shares))}
    if functions and shares[HELD_OUT]:
        wanted = {part: math.ceil(functions * shares[part] / shares[HELD_OUT]) for part in sizes}
        parts = _move_functions(tasks, parts, wanted, seed)
    shown = ShownCode(task.text for task, part in zip(tasks, parts, strict=True) if part == TRAINING)
    parts = [
        LEFT_OUT if part != TRAINING and shown.has(_find_answer(task)) else part
        for task, part in zip(tasks, parts, strict=True)
    ]
    for part, size in sizes.items():
        parts = _trim_part(tasks, parts, part, size, seed)
    return parts


def _move_functions(tasks: Sequence[Task], parts: Sequence[int], wanted: Mapping[int, int], seed: int) -> list[int]:
    """Move functions out of training until each other part has the wanted number, or training can spare no more.

    They are sampled at random, because the smallest functions are the easiest. One that would use up too much of what
    training can spare is passed over.
    """
    part_of = {task.family: part for task, part in zip(tasks, parts, strict=True)}
    counts = Counter(part_of.values())
    sizes = Counter(task.family for task, part in zip(tasks, parts, strict=True) if part == TRAINING)
    missing = sum(max(0, count - counts[part]) for part, count in wanted.items())

    budget = MAX_MOVED_TASKS * sizes.total()
    left = random.Random(seed).sample(sorted(sizes), len(sizes))
    for moves in range(min(missing, int(MAX_MOVED_FUNCTIONS * len(sizes))), 0, -1):
        cheapest = sorted(sizes[family] for family in left)[:moves]
        fair = min(budget - sum(cheapest[:-1]), 2 * budget / moves)  # leaves enough for the later moves
        affordable = min(budget, max(cheapest[0], fair))
        family = next((candidate for candidate in left if sizes[candidate] <= affordable), None)
        if family is None:
            break

        part_of[family] = min(wanted, key=lambda part: counts[part] / max(1, wanted[part]))
        counts[part_of[family]] += 1
        budget -= sizes[family]
        left.remove(family)
    return [part_of[task.family] for task in tasks]


def _trim_part(tasks: Sequence[Task], parts: Sequence[int], trimmed: int, size: int, seed: int) -> list[int]:
    """Cut one part down to `size` tasks, taking them from the functions that have the most."""
    rows = [row for row, part in enumerate(parts) if part == trimmed]
    random.Random(seed).shuffle(rows)
    seen = Counter[str]()
    rank = {}
    for row in rows:
        seen[tasks[row].family] += 1
        rank[row] = seen[tasks[row].family]
    surplus = set(sorted(rows, key=rank.__getitem__)[size:])
    return [SURPLUS if row in surplus else part for row, part in enumerate(parts)]


def _find_answer(task: Task) -> str:
    """Return the task's reference, or only its body if it is a whole function."""
    lines = (task.reference or "").rstrip().split("\n")
    place = task.place
    if place and len(lines) > place.lines[1] - place.lines[0] + 1:
        lines = lines[place.body[0] - place.first : place.body[1] - place.first + 1]
    return "\n".join(lines)


class ShownCode:
    """Looks for a piece of code only in the texts that have its rarest word. White space does not count."""

    def __init__(self, texts: Iterable[str]) -> None:
        self._with_word: dict[str, list[str]] = defaultdict(list)
        for text in map(_flatten, texts):
            for word in {"", *re.findall(r"\w+", text)}:
                self._with_word[word].append(text)

    def has(self, code: str) -> bool:
        code = _flatten(code)
        whole_words = re.findall(r"(?<=\W)\w+(?=\W)", code)  # the first and the last may be parts of longer ones
        fewest = min((self._with_word.get(word, []) for word in ("", *whole_words)), key=len)
        return any(code in text for text in fewest)


def _flatten(text: str) -> str:
    return " ".join(text.split())
