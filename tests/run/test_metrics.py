"""Figures, against another way of computing them."""

from __future__ import annotations

from haloforge.core.records import COMPILE_ERROR, INFRA_ERROR, PASSED, RUNTIME_ERROR, TIMEOUT, UNKNOWN, WRONG_ANSWER
from haloforge.run import metrics
from tests.support.fakes import judged, prompt


def test_undecided_verdicts_are_in_no_rate_but_are_counted():
    prompts = {"p": prompt("p")}
    statuses = [PASSED, PASSED, WRONG_ANSWER, COMPILE_ERROR, UNKNOWN, INFRA_ERROR, RUNTIME_ERROR, TIMEOUT]
    found = metrics.summarise_samples([judged("p", i, status=s) for i, s in enumerate(statuses)], prompts)
    assert found["pass_rate"] == 2 / 6
    assert found["compile_rate"] == 5 / 6
    assert found["statuses"][UNKNOWN] == found["statuses"][INFRA_ERROR] == 1
    assert found["samples"] == 8
    assert found["verified"] == 6


def test_distinct_solutions_are_counted_per_prompt():
    prompts = {p: prompt(p) for p in "ab"}
    same = [judged(p, i, code="same") for p in "ab" for i in range(3)] + [judged("a", 9, code="other")]
    assert metrics.summarise_samples(same, prompts)["distinct_solutions"] == 3


def test_pass_at_1_is_the_mean_over_prompts_of_the_share_of_samples_that_solve():
    prompts = {p: prompt(p) for p in "ab"}
    samples = [judged("a", i, status=PASSED if i < 3 else WRONG_ANSWER) for i in range(4)]
    samples += [judged("b", i, status=PASSED if i < 1 else WRONG_ANSWER) for i in range(2)]
    found = metrics.summarise_evaluation(samples, prompts, {})  # the fakes' samples are at T = 1.0
    assert found["pass_at_1"] == (3 / 4 + 1 / 2) / 2
    assert found["prompts"] == 2
    assert found["criterion"] == "passed"
