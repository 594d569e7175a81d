"""The predecessors' names work, and names that haloforge has removed are errors that say what to use."""

from __future__ import annotations

import pytest
import yaml

from haloforge import config as schema
from haloforge.config import RaftConfig, SftConfig
from haloforge.config.other_names import OTHER_KEYS
from haloforge.core.errors import BadInput
from haloforge.core.removed_names import REMOVED_NAMES
from haloforge.judge import verifiers

KNOWN_KEYS = {*schema.list_keys(RaftConfig), *schema.list_keys(SftConfig)}


def test_halo_forges_keys_set_ours(tmp_path):
    file = tmp_path / "sft.yaml"
    file.write_text(
        "training: {output_dir: out, num_train_epochs: 7, per_device_train_batch_size: 5, bf16: true,\n"
        "  gradient_checkpointing: true}\nhardware: {attn_implementation: eager}"
    )
    ours = {"output_dir": "out", "training.epochs": 7, "training.batch_size": 5, "hardware.bf16": True}
    ours |= {"hardware.gradient_checkpointing": True, "model.attn_implementation": "eager"}
    assert schema.load(SftConfig, file) == schema.load(SftConfig, None, ours)


@pytest.mark.parametrize(
    "text",
    [
        "threshold: 0.3\nkeep: 0.4\nmin_samples_per_cycle: 9",
        "reward_threshold: 0.3\nkeep_percent: 0.4\nraft: {min_samples_per_cycle: 9}",
    ],
)
def test_halo_forges_keys_for_raft_take_effect(tmp_path, text):
    file = tmp_path / "raft.yaml"
    file.write_text(f"base_model: m\nsamples: 3\ntemperature: 0.2\nmax_new_tokens: 50\nsystem_prompt: Hi\n{text}")
    raft = {"reward_threshold": 0.3, "keep_top_percent": 0.4, "min_samples": 9, "samples_per_prompt": 3}
    generation = {"temperature": 0.2, "max_new_tokens": 50, "system_prompt": "Hi"}
    assert schema.load(RaftConfig, file) == RaftConfig(model="m", raft=raft, generation=generation)


@pytest.mark.parametrize("name", ["model", "model.name"])
def test_base_model_may_not_contradict_the_model(name):
    with pytest.raises(BadInput, match="set twice, once as base_model"):
        schema.load(RaftConfig, None, {name: "a", "base_model": "b"})


def test_other_and_removed_names_mean_nothing_else():
    assert set(OTHER_KEYS.values()) <= KNOWN_KEYS
    assert not {*OTHER_KEYS, *REMOVED_NAMES} & KNOWN_KEYS


@pytest.mark.parametrize(
    ("kind", "typed", "advice"),
    [
        (RaftConfig, {"raft.focus": True}, "use raft.dynamic_sampling"),
        (RaftConfig, {"raft.sample_weight": "relative"}, "rloo for relative"),
        (RaftConfig, {"verifier.args": {"trl_form": True}}, "trl_form was removed"),
    ],
)
def test_a_removed_setting_is_refused_with_its_name_of_today(kind, typed, advice):
    with pytest.raises(BadInput, match=advice):
        schema.load(kind, None, typed)


@pytest.mark.parametrize("module", ["haloforge.core.records", "haloforge.judge.verifiers"])
def test_a_removed_class_is_refused_with_its_name_of_today(module):
    with pytest.raises(ImportError, match="Prompt was removed; in its place, use Task"):
        exec(f"from {module} import Prompt")


def test_a_copy_of_the_config_that_an_earlier_run_stored_is_a_config(tmp_path):
    stored = RaftConfig().model_dump(mode="json")
    del stored["raft"]["dynamic_sampling"]
    stored["raft"] |= {"focus": True, "sample_weight": "relative"}
    stored["hardware"]["attn_implementation"] = "eager"
    stored["verifier"]["args"] = {"trl_form": True}
    (tmp_path / "copy.yaml").write_text(yaml.safe_dump(stored))

    today = {"raft.dynamic_sampling": True, "raft.objective": "rloo", "model.attn_implementation": "eager"}
    assert (
        schema.load(RaftConfig, tmp_path / "copy.yaml").model_dump()
        == schema.load(RaftConfig, None, today).model_dump()
    )


def test_the_imports_of_halo_forges_documents_work():
    from halo_forge.data.llm_generate import TopicSpec, TrainingDataGenerator, get_backend  # noqa: F401
    from halo_forge.data.loaders import HumanEvalPlusLoader, LiveCodeBenchLoader  # noqa: F401
    from halo_forge.rlvr.verifiers import GCCVerifier
    from halo_forge.rlvr.verifiers.base import RewardLevel, Verifier, VerifyResult  # noqa: F401

    assert GCCVerifier is verifiers.GCCVerifier
