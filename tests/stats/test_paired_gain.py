"""The one test by which two models are compared."""

from __future__ import annotations

import numpy as np
import pytest

from benchmarks.bench_statistics import compute_mcnemar_p
from haloforge.stats.paired_gain import Gain, estimate_gain, number_groups


def estimate(changes, groups=None):
    changes = np.array(changes, dtype=float)
    return estimate_gain(changes, np.zeros_like(changes), number_groups(groups or range(len(changes))))


@pytest.mark.parametrize(("won", "lost"), [(6, 0), (5, 0), (15, 5), (14, 6), (10, 7), (40, 60), (3, 3)])
def test_on_passes_and_failures_it_agrees_with_mcnemars_exact_test(won, lost):
    gain = estimate([1] * won + [-1] * lost + [0] * 100)
    assert gain.mean == pytest.approx((won - lost) / (won + lost + 100))
    assert gain.p_value == pytest.approx(compute_mcnemar_p(won, lost), abs=0.012)
    assert gain.is_significant == (compute_mcnemar_p(won, lost) < 0.05)


def test_the_tasks_of_one_group_count_as_one_observation():
    singly = estimate([1] * 8 + [0] * 32)
    in_two_functions = estimate([1] * 8 + [0] * 32, groups=[number // 4 for number in range(40)])
    assert (singly.is_significant, in_two_functions.is_significant) == (True, False)
    assert singly.mean == in_two_functions.mean == 0.2


def test_a_score_may_be_any_number_and_its_unit_does_not_matter():
    scores, baseline = np.random.default_rng(0).normal([[0.4], [0.0]], 1, (2, 200))
    groups = number_groups(range(200))
    plain = estimate_gain(scores, baseline, groups)
    scaled = estimate_gain(50 * scores - 900, 50 * baseline - 900, groups)
    assert (scaled.mean, scaled.error, scaled.z) == pytest.approx((50 * plain.mean, 50 * plain.error, plain.z))
    assert plain.error == pytest.approx(np.std(scores - baseline) / np.sqrt(200), rel=0.1)


def test_tasks_without_a_verdict_count_on_neither_side():
    assert estimate([1, np.nan, 0, np.nan]).mean == 0.5
    assert estimate([np.nan]) == estimate([]) == Gain()


def test_a_loss_must_be_clearer_the_more_often_the_run_has_looked():
    loss = estimate([-1] * 12 + [1] * 2)
    assert (loss.is_regression(look=1), loss.is_regression(look=20)) == (True, False)
