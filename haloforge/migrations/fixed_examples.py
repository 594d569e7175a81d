"""How `--few-shot` chose examples up to release 0.6: two short ones for all tasks of a category.

A benchmark that began with them goes on with them, or all of its stored answers would be outdated.
"""

from __future__ import annotations

import random
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from haloforge.core.records import Task, Turn

NEAREST_EXAMPLES = "nearest examples"
"""Among the hidden fields of such a benchmark."""
_EXAMPLES = 2


def add_fixed_examples(
    tasks: Mapping[str, Task], solved: Sequence[Task], write_turns: Callable[[Task], list[Turn]]
) -> dict[str, Task]:
    by_category: dict[str, list[Task]] = defaultdict(list)
    for example in solved:
        by_category[_get_category(example)].append(example)

    turns = {}
    for category in {*map(_get_category, tasks.values())}:
        examples = _choose_examples(by_category.get(category) or solved)
        turns[category] = tuple(turn for example in examples for turn in write_turns(example))
    return {id_: replace(task, few_shot=turns[_get_category(task)]).with_few_shot for id_, task in tasks.items()}


def _get_category(task: Task) -> str:
    return str(task.metadata.get("category"))


def _choose_examples(solved: Sequence[Task]) -> list[Task]:
    by_length = sorted(solved, key=lambda task: len(task.text) + len(task.reference or ""))
    shorter_half = by_length[: max(_EXAMPLES, len(solved) // 2)]
    return random.Random(0).sample(shorter_half, min(_EXAMPLES, len(shorter_half)))
