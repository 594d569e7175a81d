"""Run folders of each format, cut down to three tasks, open in today's format and lose nothing."""

from __future__ import annotations

import itertools
import json
import shutil
from contextlib import closing, suppress
from pathlib import Path

import pytest

from haloforge import migrations
from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.jobs.preparation.run_store import digest_sources, read_inputs
from haloforge.jobs.raft import resolve_config
from haloforge.page.watched import WatchedRun
from haloforge.run.folders.run import STATISTICS_FILE, RunFolder
from haloforge.run.folders.statistics import RunRecord, UpdateEntry, make_statistics
from haloforge.run.reports.status import read_status
from tests.support.fake_runs import read_ending
from tests.support.migrations import Killed, fail_at_write, read_tree

SAMPLES = Path(__file__).parents[1] / "samples" / "run"
every_release = pytest.mark.parametrize("release", sorted(path.name for path in SAMPLES.iterdir()))


def copy_sample(release, tmp_path, name="run"):
    return shutil.copytree(SAMPLES / release, tmp_path / name)


def migrate(path):
    with closing(RunFolder(path)) as folder:
        folder.open()
    return folder


def read_results(path):
    """The folder's files, without its lock and what a killed writer leaves."""
    return {name: data for name, data in read_tree(path).items() if not name.endswith((".lock", ".part"))}


@every_release
def test_readers_get_todays_format_and_write_nothing(release, tmp_path):
    path = copy_sample(release, tmp_path)
    before = read_tree(path)

    folder = RunFolder.read(path)
    assert folder.statistics["run"].keys() >= make_statistics()["run"].keys()
    assert folder.statistics["run"].keys() <= RunRecord.__annotations__.keys()
    assert all(
        row.keys() >= UpdateEntry.__annotations__.keys() - {"reward_changes", "undone"}
        for row in folder.read_updates([1])
    )
    RaftConfig.model_validate(folder.read_config())

    page = WatchedRun(path, "run")
    page.refresh(100)
    assert page.describe_now()["state"] == read_status(path).state
    assert [(task.held_out, task.has_checks) for task in page.samples.tasks.rows] == [(True, True)] * 2 + [
        (False, True)
    ]
    assert "tables and timings: " in read_ending(path, state="stopped")
    assert read_tree(path) == before


@every_release
def test_the_migration_stores_what_readers_saw_and_keeps_every_answer(release, tmp_path):
    path = copy_sample(release, tmp_path)
    answers = {name: data for name, data in read_tree(path).items() if "samples" in name or "verified" in name}
    seen = RunFolder.read(path)
    seen_config = seen.read_config()

    stored = migrate(path)
    assert json.loads((path / STATISTICS_FILE).read_bytes()) == seen.statistics
    assert (stored.files.changes, stored.read_config()) == ({}, seen_config)
    assert read_tree(path).items() >= answers.items()

    once = read_results(path)
    migrate(path)
    assert read_results(path) == once


def end_within_cycle_1(path):
    """What a deadline left up to 0.4: a checkpoint's test files under the names of the cycle's end."""
    statistics = json.loads((path / STATISTICS_FILE).read_bytes())
    statistics["cycles"][1] = {"cycle": 1, "eval": statistics["cycles"][1]["eval"], "eval_update": 1}
    statistics["run"]["best_update"] = 1
    (path / STATISTICS_FILE).write_text(json.dumps(statistics))
    (path / "cycle_1_at_1").mkdir()


@pytest.mark.parametrize(("release", "change"), [("0.1", None), ("0.1-updates", end_within_cycle_1), ("0.6", None)])
def test_a_kill_at_any_write_changes_nothing_of_the_result(release, change, tmp_path):
    original = copy_sample(release, tmp_path, "original")
    if change:
        change(original)
    whole = shutil.copytree(original, tmp_path / "whole")
    statistics = migrate(whole).statistics

    for write in itertools.count(1):
        path = shutil.copytree(original, tmp_path / str(write))
        with fail_at_write(write), suppress(Killed):
            migrate(path)
            break
        assert RunFolder.read(path).statistics == statistics
        migrate(path)
        assert read_results(path) == read_results(whole)
    assert write > 2


def test_a_run_keeps_the_behaviour_that_its_release_had_no_setting_for(tmp_path):
    config = resolve_config(None, {"output_dir": str(copy_sample("0.1", tmp_path))}).config
    assert (config.raft.prompts_per_update, config.raft.references, config.training.warmup_steps) == ("all", False, 0)
    assert config.generation.project_form == "quoted"


def test_the_demo_of_the_first_release_goes_on_with_its_own_values(tmp_path):
    path = copy_sample("0.1", tmp_path)
    config_file = path / "resolved_config.yaml"
    config_file.write_text(config_file.read_text().replace("prompts.jsonl", "builtin:practice/prompts.jsonl"))
    migrate(path)

    resumed = resolve_config("demo.yaml", {"output_dir": str(path)}).config
    fresh = resolve_config("demo.yaml", {"output_dir": str(path)}, fresh=True).config
    assert (resumed.raft.samples_per_prompt, resumed.training.learning_rate) == (4, 1e-3)
    assert (fresh.raft.samples_per_prompt, fresh.raft.prompts_per_update) == (2, "auto")


def test_the_stored_tasks_of_format_2_serve_without_their_sources(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    path = copy_sample("2", tmp_path)
    config = resolve_config(None, {"output_dir": str(path)}).config
    inputs = read_inputs(path, config, digest_sources(config))
    assert (len(inputs.tasks), len(inputs.held_out["heldout"])) == (1, 2)
    assert all(task.cases for task in inputs.tasks.values())


def test_a_truncated_record_is_migrated_from_its_spare_copy(tmp_path):
    path = copy_sample("0.6", tmp_path)
    statistics = RunFolder.read(path).statistics
    shutil.copy(path / STATISTICS_FILE, path / f".{STATISTICS_FILE}.spare")
    (path / STATISTICS_FILE).write_bytes(b"\0" * 100)
    (path / ".lock").write_text("pid 1 on host")
    assert RunFolder.read(path).statistics == migrate(path).statistics == statistics


@pytest.mark.parametrize("use", [RunFolder.read, migrate, lambda path: resolve_config(None, {"output_dir": str(path)})])
def test_a_newer_format_is_refused_by_name(use, tmp_path):
    path = copy_sample("0.6", tmp_path)
    newer = migrations.RUN.number + 1
    (path / STATISTICS_FILE).write_text(json.dumps({"schema": newer}))
    with pytest.raises(BadInput, match=f"a run folder in format {newer}"):
        use(path)
