"""Reads the 95% intervals of a run's figures from its statistics.

Earlier releases stored only a symmetric half width, which ignored the groups and could reach beyond 0 and 1. Their
rates get an interval from the sizes of the groups instead.
"""

from __future__ import annotations

from collections import Counter
from typing import Literal

from haloforge.run.folders.run import VALIDATION_SET
from haloforge.run.folders.statistics import (
    CheckpointEntry,
    Evaluation,
    Statistics,
    get_split,
    has_reward_function,
)
from haloforge.stats.interval import Interval, bound_rate

Metric = Literal["greedy", "pass_at_1"]


def find_test_interval(statistics: Statistics, set_name: str, figures: Evaluation, metric: Metric) -> Interval | None:
    """Return the interval of a metric in the figures of a held-out set, or None if it has none."""
    if metric not in figures:
        return None
    if "intervals" in figures:
        return figures["intervals"].get(metric)

    mean = figures[metric]
    if has_reward_function(statistics):
        half_width = figures.get("greedy_ci") if metric == "greedy" else figures.get("pass_at_1_ci")
        return None if half_width is None else (mean - half_width, mean + half_width)
    return _bound_stored_rate(statistics, set_name, mean, figures.get("prompts", 0))


def find_validation_interval(statistics: Statistics, entry: CheckpointEntry) -> Interval | None:
    """Return the interval of a checkpoint's validation score, or None if it has none."""
    if "intervals" in entry:
        return entry["intervals"].get("validation")
    if has_reward_function(statistics):
        return None

    split = get_split(statistics)
    set_name = split["validation_set"] or VALIDATION_SET
    tasks = len(split["validation"] or split["groups"].get(set_name, ()))
    return _bound_stored_rate(statistics, set_name, entry["validation"], tasks)


def _bound_stored_rate(statistics: Statistics, set_name: str, rate: float, tasks: int) -> Interval | None:
    if not tasks:
        return None

    groups = get_split(statistics)["groups"].get(set_name, {})
    if len(groups) != tasks:  # no groups were stored, or a deadline left some tasks unanswered
        return bound_rate(rate, [1] * tasks)
    return bound_rate(rate, Counter(groups.values()).values())
