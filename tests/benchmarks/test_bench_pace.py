"""How the benchmark of time to accuracy reads its curves."""

import pytest

from benchmarks.bench_pace import TARGET, describe_ratio
from benchmarks.pace.timeline import Checkpoint, Point, find_arrival


def make_curve(*rates):
    """A checkpoint every ten minutes."""
    return [Point(Checkpoint("", 10.0 * number, 0), rate) for number, rate in enumerate(rates, 1)]


@pytest.mark.parametrize(
    ("rates", "minutes"), [((0.45, 0.5), 10), ((0.5, 0.4, 0.46, 0.45), 30), ((0.3, 0.5), None), ((0.5,), None)]
)
def test_the_target_counts_once_two_checkpoints_in_a_row_reach_it(rates, minutes):
    assert find_arrival(make_curve(*rates), TARGET) == minutes


@pytest.mark.parametrize(
    ("rates", "ending"),
    [
        ((0.3, 0.3, 0.45, 0.45, 0.3), "TRL 20.0 to 30.0: at least 2.0 times sooner"),
        ((0.3, 0.3, 0.45), "TRL more than 20.0: at least 2.0 times sooner"),
        ((0.3, 0.5, 0.3), "TRL more than 30.0: at least 3.0 times sooner"),
    ],
)
def test_the_ratio_is_a_lower_bound_that_favours_trl(rates, ending):
    assert describe_ratio(make_curve(0.5, 0.5), make_curve(*rates)).endswith(ending)


def test_there_is_no_ratio_unless_haloforge_arrives():
    assert "has not reached" in describe_ratio(make_curve(0.5, 0.4), make_curve(0.3, 0.3))
