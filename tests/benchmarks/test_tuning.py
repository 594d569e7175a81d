"""The search for a peer's quickest set-up."""

import time

import pytest

from benchmarks.tuning import tune

CHOICES = {"batch": [1, 2, 3], "cache": ["plain", "missing", "quick"]}


def prepare(setup):
    if setup["cache"] == "missing":
        raise RuntimeError("no such cache\nin this build")
    seconds = 0 if setup == {"batch": 2, "cache": "quick"} else {1: 1.0, 2: 0.3, 3: 3600}[setup["batch"]]
    return lambda: time.sleep(seconds)


def test_each_setting_is_tried_from_the_best_so_far_and_a_slower_trial_is_cut_short():
    trials, bests = zip(*tune(prepare, CHOICES, minutes=60), strict=True)
    assert trials[0].startswith("batch=1, cache=plain: ")
    assert trials[2:4] == ("batch=3: slower", "cache=missing: fails: RuntimeError: no such cache")
    assert bests[0] > bests[1] == bests[2] == bests[3] > bests[4]


def test_without_time_only_the_first_set_up_runs_and_its_failure_is_raised():
    assert len(list(tune(prepare, {"batch": [2, 1], "cache": ["quick"]}, minutes=0))) == 1
    with pytest.raises(RuntimeError):
        list(tune(prepare, {"batch": [2], "cache": ["missing", "quick"]}, minutes=60))
