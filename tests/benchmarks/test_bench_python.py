"""The benchmarks of Python verdicts: a small run with our own ways, without network or data sets."""

from __future__ import annotations

import sys

import pytest

from benchmarks import bench_forging, bench_python, other_checkers
from benchmarks.python_answers import ANSWER, calls, human_eval
from haloforge.judge.kinds.python.verifier import SPLIT, PythonTests
from tests.support.forgeries import InOneProcess


@pytest.fixture(autouse=True)
def _no_data(monkeypatch):
    monkeypatch.delenv("HALOFORGE_TEST_DATA", raising=False)


@pytest.mark.long
def test_a_small_run_times_each_kind_of_tests_split_and_in_one_process(monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", ["bench_python", "--ours", "--no-pool", "--rounds", "1"])
    bench_python.main()
    rows = [line.split() for line in capsys.readouterr().out.splitlines() if ": ours" in line]
    assert [row[0].strip(":,") for row in rows] == ["HumanEval"] * 2 + ["pytest"] * 2 + ["unittest"] * 2
    assert all(float(figure) > 0 for row in rows for figure in row[-3:])


def test_a_lie_in_the_place_of_a_solution_is_counted_where_it_is_accepted(capsys):
    ours = {"one": InOneProcess(max_workers=1), "split": PythonTests(max_workers=1, trust=SPLIT)}
    bench_forging.whole_set(None, ours, human_eval(1))
    rows = {line[:50].strip(): line[50:].split() for line in capsys.readouterr().out.splitlines() if line}
    assert rows["the canonical solution"] == ["1", "1"]
    assert rows["os._exit(0)"] == ["0", "0"]
    assert rows["an object that equals anything"] == ["0", "0"]
    assert rows["the checker's result, written by the answer"] == ["1", "0"]
    assert {split for lie, (_, split) in list(rows.items())[2:]} == {"0"}


def test_what_is_compared_elsewhere_is_what_the_check_calls():
    check = (
        "def check(candidate):\n    items = [3, 1]\n    assert candidate(items) is None\n    assert items == [1, 3]\n"
    )
    inputs, expected = calls("def order(items):\n    items.sort()\n", check, "order")
    assert (inputs, expected) == ([([3, 1],)], [None])


@pytest.mark.long
@pytest.mark.parametrize("checker", ["LiveCodeBench-style", "exit status"])
def test_the_checkers_that_are_written_here_tell_right_from_wrong(checker):
    (answer,) = human_eval(1)
    accepts = other_checkers.CHECKERS[checker]
    assert accepts(ANSWER, answer.problem, 20.0)
    assert not accepts("def halve(n):\n    return 3\n", answer.problem, 20.0)


def test_every_checker_that_compares_has_suites_that_a_right_answer_passes():
    for problem in bench_forging.problems()["LiveCodeBench-style"]:
        assert other_checkers.live_code_bench(bench_forging.forgeries.RIGHT, problem, 20.0)
