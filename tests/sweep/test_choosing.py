"""The rules that choose a sweep's winner."""

from __future__ import annotations

import pytest

from benchmarks.bench_sweep import play_sweep
from haloforge.sweep.choosing import Trial, list_ties, rank_trials


def solving(count, trouble=""):
    return Trial({str(task): float(task < count) for task in range(40)}, trouble=trouble)


def test_a_candidate_that_rolled_back_comes_after_all_that_did_not():
    trials = {"failed": Trial(trouble="failed"), "rescued": solving(30, "rolled back"), "healthy": solving(10)}
    assert rank_trials(trials) == ["healthy", "rescued"]
    assert list_ties(trials) == []


def test_more_candidates_need_a_larger_lead():
    pair = {"best": solving(20), "second": solving(14)}  # 6 won and none lost: p = 0.04
    assert list_ties(pair) == []
    assert list_ties(pair | {"third": solving(0)}) == ["second"]


@pytest.mark.long
def test_the_best_of_useless_candidates_is_delivered_no_more_often_than_a_useless_run():
    """The test tasks choose nothing, so a false "Better" is the same share of the delivered models in both."""
    single, sweep = (sum(play_sweep((0.0,) * size, seed).is_trained for seed in range(100)) for size in (1, 8))
    assert sweep <= single
