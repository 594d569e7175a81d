"""The interval of a gain, which is derived from the paired test."""

from __future__ import annotations

import random

import pytest

from haloforge.stats.comparison import compare_outcomes
from haloforge.stats.outcomes import Outcome


def compare_counts(tasks: int, won: int, lost: int):
    before = {task: Outcome(float(won <= task < won + lost), task) for task in range(tasks)}
    after = {task: Outcome(float(task < won), task) for task in range(tasks)}
    return compare_outcomes(before, after)


def check_agreement(comparison) -> bool:
    low, high = comparison.interval
    assert low - 1e-9 <= comparison.gain.mean <= high + 1e-9
    assert comparison.gain.is_significant == (low > 0 or high < 0)
    return comparison.gain.is_significant


@pytest.mark.parametrize("tasks", [12, 50])
def test_the_interval_of_won_and_lost_tasks_excludes_zero_exactly_if_they_are_significant(tasks):
    verdicts = {check_agreement(compare_counts(tasks, won, lost)) for won in range(13) for lost in range(13 - won)}
    assert verdicts == {True, False}


@pytest.mark.parametrize("scale", [0.01, 1, 50])
def test_they_agree_for_rewards_in_uneven_groups_too(scale):
    rng = random.Random(0)
    verdicts = set()
    for _ in range(100):
        groups = [min(task, rng.randrange(30)) for task in range(40)]
        shift = rng.uniform(-0.5, 0.5)
        before = [rng.random() for _ in groups]
        after = [abs(score + shift + rng.gauss(0, 0.3)) for score in before]
        sides = ({task: Outcome(scale * side[task], groups[task]) for task in range(40)} for side in (before, after))
        verdicts.add(check_agreement(compare_outcomes(*sides)))
    assert verdicts == {True, False}


def test_without_a_change_the_interval_allows_for_rare_changes_in_either_direction():
    reach = 1.96**2 / 20  # 0 changes lie 1.96 standard errors below a Poisson mean of 1.96²
    assert compare_counts(20, 0, 0).interval == pytest.approx((-reach, reach), abs=1e-4)


def test_with_many_tasks_it_is_the_usual_interval():
    half_width = 1.96 * ((0.15 - 0.05**2) / 10_000) ** 0.5
    assert compare_counts(10_000, 1000, 500).interval == pytest.approx((0.05 - half_width, 0.05 + half_width), abs=5e-4)
