"""The one interval, against Wilson's equation, exact binomial sums and a small simulation."""

from __future__ import annotations

import math
import random

import pytest

from benchmarks.bench_statistics import Model, TaskSet, measure_row
from haloforge.stats.comparison import compare_outcomes
from haloforge.stats.interval import estimate_mean
from haloforge.stats.outcomes import Outcome, make_outcomes


def find_interval(scores, group_size=1):
    return estimate_mean([Outcome(score, task // group_size) for task, score in enumerate(scores)]).interval


def test_without_groups_the_ends_solve_wilsons_equation_half_a_task_further_in():
    low, high = find_interval([1] * 12 + [0] * 28)
    for end in (low + 0.5 / 40, high - 0.5 / 40):
        assert abs(0.3 - end) / math.sqrt(end * (1 - end) / 40) == pytest.approx(1.96)


@pytest.mark.parametrize("tasks", [1, 3, 20])
def test_a_rates_interval_stays_within_0_and_1_and_has_a_width(tasks):
    for solved in range(tasks + 1):
        low, high = find_interval([1] * solved + [0] * (tasks - solved))
        assert 0 <= low <= solved / tasks <= high <= 1
        assert high - low > 0.1


@pytest.mark.parametrize("tasks", [20, 100])
def test_every_true_rate_is_covered_also_near_0_and_1(tasks):
    intervals = [find_interval([1] * solved + [0] * (tasks - solved)) for solved in range(tasks + 1)]
    for rate in (step / 1000 for step in range(1, 1000)):
        covering = [solved for solved, (low, high) in enumerate(intervals) if low <= rate <= high]
        coverage = sum(math.comb(tasks, k) * rate**k * (1 - rate) ** (tasks - k) for k in covering)
        assert coverage >= 0.94, rate


def test_groups_that_are_solved_as_a_whole_count_as_one_task_each():
    of_ten_tasks = find_interval([1] * 4 + [0] * 6)
    assert find_interval([1] * 20 + [0] * 30, group_size=5) == pytest.approx(of_ten_tasks)


def test_rewards_beyond_0_and_1_have_an_interval_in_their_own_unit():
    chance = random.Random(0)
    rewards = [chance.gauss(0, 1) for _ in range(50)]
    low, high = find_interval(rewards)
    assert find_interval([50 * reward - 900 for reward in rewards]) == pytest.approx((50 * low - 900, 50 * high - 900))


def test_rewards_that_do_not_show_their_range_have_no_interval():
    assert find_interval([-5] * 20) is None
    assert find_interval([-5, 2, 7]) is None


def test_tasks_without_a_verdict_are_left_out_and_an_id_is_not_taken_for_a_group():
    outcomes = make_outcomes({"a": 1, "b": None, "c": math.nan, "d": 0}, {"d": "a"})
    assert list(outcomes) == ["a", "d"]
    assert outcomes["a"].group != outcomes["d"].group


def test_the_groups_count_whichever_side_knows_them():
    ungrouped = make_outcomes(dict.fromkeys(range(12), 0), {})
    grouped = make_outcomes(dict.fromkeys(range(12), 1), {task: task // 4 for task in range(12)})
    assert compare_outcomes(ungrouped, grouped).groups == compare_outcomes(grouped, ungrouped).groups == 3


@pytest.mark.parametrize("task_set", [TaskSet(20), TaskSet(60, 10, is_uneven=True)])
def test_a_small_simulation_meets_the_aims(task_set):
    row = measure_row(task_set, trials=200, models=[Model("greedy", 0.3)])
    assert row.meets_aims, row
