"""Run folders of version 0.4.0, which has neither a stored split nor a list of checkpoints, open whole and go on."""

from __future__ import annotations

import json

import pytest

from haloforge.run.folders.run import STATISTICS_FILE, RunFolder
from tests.support.fake_runs import make_run, play, read_ending
from tests.support.fakes import FakeGenerator, prompt, write_adapter

DEV = {str(number): prompt(str(number)) for number in range(20)}


def make(path, cycles):
    """The model solves 2 of the held-out tasks at the start, then 16, 18 and 4."""

    def answer(request, _):
        return "good" if request.for_training or int(request.task.id) < (2, 16, 18, 4)[request.cycle] else "bad"

    return make_run(path, FakeGenerator(answer), held_out={"heldout": DEV}, num_cycles=cycles)


def store_as_released(path, change=lambda statistics: None):
    statistics = json.loads((path / STATISTICS_FILE).read_text())
    statistics["schema"] = 1
    del statistics["checkpoints"], statistics["rollbacks"]
    del statistics["run"]["interval"], statistics["run"]["num_cycles"]
    change(statistics)
    (path / STATISTICS_FILE).write_text(json.dumps(statistics))
    (path / f".{STATISTICS_FILE}.spare").unlink()


@pytest.mark.parametrize("has_excerpts", [True, False])
def test_without_validation_tasks_the_first_held_out_set_goes_on_selecting(tmp_path, has_excerpts):
    play(make(tmp_path, 2))
    store_as_released(tmp_path)
    if not has_excerpts:
        (tmp_path / "task_excerpts.jsonl").unlink()

    stored = (tmp_path / STATISTICS_FILE).read_bytes()
    split = RunFolder.read(tmp_path).statistics["run"]["split"]
    assert (split["validation_set"], sorted(split["test"])) == ("heldout", sorted(DEV))
    assert "These tasks selected the checkpoint" in read_ending(tmp_path).splitlines()[0]
    assert (tmp_path / STATISTICS_FILE).read_bytes() == stored, "reading changes nothing"

    run = make(tmp_path, 3)
    run.validation = DEV
    statistics = play(run)
    assert [entry["validation"] for entry in statistics["checkpoints"]] == [0.1, 0.8, 0.9, 0.2]
    assert statistics["best_cycle"] == 2
    assert {request.cycle for request in run.generator.requests} == {3}


@pytest.mark.parametrize(("is_named", "own", "named"), [(False, ["a", "b"], None), (True, [], "validation")])
def test_a_run_with_references_keeps_its_validation_tasks(tmp_path, is_named, own, named):
    play(make(tmp_path, 1))
    stored = {"validation": ["a", "b"], "validation_is_held_out": is_named}
    store_as_released(tmp_path, lambda statistics: statistics["run"].update(stored))
    split = RunFolder.read(tmp_path).statistics["run"]["split"]
    assert (split["validation"], split["validation_set"]) == (own, named)


def test_a_model_that_a_deadline_left_within_a_cycle_keeps_its_figures_and_answers(tmp_path):
    def end_within_cycle_2(statistics):
        cycle = statistics["cycles"][2]
        statistics["cycles"][2] = {"cycle": 2, "eval": cycle["eval"], "eval_update": 1}
        statistics["run"]["best_update"] = 1

    play(make(tmp_path, 2))
    (tmp_path / "cycle_2_final").rename(tmp_path / "cycle_2_at_1")
    write_adapter(tmp_path / "cycle_2_update_1", 5)
    store_as_released(tmp_path, end_within_cycle_2)
    (tmp_path / "final_model").unlink()
    answers = (tmp_path / "cycle_2_eval_verified.jsonl").read_bytes()
    assert "90% of 20 held-out tasks are solved after update 1 of cycle 2" in read_ending(tmp_path, state="stopped")

    run = make(tmp_path, 2)
    run.validation = DEV
    statistics = play(run)
    assert (tmp_path / "cycle_2_eval_verified_at_1.jsonl").read_bytes() == answers
    assert statistics["checkpoints"][2]["eval"]["heldout"]["greedy"] == 0.9
    assert statistics["cycles"][2]["complete"]


def test_updates_of_the_first_releases_are_read_with_todays_keys(tmp_path):
    play(make(tmp_path, 1))
    folder = RunFolder.read(tmp_path)
    (today,) = folder.read_updates([1])
    first_keys = ("update", "prompts", "solved", "kept", "kept_distinct", "left_out", "tokens", "report")
    earlier = {key: today[key] for key in first_keys} | {"seconds": {"generate_and_verify": 3.0, "train": 2.0}}
    folder.rows(1, "updates").path.write_text(json.dumps(earlier) + "\n")
    store_as_released(tmp_path)

    (upgraded,) = RunFolder.read(tmp_path).read_updates([1])
    assert upgraded.keys() == today.keys()
    assert upgraded["seconds"]["updates"] == 5.0
