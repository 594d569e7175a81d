"""The run's decisions, on scores in memory and in a few of the simulated nights of benchmarks/bench_night.py."""

from __future__ import annotations

from statistics import fmean

import numpy as np
import pytest

from benchmarks.night import learners
from benchmarks.night.in_memory import simulate
from benchmarks.night.learners import HOUR
from benchmarks.night.real_loop import play_night
from haloforge.run.folders.statistics import Checkpoint
from haloforge.run.loop.decisions import NEIGHBOURS, Candidate, Lineage, choose_interval, is_validation_due


def grow(start, *solved, closing=()):
    """A lineage whose n-th checkpoint solves the first `solved[n - 1]` of 100 tasks."""

    def make(number, count):
        return Candidate(Checkpoint(number), number, (np.arange(100) < count).astype(float), number in closing)

    lineage = Lineage(make(0, start), np.arange(100))
    for number, count in enumerate(solved, 1):
        lineage.add(make(number, count))
    return lineage


def test_the_first_intervals_are_shorter_and_a_ninth_of_the_later_answers_validate():
    interval = choose_interval(400, batch=64)
    validated_at = []
    for samples in range(100, 10_001, 100):
        if is_validation_due(interval, validated_at, samples):
            validated_at.append(samples)
    assert validated_at == [800, 1600, 3200, 6400, 9600]


@pytest.mark.parametrize(
    ("solved", "selected"),
    [
        ((50, 60, 70, 80), 3),
        ((50, 60, 80, 20), 2),
        ((50, 45, 40, 45), 0),
        ((50, 50, 50, 50), 3),
        ((50, 60, 60, 65, 60, 60, 63, 64, 64, 64), 9),
    ],
    ids=["rising", "a peak beside a fall", "harm", "a tie", "a lucky one among weaker neighbours"],
)
def test_the_best_average_is_selected_if_it_promises_a_gain(solved, selected):
    assert grow(*solved).select().checkpoint.cycle == selected


def test_going_back_abandons_what_came_after_the_best():
    lineage = grow(50, 60, 80, 40)
    assert lineage.find_regression(look=3).mean == pytest.approx(-0.4)
    assert lineage.roll_back().checkpoint.cycle == 2
    assert [candidate.samples for candidate in lineage.trained] == [1, 2]
    assert grow(50, 60, 80, 77).find_regression(look=3) is None


def test_a_closing_checkpoint_can_be_delivered_but_does_not_steer():
    lineage = grow(50, 60, 90, 60, closing={2})
    assert lineage.select().checkpoint.cycle == 2
    assert lineage.find_regression(look=2) is None
    assert lineage.roll_back().checkpoint.cycle == 3


def test_a_delivered_checkpoint_stays_selected_until_a_better_one_comes_and_is_never_gone_back_to():
    lineage = grow(50, 60, 80, closing={2})
    lineage.delivered = lineage.select()
    assert lineage.roll_back().checkpoint.cycle == 1

    for number, solved, selected in ((3, 65, 2), (4, 95, 4)):
        lineage.add(Candidate(Checkpoint(number), number, (np.arange(100) < solved).astype(float)))
        assert lineage.select().checkpoint.cycle == selected


def test_few_checkpoints_keep_their_weights_however_many_there_are():
    lineage = grow(50, 60, 90, *[70] * 40)
    assert [candidate.samples for candidate in lineage.trained if candidate.has_weights] == [2, 41, 42]
    assert NEIGHBOURS == 2


@pytest.mark.few(1)
@pytest.mark.parametrize("size", [200, 2000])
def test_simulated_nights_keep_gains_and_refuse_losses(size):
    nights = range(20)
    assert fmean(night.is_trained for night in simulate(learners.jump(-0.1), size, nights)) <= 0.1
    assert fmean(night.is_trained for night in simulate(learners.jump(0.05), size, nights)) >= 0.8
    assert fmean(night.gain for night in simulate(learners.PASSING_PEAK, size, nights)) >= 0.06
    assert fmean(night.is_called_better for night in simulate(learners.MEMORISING, size, nights)) <= 0.05


@pytest.mark.long
@pytest.mark.parametrize("learner", ["HARMFUL_REFERENCES", "COLLAPSING"])
def test_a_night_of_the_real_loop_leaves_harm_behind_within_an_hour(tmp_path, learner):
    night = play_night(getattr(learners, learner), 2000, tmp_path, seconds=5 * HOUR)
    assert 0 < night.references_s + night.broken_s < HOUR
    assert 4.5 * HOUR < night.seconds <= 5 * HOUR
    assert night.gain > 0.05
