"""The built-in general tasks, with which training counters and measures forgetting (run/loop/forgetting.py).

general_tasks.jsonl has 400 model-written Python functions in 40 families. Every reference passes its tests, and
`haloforge data decontaminate` finds none of the tasks in HumanEval or MBPP. A family is either replayed or checked as
a whole, so the check does not measure what was trained on.

A stored run takes the first tasks of each list, so their order must not change.
"""

from __future__ import annotations

from functools import cache
from pathlib import Path

from haloforge.core.records import Task
from haloforge.judge.api.importers import read_prompts

TASKS_FILE = Path(__file__).with_name("general_tasks.jsonl")
"""Its rows take turns among the families, so that any beginning is varied."""
CHECKED_FAMILIES = (
    "divisibility-and-sequences",
    "list-filtering",
    "running-totals-and-windows",
    "pairs-and-tuples",
    "words-sentences",
    "substrings-prefixes",
    "dictionaries",
    "clock-times",
)


def list_replay_tasks() -> list[Task]:
    return [task for task in _read_tasks() if task.metadata["category"] not in CHECKED_FAMILIES]


def list_check_tasks() -> list[Task]:
    return [task for task in _read_tasks() if task.metadata["category"] in CHECKED_FAMILIES]


@cache
def _read_tasks() -> list[Task]:
    return read_prompts(TASKS_FILE)
