"""New runs get the recipe, what a user sets wins, and a stored run keeps what it began with."""

from __future__ import annotations

import pytest

from haloforge.config import RaftConfig, SftConfig
from haloforge.jobs.raft import resolve_config
from haloforge.run.folders.run import RunFolder


@pytest.mark.parametrize(
    ("typed", "rate"),
    [({}, 2e-4), ({"method": "full"}, 2e-5), ({"method": "full", "training.learning_rate": 2e-4}, 2e-4)],
)
def test_the_learning_rate_follows_the_method_and_survives_resuming(tmp_path, typed, rate):
    config = resolve_config(None, {"output_dir": str(tmp_path), **typed}).config
    assert config.training.learning_rate == rate
    RunFolder(tmp_path).write_config(config.model_dump(mode="json"))
    assert resolve_config(None, {"output_dir": str(tmp_path)}).config.model_dump() == config.model_dump()
    assert RaftConfig().training.learning_rate == 2e-4


@pytest.mark.parametrize("file", [None, "raft_example.yaml"])
def test_a_run_of_the_last_release_keeps_its_defaults(tmp_path, file):
    stored = RaftConfig().model_dump(mode="json")
    stored["training"] |= {"batch_size": 2, "gradient_accumulation_steps": 16, "learning_rate": 5e-5}
    stored["lora"]["dropout"] = 0.05
    stored["raft"] |= {"keep_top_percent": 0.5, "samples_per_prompt": 8, "num_cycles": 5, "lr_decay": 0.85}
    stored["evaluation"] |= {"holdout": 0.05, "samples": 4}
    del stored["raft"]["adaptive"]
    RunFolder(tmp_path).write_config(stored)
    (tmp_path / "raft_statistics.json").write_text('{"schema": 1, "run": {}, "cycles": [], "best_cycle": null}')
    resumed = resolve_config(file, {"output_dir": str(tmp_path)}).config.model_dump(mode="json")
    assert resumed["raft"].pop("adaptive") is False
    assert all(resumed[block] == stored[block] for block in ("training", "lora", "raft", "evaluation"))
    typed = {"output_dir": str(tmp_path / "control"), "raft.selection": "uniform", "raft.control_of": str(tmp_path)}
    control = resolve_config(file, typed).config
    assert (control.training.model_dump(), control.raft.adaptive) == (stored["training"], False)


def test_fine_tuning_keeps_its_dropout():
    assert (RaftConfig(lora={"r": 8}).lora.dropout, SftConfig().lora.dropout) == (0, 0.05)
