"""A model's score on each task, with the task's group: the input of every interval and every comparison."""

from __future__ import annotations

import math
from collections.abc import Hashable, Mapping
from typing import NamedTuple


class Outcome(NamedTuple):
    score: float
    """1 if the task is solved and 0 if not, the share of its samples that solve it, or a reward."""
    group: Hashable
    """Related tasks, such as the wordings of one problem, share a group. They tend to be solved and failed together."""


def make_outcomes[TaskKey: Hashable](
    scores: Mapping[TaskKey, float | None], groups: Mapping[TaskKey, Hashable]
) -> dict[TaskKey, Outcome]:
    """Give each score its task's group. A task that `groups` lacks is a group of its own.

    Tasks whose score is None or NaN have no verdict, and are left out.
    """
    outcomes = {}
    for task, score in scores.items():
        if score is not None and not math.isnan(score):
            outcomes[task] = Outcome(float(score), groups.get(task, ("alone", task)))
    return outcomes


def count_groups[TaskKey: Hashable](outcomes: Mapping[TaskKey, Outcome]) -> int:
    return len({outcome.group for outcome in outcomes.values()})
