"""The SFT folders of earlier releases open with the settings and the rows that they had."""

from __future__ import annotations

import errno
import json
from contextlib import closing

import pytest

from haloforge import config as schema
from haloforge import migrations
from haloforge.config import SftConfig
from haloforge.core.errors import BadInput
from haloforge.core.gaps import Gap
from haloforge.core.records import Form
from haloforge.data.history import TaskHistory
from haloforge.jobs.preparation.ancestors import read_history
from haloforge.jobs.preparation.sft_rows import dump_rows, identify_rows, import_rows, parse_rows
from haloforge.judge.importers.field_use import FieldReport
from haloforge.judge.tasks.sft_rows import SftRow
from haloforge.model.checkpoint import StartPoint
from haloforge.run.folders.output import resolve_config
from haloforge.run.folders.sft import STATISTICS, SftFolder
from tests.support.migrations import Killed, copy_sample, fail_at_write, read_tree


@pytest.fixture(autouse=True)
def place(tmp_path, monkeypatch, home):
    monkeypatch.chdir(tmp_path)


def load(path):
    folder = SftFolder(path)
    folder.load()
    return folder


def import_again(config, run):
    rows, _ = import_rows(config, run["hidden_fields"], FieldReport())
    return identify_rows(dump_rows(rows), run)


@pytest.mark.parametrize(("release", "form"), [("0.1", "quoted"), ("0.6", "auto")])
def test_a_folder_is_the_same_training_with_todays_names_and_reading_writes_nothing(tmp_path, release, form):
    output = copy_sample(f"sft/{release}", tmp_path) / "sft"
    before = read_tree(output)

    config = resolve_config(SftConfig, None, {"output_dir": "sft"}).config
    folder = load(output)
    run = folder.statistics["run"]
    digests = {"start_digest": run["identity"]["start_digest"], "data_digest": import_again(config, run).digest}

    folder.require_same_identity(schema.select_sft_identity(config) | digests)
    assert (config.training.batch_size, config.hardware.bf16, config.generation.project_form) == (4, False, form)
    assert {"training.batch_size", "training.learning_rate"} <= set(run["set_keys"])
    assert "lora.r" not in run["set_keys"]
    assert folder.complete
    assert read_tree(output) == before


@pytest.mark.parametrize("write", [1, 2])
def test_a_migration_that_is_killed_ends_the_same_and_runs_once(tmp_path, write):
    whole, killed = (copy_sample("sft/0.1/sft", tmp_path / name) for name in ("whole", "killed"))
    SftFolder(whole).migrate()

    with pytest.raises(Killed), fail_at_write(write):
        SftFolder(killed).migrate()
    SftFolder(killed).migrate()
    with fail_at_write(1), closing(SftFolder(killed)) as folder:
        folder.open()

    (killed / ".lock").unlink()
    assert read_tree(killed) == read_tree(whole)
    assert json.loads((killed / STATISTICS).read_text())["schema"] == migrations.SFT.number


def test_a_read_only_folder_is_migrated_in_memory(tmp_path):
    output = copy_sample("sft/0.1/sft", tmp_path / "sft")
    before = read_tree(output)

    with fail_at_write(1, OSError(errno.EROFS, "read-only")):
        SftFolder(output).migrate()

    assert load(output).read_config()["training"]["epochs"] == 3
    assert read_tree(output) == before


def test_a_newer_folder_is_refused(tmp_path):
    output = copy_sample("sft/0.6/sft", tmp_path / "sft")
    (output / STATISTICS).write_text('{"schema": 99}')

    with pytest.raises(BadInput, match=f"{STATISTICS} belongs to an SFT folder in format 99"):
        resolve_config(SftConfig, None, {"output_dir": "sft"})


@pytest.mark.parametrize(
    ("old", "new", "are_same"), [("", "", True), ("Be brief", "Be long", False), ("Add.", "Sum.", False)]
)
def test_conversations_with_tools_are_known_by_their_old_digests(tmp_path, old, new, are_same):
    file = copy_sample("sft/conversations", tmp_path) / "sft.jsonl"
    file.write_text(file.read_text().replace(old, new))
    run = load(tmp_path).statistics["run"]

    imported = import_again(SftConfig(data={"train_file": "sft.jsonl"}), run)

    assert (imported.digest == run["identity"]["data_digest"]) == are_same
    assert any(row.tool_use.schemas for row in imported.rows)


def test_a_training_that_showed_no_functions_goes_on_without_them(tmp_path):
    run = load(copy_sample("sft/conversations", tmp_path)).statistics["run"]
    run["unstored_rows"]["tools_digest"] = None

    imported = import_again(SftConfig(data={"train_file": "sft.jsonl"}), run)

    assert imported.digest == run["identity"]["data_digest"]
    assert not any(row.tool_use.schemas for row in imported.rows)


def test_stored_rows_come_back_unchanged(tmp_path):
    copy_sample("sft/conversations", tmp_path)
    rows, _ = import_rows(SftConfig(data={"train_file": "sft.jsonl"}), (), FieldReport())
    rows.append(SftRow("half a \ud83d", "  x\n", form=Form(stop=("\n",), gap=Gap("a", "b", "  "), infills=True)))

    stored = json.loads(json.dumps(dump_rows(rows)))
    assert parse_rows(stored) == rows
    assert identify_rows(stored, {}).digest == identify_rows(dump_rows(rows), {}).digest


def test_the_recovered_history_is_the_one_that_the_release_would_have_written(tmp_path):
    output = copy_sample("sft/0.6", tmp_path) / "sft"
    written = TaskHistory.read(output)
    (output / "task_history.json").unlink()

    recovered = read_history(StartPoint(str(output / "final_model")))

    assert len(written.entries) == 24
    assert {key: role for key, (role, _) in recovered.entries.items()} == {
        key: role for key, (role, _) in written.entries.items()
    }
