"""`benchmark compare` ranks run folders by the models that they deliver, and its page shows where those differ."""

from __future__ import annotations

import json
import shutil

import pytest
from typer.testing import CliRunner

from haloforge.benchmark.compared_runs import read_run_result
from haloforge.run.folders.task_excerpts import EXCERPTS_FILE
from tests.support.cli import app
from tests.support.fake_runs import Following, make_scored, play
from tests.support.page_runs import COMPILER_WORDS, play_run, store_tasks

pytestmark = pytest.mark.xdist_group("compared_runs")


@pytest.fixture(scope="module")
def runs(tmp_path_factory):
    """The first run is behind after cycle 1, which is the last that both have, but delivers the better model."""
    root = tmp_path_factory.mktemp("compared")
    return play_run(root / "lr0.1", ({0}, {0}, range(12))), play_run(root / "lr0.2", ({0}, {0, 1, 2}))


def compare(*arguments, exit_code=0):
    result = CliRunner().invoke(app, ["benchmark", "compare", *map(str, arguments)])
    assert result.exit_code == exit_code, result.output
    return " ".join(result.output.split())


def test_runs_are_ranked_by_the_stored_verdicts_of_their_final_models(runs):
    output = compare(*runs)
    assert "0 won, 9 lost" in output
    assert "lr0.1: its final_model, which is the model after cycle 2" in output
    assert "lr0.1 is significantly better than lr0.2" in output
    assert "Warning" not in output

    page = (runs[0].parent / "compare.html").read_text()
    assert "Tasks on which they differ: 9 of 12" in page
    assert COMPILER_WORDS.replace("'", "&#x27;") in page
    assert "greedy: ✓ solved; sampled: 2 of 2" in page
    assert "<script" not in page


def test_a_run_is_compared_with_a_result_file_on_tasks_with_the_same_tests(runs, tmp_path):
    run = store_tasks(shutil.copytree(runs[0], tmp_path / "run", symlinks=True))
    result = read_run_result(run)
    del result["delivers"]
    result["problems"]["h/5"]["tests"] = "other tests"
    result["settings"] |= {"benchmark": "mine", "max_new_tokens": 7}
    (tmp_path / "result.json").write_text(json.dumps(result))

    output = compare(run, tmp_path / "result.json")
    assert "Ranked over 11 of 12 tasks; missing: 1 with different tests" in output
    assert "The results differ in max_new_tokens." in output


def test_without_stored_tasks_another_prompt_is_another_task(runs, tmp_path):
    other = shutil.copytree(runs[1], tmp_path / "other", symlinks=True)
    (other / EXCERPTS_FILE).unlink()
    samples = other / "cycle_1_eval_samples.jsonl"
    samples.write_text(samples.read_text().replace("task h/11", "another task of that id"))
    assert "Ranked over 11 of 12 tasks" in compare(other, runs[0])


def test_a_folder_without_a_tested_model_is_refused_in_words(runs, tmp_path):
    for folder, words in (
        (play_run(tmp_path / "early", cut_after=40), "has not selected a model yet"),
        (play_run(tmp_path / "untested", ((), ()), held_out=0), "has not measured any test task"),
        (tmp_path, "is not a run folder"),
    ):
        assert words in compare(runs[0], folder, exit_code=2)


def test_the_page_lists_the_tasks_whose_rewards_differ_and_marks_a_cut_answer(tmp_path):
    def answer(request, _):
        is_good = request.task.id in ("t0", "t1") or (request.for_training and request.index == 0)
        return "good" if is_good else "bad " + "x" * 5000

    play(make_scored(tmp_path / "strong", num_cycles=1))
    play(make_scored(tmp_path / "weak", Following(answer), num_cycles=1))
    assert "10 won, 0 lost" in compare(tmp_path / "weak", tmp_path / "strong")

    page = (tmp_path / "compare.html").read_text()
    assert "Tasks on which they differ: 10 of 12" in page
    assert '<span class="good">reward -1.000</span><span class="bad">reward -5.000</span>' in page
    assert "… and 1,006 more characters" in page
