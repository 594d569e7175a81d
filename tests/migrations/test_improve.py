"""Folders that earlier releases of `improve` wrote keep their split and their results, and go on."""

from __future__ import annotations

import json
import shutil
from contextlib import suppress
from pathlib import Path

import pytest
import yaml

from haloforge import migrations
from haloforge.config.deadline import Deadline
from haloforge.core.errors import BadInput
from haloforge.data.history import TaskHistory
from haloforge.improve.folder import Choice, ImproveFolder
from haloforge.improve.job import open_job
from haloforge.improve.pipeline import improve
from haloforge.improve.request import Request
from haloforge.improve.training import choose_model
from tests.support.fake_improve import FakeImprove
from tests.support.migrations import Killed, fail_at_write, read_tree
from tests.support.small_project import write_files

SAMPLES = Path(__file__).with_name("samples") / "improve"
REQUEST = Request("tasks.jsonl")


def copy_sample(name, target):
    return ImproveFolder(shutil.copytree(SAMPLES / name, target))


def make_release_3(folder, has_run):
    """Add what 0.3 had: SFT as a step of its own, whose model was chosen. Without `has_run`, it ended after SFT."""
    steps = {"hold some out": 1, "measure before": 9, "fine-tune": 60}
    settings = yaml.safe_load(folder.settings.read_text())
    del settings["generation"]["project_form"]
    settings["raft"]["focus"] = True
    files = {
        "settings.yaml": settings,
        "request.json": {"source": "tasks.jsonl", "way to run the tests": ["--python", "env", "--env", "A=1"]},
        "fine-tuned.json": {"greedy": 0.9},
    }
    if has_run:
        steps["export"] = 5
        files["raft.yaml"] = settings | {"model": {"name": None}, "sft_checkpoint": "finished/sft"}
        files["choice.json"] = {"trained": {}, "choice": {"stage": "sft", "percent": 100, "harms": {"run": "9 → 2"}}}
    else:
        shutil.rmtree(folder.run)
        folder.choice.unlink()
    write_files(folder.path, {name: json.dumps(value) for name, value in {**files, "steps.json": steps}.items()})


def test_a_finished_folder_has_its_answers_scored_by_todays_judge_and_is_neither_trained_nor_exported(
    tmp_path, monkeypatch
):
    fake = FakeImprove(tmp_path, monkeypatch)
    folder = copy_sample("1/finished", tmp_path / "moved")
    summary = improve(REQUEST, folder, Deadline.after(3600))
    assert "of 10 held-out tasks before" in summary
    assert "To use the model: vllm serve" in summary
    assert fake.called == ["before", "after"]


def test_a_killed_folder_keeps_its_test_tasks_out_of_its_run_and_of_later_ones(tmp_path):
    folder = copy_sample("1/killed", tmp_path / "moved")
    job = open_job(REQUEST, folder, Deadline.after(3600))
    assert (job.config.prompts, job.config.evaluation.prompts) == (
        str(folder.train),
        {"validation": str(folder.validation)},
    )
    assert (job.config.evaluation.forgetting, job.config.replay.own_answers) == (True, False)
    assert not job.steps.is_done("train")

    assert choose_model(job).model == "run"
    assert [role for role, _ in TaskHistory.read(folder.run).entries.values()].count("test") == 10


@pytest.mark.parametrize("has_run", [False, True])
def test_a_folder_with_a_separate_sft_goes_on_from_that_model(tmp_path, has_run):
    folder = copy_sample("1/finished", tmp_path / "night")
    make_release_3(folder, has_run)
    last_cycle = (folder.path / "after.json").read_text()

    config = folder.resume({"way to run the tests": {"python": "env", "env": ["A=1"]}})
    assert (config.start_point, folder.read_request()["base"]) == (str(folder.path / "sft"), "base")
    assert (config.generation.project_form, config.raft.dynamic_sampling) == ("quoted", True)
    if has_run:
        assert folder.read_choice() == Choice([4, None], "sft", 100, "9 → 2")
        assert json.loads((folder.path / "after.json").read_text()) == {"greedy": 0.9}
        assert (folder.path / "last-cycle.json").read_text() == last_cycle


def test_a_kill_at_any_write_changes_nothing_of_the_result(tmp_path):
    trees = []
    for number in range(1, 10):
        folder = copy_sample("1/finished", tmp_path / str(number))
        make_release_3(folder, has_run=True)
        with suppress(Killed), fail_at_write(number):
            migrations.IMPROVE.migrate(folder.record)
        migrations.IMPROVE.migrate(folder.record)
        trees.append(read_tree(folder.path))
    assert all(tree == trees[-1] for tree in trees)


def test_a_newer_format_is_refused_by_name(tmp_path):
    write_files(tmp_path, {"request.json": '{"source": "tasks.jsonl", "schema": 99}'})
    with pytest.raises(BadInput, match="a folder of improve in format 99"):
        ImproveFolder(tmp_path).hold()


def test_a_folder_of_format_2_is_split_by_its_run(tmp_path):
    folder = copy_sample("2/finished", tmp_path / "moved")
    (folder.run / "cycle_1_final").mkdir(parents=True)
    config = folder.resume(REQUEST.describe())
    assert (folder.is_split_by_run(config), config.replay.own_answers) == (True, True)
    assert folder.read_choice() == Choice([4, None], "run")
