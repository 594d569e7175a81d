"""Figures of tasks from a project: by kind, with exact matches, and each function counted once."""

from __future__ import annotations

import math

import pytest

from haloforge.benchmark.comparing import compare_results
from haloforge.benchmark.figures import TaskOutcome, collect_task_outcomes, summarise_outcomes
from haloforge.benchmark.ranking import rank_results
from haloforge.benchmark.results import format_result
from haloforge.core.records import Case, Sample, Solution, Task, VerifiedSample, VerifyResult


def measure(solved, copies=1):
    """Ten functions with so many tasks of each kind."""
    outcomes = {
        f"{n}/{kind}/{copy}": TaskOutcome(
            1, n < solved, 0, n < solved, False, kind, "python", f"f{n}", n < solved // 2, group=f"f{n}"
        )
        for n in range(10)
        for kind in ("gap", "repair")
        for copy in range(copies)
    }
    return summarise_outcomes(outcomes, (), (1,))


@pytest.mark.parametrize("copies", [1, 5])
def test_more_tasks_of_the_same_functions_make_nothing_surer(copies):
    result = measure(4, copies)
    assert (result["greedy"], result["exact"], result["functions"]) == (0.4, 0.2, 10)
    # Wilson's interval for 4 of 10 is 0.168 to 0.687, and the continuity correction adds 0.05 to each end.
    assert result["intervals"]["greedy"] == pytest.approx([0.118, 0.737], abs=1e-3)
    assert result["greedy_ci"] == pytest.approx((0.737 - 0.118) / 2, abs=1e-3)

    difference = compare_results(measure(1, copies), result)
    assert len(difference.greedy.won) == 6 * copies
    assert difference.greedy.gain.p_value == pytest.approx(math.erfc(2 / math.sqrt(6)))
    assert difference.sampled.interval == pytest.approx(compare_results(measure(1), measure(4)).sampled.interval)


def test_models_are_ranked_as_a_whole_and_by_kind():
    names = [name for name, _ in rank_results({"small": measure(1), "large": measure(6)}, {}).list_rows()]
    assert names == ["large", "small", "gap: large", "gap: small", "repair: large", "repair: small"]


def test_each_model_is_tested_against_the_best():
    ranking = rank_results({"a": measure(1), "b": measure(9), "c": measure(8)}, {})
    assert ranking.verdict == "On these tasks b cannot be told apart from c, and is significantly better than a."
    assert [lines[0].partition(",")[0] for lines in ranking.differences] == ["b → c", "a → b"]


def test_a_ranking_counts_only_tasks_that_all_have_answered_with_the_same_tests():
    def make(solved, tests, trained=()):
        outcomes = {
            str(n): TaskOutcome(0, 0, 0, one == "1", False, "", "c", tests=tests[n]) for n, one in enumerate(solved)
        }
        return summarise_outcomes(outcomes, trained, ()) | {"tasks_given": 8}

    ranking = rank_results({"patchy": make("0111", "abXd", ["3"]), "steady": make("1100000", "abcdefg")}, {})
    assert [(name, one["greedy"]) for name, one in ranking.results.items()] == [("steady", 1.0), ("patchy", 0.5)]
    assert ranking.scope == (
        "Ranked over 2 of 8 tasks; missing: 4 without an answer in some result, 1 with different tests, "
        "1 that a model was trained on."
    )
    assert "no ranking" in rank_results({"ours": measure(1), "halo-forge": {"pass_at_k": {"1": 0.5}}}, {}).scope


def test_a_row_without_an_id_whose_prompt_has_changed_is_not_called_unanswered():
    def make(digest, ids):
        outcomes = {16 * id_: TaskOutcome(0, 0, 0, True, False, "", "c", tests=f"t{n}") for n, id_ in enumerate(ids)}
        return summarise_outcomes(outcomes, (), ()) | {"settings": {"tasks": digest}}

    ranking = rank_results({"old": make("1", "abc"), "new": make("2", "ade")}, {})
    assert ranking.scope == "Ranked over 1 of 3 tasks; missing: 2 with different prompts."
    assert "differ in prompts." in ranking.warnings[0]
    assert "--fresh" in ranking.warnings[1]


def test_without_samples_the_greedy_answers_that_were_cut_off_are_counted():
    outcomes = {str(n): TaskOutcome(0, 0, 0, False, n == 0, "", "python") for n in range(4)}
    assert summarise_outcomes(outcomes, (), ())["cut_off"] == 0.25


def summarise_statuses(task, statuses, level="ns"):
    """The first status is that of the greedy answer."""
    verified = []
    for index, status in enumerate(statuses):
        sample = Sample(str(index), task.id, 0, index, "", (), (), "stop", temperature=min(index, 1))
        verified.append(VerifiedSample(sample, VerifyResult(status == "passed", 0.0, "", status=status, level=level)))
    return summarise_outcomes(collect_task_outcomes(verified, {task.id: task}, {}), (), ())


def test_the_compile_rate_stands_beside_the_pass_rate_for_programs_only():
    program = Task("a", "Print 1.", "c", cases=(Case("", "1"),))
    result = summarise_statuses(program, ["passed", "passed", "wrong_answer", "timeout", "compile_error", "no_code"])
    assert (result["pass_rate"], result["compile_rate"]) == (1 / 5, 3 / 5)
    table = format_result(result, "result.json")[0]
    assert {column.header: list(column.cells) for column in table.columns}["compiles"] == ["0.600"]

    assert summarise_statuses(program, ["wrong_answer"])["compile_rate"] == 1
    assert summarise_statuses(program, ["passed", "wrong_answer"], level="custom")["compile_rate"] is None
    assert summarise_statuses(Task("b", "?", solution=Solution(("1",))), ["passed"] * 2)["compile_rate"] is None
