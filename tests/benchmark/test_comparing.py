"""Two results differ only by what both measured alike, and only a gain beyond chance is called one."""

from __future__ import annotations

from pathlib import Path

import pytest

from haloforge import migrations
from haloforge.benchmark.comparing import compare_results
from haloforge.benchmark.figures import TaskOutcome, summarise_outcomes
from haloforge.benchmark.ranking import rank_results


def make_result(solved, families="", tests=""):
    """Each argument has one character for each task."""
    outcomes = {
        str(n): TaskOutcome(1, int(one), 0, one == "1", False, "", "c", families[n : n + 1], tests=tests[n : n + 1])
        for n, one in enumerate(solved)
    }
    return summarise_outcomes(outcomes, (), (1,))


@pytest.mark.parametrize("answers", ["greedy", "sampled"])
@pytest.mark.parametrize(
    ("before", "after", "is_gain"),
    [("00000000", "11111110", True), ("11111110", "00000000", False), ("11000000", "00111000", False)],
)
def test_neither_a_clear_loss_nor_a_gain_within_chance_is_a_clear_gain(before, after, is_gain, answers):
    difference = compare_results(make_result(before), make_result(after))
    assert getattr(difference, answers).is_better == is_gain


def test_a_task_whose_tests_have_changed_is_not_compared():
    difference = compare_results(make_result("00", tests="ab"), make_result("11", tests="aX"))
    assert (difference.tasks, difference.greedy.won) == (1, ["0"])


def test_a_result_of_an_earlier_release_is_ranked_with_intervals_that_count_each_function_once():
    stored = make_result("111100000000", families="aaaabbbbcccc") | {"greedy_ci": 0.653}
    del stored["intervals"]
    for problem in stored["problems"].values():
        del problem["group"]

    stored = migrations.BENCHMARK_RESULT.upgrade(stored, Path("old.json"))
    ranked = rank_results({"old": stored, "new": make_result("0" * 12)}, {}).results["old"]
    assert ranked["intervals"]["greedy"] == pytest.approx(make_result("100")["intervals"]["greedy"])
