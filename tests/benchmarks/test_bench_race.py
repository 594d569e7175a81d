"""How the race reads its curves."""

import pytest

from benchmarks.bench_race import Point, average_curves, find_arrival


@pytest.mark.parametrize(("target", "minutes"), [(0.35, 2), (0.4, 4), (0.45, 7.5), (0.6, None)])
def test_the_target_is_reached_where_the_line_first_crosses_it(target, minutes):
    curve = [Point(0, 0.3), Point(4, 0.4), Point(6, 0.3), Point(8, 0.5)]
    assert find_arrival(curve, target) == pytest.approx(minutes)


def test_the_seeds_are_averaged_in_both_time_and_score():
    curves = [[Point(0, 0.25), Point(4, 0.5)], [Point(0, 0.25), Point(6, 0.25)]]
    assert average_curves(curves) == [Point(0, 0.25), Point(5, 0.375)]
