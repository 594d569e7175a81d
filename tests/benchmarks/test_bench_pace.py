"""How the benchmark of time to accuracy reads its curves."""

import pytest

from benchmarks.bench_pace import Point, describe_ratio, find_arrival
from benchmarks.pace.timeline import Checkpoint


def make_curve(*rates):
    """A checkpoint every ten minutes."""
    return [Point(Checkpoint("", 10.0 * number, 0), rate) for number, rate in enumerate(rates, 1)]


@pytest.mark.parametrize(
    ("rates", "minutes"), [((0.45, 0.5), 10), ((0.5, 0.4, 0.46, 0.45), 30), ((0.3, 0.5), None), ((0.5,), None)]
)
def test_the_target_counts_once_two_checkpoints_in_a_row_reach_it(rates, minutes):
    assert find_arrival(make_curve(*rates)) == minutes


def test_a_side_that_never_arrives_gives_a_bound_and_no_ratio():
    ours = make_curve(0.5, 0.5)

    assert describe_ratio(ours, make_curve(0.3, 0.45, 0.45)).endswith(": 2.0 times sooner")
    assert describe_ratio(ours, make_curve(0.3, 0.3, 0.45)).endswith(": at least 3.0 times sooner")
    assert "has not reached" in describe_ratio(make_curve(0.5, 0.4), ours)
