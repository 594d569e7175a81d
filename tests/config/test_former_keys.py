"""Settings and fields that an earlier release spelled differently still work, typed and stored."""

from __future__ import annotations

from dataclasses import replace

import pytest
import yaml

from haloforge import config as schema
from haloforge.config import ConfigLayer, RaftConfig, SftConfig
from haloforge.config.former_keys import FORMER_KEYS
from haloforge.config.raft import EARLIER_VALUES
from haloforge.core.records import Task, Turn
from haloforge.judge.tasks.prompts import parse_prompt
from haloforge.model.project_form import set_form
from haloforge.run.folders import output

FORMER_RAFT = """
output_dir: out
raft: {focus: true, open_with_reference: true, prompts_per_update: 4}
generation: {help: examples.jsonl, help_cycles: 2}
"""
CURRENT_RAFT = """
output_dir: out
raft: {dynamic_sampling: true, prefill_from_reference: true, prompts_per_update: 4}
generation: {few_shot: examples.jsonl, few_shot_cycles: 2}
"""
FORMER_SFT = """
system_prompt: Be brief.
data: {train_on_evaluation_data: true}
training: {output_dir: out, num_train_epochs: 7, per_device_train_batch_size: 5, bf16: true,
  gradient_checkpointing: true}
"""
CURRENT_SFT = """
output_dir: out
train_on_evaluation_data: true
generation: {system_prompt: Be brief.}
training: {epochs: 7, batch_size: 5}
hardware: {bf16: true, gradient_checkpointing: true}
"""
PAIRS = [(RaftConfig, FORMER_RAFT, CURRENT_RAFT), (SftConfig, FORMER_SFT, CURRENT_SFT)]


@pytest.mark.parametrize(("kind", "former", "current"), PAIRS, ids=["raft", "sft"])
def test_former_keys_work_in_a_config_and_in_a_stored_folder(kind, former, current, tmp_path, monkeypatch):
    wanted = kind.model_validate(yaml.safe_load(current))
    assert schema.resolve(kind, [ConfigLayer("file", schema.flatten(yaml.safe_load(former)))]).config == wanted
    monkeypatch.chdir(tmp_path)
    (tmp_path / "out").mkdir()
    (tmp_path / "out/resolved_config.yaml").write_text(former)
    if kind is RaftConfig:
        wanted = schema.load(kind, None, EARLIER_VALUES | schema.flatten(yaml.safe_load(current)))
    assert output.resolve_config(kind, None, {"output_dir": "out"}).config == set_form(wanted, "quoted")


def test_an_identity_with_former_keys_is_the_same_identity():
    now = schema.select_identity(RaftConfig.model_validate(yaml.safe_load(CURRENT_RAFT)))
    stored = {**now, "raft": {**now["raft"], "focus": True}}
    del stored["raft"]["dynamic_sampling"]
    assert schema.fill_defaults(stored) == now


def test_raft_and_sft_spell_what_they_share_alike():
    assert set(schema.flatten(yaml.safe_load(CURRENT_SFT))) <= set(schema.list_keys(RaftConfig))
    assert not set(FORMER_KEYS) & {*schema.list_keys(RaftConfig), *schema.list_keys(SftConfig)}


def test_the_few_shot_context_of_a_task_has_its_former_name_too():
    turns = (Turn("user", "Look."),)
    assert Task("a", "b", help=turns).few_shot == Task("a", "b", few_shot=turns).help == turns
    assert replace(Task("a", "b"), help=turns).few_shot == turns
    assert [parse_prompt({"prompt": "b", name: "Look."}).few_shot for name in ("help", "few_shot")] == [turns] * 2
