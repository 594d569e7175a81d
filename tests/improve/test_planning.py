"""The sizes of `improve`'s measurements."""

from __future__ import annotations

from dataclasses import replace

import pytest

from haloforge.improve.planning import Plan, Speed, count_learnable_tasks, divide_work, make_plan

SPEED = Speed(task_s=4, ordinary_task_s=2, load_s=40, step_s=10)


def test_with_time_to_spare_only_the_number_of_tasks_limits_the_measurements():
    assert make_plan(SPEED, 4000, 100, 8 * 3600) == Plan(200, 80, 40, 40, 120)
    assert make_plan(SPEED, 100, 100, 8 * 3600) == Plan(25, 12, 40, 40, 50)


@pytest.mark.parametrize("hours", [1, 2, 3])
def test_the_measurements_take_nearly_but_not_more_than_what_mining_left_of_half_the_time(hours):
    plan = make_plan(SPEED, 1000, 500, 3600 * hours - 500)
    assert 0.8 * 1800 * hours < 500 + plan.estimate_seconds(SPEED) <= 1800 * hours


def test_the_wait_for_the_longest_answer_counts_once_and_not_for_every_task():
    assert divide_work(60, [40] * 8) == divide_work(60, []) == (60, 0)
    assert divide_work(60, [10, 30, 60, 100]) == (30, 30)
    assert divide_work(60, [1] * 7 + [400]) == (20, 40)
    waiting = replace(SPEED, tail_s=60)
    assert make_plan(waiting, 1000, 500, 6700).held_out < make_plan(SPEED, 1000, 500, 6700).held_out


def test_a_slow_machine_makes_no_more_tasks_than_it_can_train_on():
    assert 225 < count_learnable_tasks(SPEED, 3600) < 400  # half an hour trains on 225
