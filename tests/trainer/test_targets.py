"""Which layers get an adapter: tiny random models of several architectures, their files and the adapters on them."""

from __future__ import annotations

import json
import logging
import subprocess
import sys
from pathlib import Path

import pytest

from haloforge.config import RaftConfig, SftConfig
from haloforge.core.errors import BadInput
from haloforge.model.checkpoint import StartPoint
from haloforge.run.folders import output
from haloforge.trainer.targets import check_lora_settings, resolve_targets
from tests.support.architectures import MODELS, SEVEN
from tests.support.tiny_models import build_model

pytestmark = pytest.mark.xdist_group("training")

LEFT_OUT = {"lfm2": {"in_proj"}, "qwen3_5_text": {f"in_proj_{part}" for part in ("a", "b", "qkv", "z")}}
"""Linear layers without an adapter: vLLM fuses them differently. Experts are no linear layers in transformers."""


@pytest.fixture(scope="module")
def model(tmp_path_factory):
    built: dict[str, Path] = {}

    def build(kind: str) -> Path:
        if kind not in built:
            built[kind] = build_model(tmp_path_factory.mktemp(kind), kind, **MODELS[kind][0])
        return built[kind]

    return build


@pytest.mark.parametrize("kind", MODELS)
def test_the_adapter_is_on_every_linear_layer_of_the_language_model(kind, model, caplog):
    import torch
    from transformers.pytorch_utils import Conv1D

    from haloforge.trainer.model_trainer import ModelTrainer
    from haloforge.trainer.settings import TrainerSettings

    caplog.set_level(logging.INFO, logger="haloforge")
    config = resolve_targets(RaftConfig(), str(model(kind)))
    names = config.lora.target_modules
    assert names == MODELS[kind][1]
    trainer = ModelTrainer(TrainerSettings(str(model(kind)), dtype="float32", threads=1, lora_target_modules=names))

    modules = dict(trainer._base.get_decoder().named_modules())
    adapted = [name for name, module in modules.items() if hasattr(module, "lora_A")]
    bare = {
        name.rpartition(".")[2]
        for name, module in modules.items()
        if isinstance(module, (torch.nn.Linear, Conv1D)) and not name.startswith(tuple(f"{one}." for one in adapted))
    }
    assert bare == LEFT_OUT.get(kind, set())
    everywhere = [name for name, _ in trainer._model.named_parameters() if "lora_A" in name]
    assert len(everywhere) == len(adapted) > 0
    for name in {"qwen3_moe": {"the experts"}, "gemma3": {"vision"}}.get(kind, bare):
        assert name in caplog.text
    assert ("leaves out" in caplog.text) == (kind in ("qwen3_moe", "gemma3", *LEFT_OUT))


def test_a_typed_list_is_obeyed_and_one_that_fits_nothing_is_refused_with_the_models_names(model):
    start = StartPoint(str(model("phi3")))
    typed = RaftConfig.model_validate({"lora": {"target_modules": ["qkv_proj"]}})
    check_lora_settings(typed, start)
    assert resolve_targets(typed, start.base_dir) == typed
    with pytest.raises(BadInput, match=r"q_proj, v_proj.*it has o_proj, down_proj, gate_up_proj, qkv_proj"):
        check_lora_settings(SftConfig(lora={"target_modules": ["q_proj", "v_proj"]}), start)


@pytest.mark.parametrize("is_downloaded", [True, False])
def test_a_target_that_matches_nothing_is_named(tmp_path, caplog, is_downloaded):
    base = build_model(tmp_path, "llama")
    if not is_downloaded:
        (base / "model.safetensors").unlink()
    config = SftConfig(lora={"target_modules": ["q_proj", "mlp.up_proj", "dwon_proj", "lm_head"]})
    check_lora_settings(config, StartPoint(str(base)))
    assert "in lora.target_modules, dwon_proj has no effect" in caplog.text


@pytest.mark.parametrize("kind", [RaftConfig, SftConfig])
@pytest.mark.parametrize(
    ("settings", "named"),
    [
        ({}, []),
        ({"lora": {"r": 4, "alpha": 8, "use_rslora": False, "target_modules": ["v_proj", "q_proj"]}}, []),
        ({"lora": {"r": 16, "dropout": 0.2, "target_modules": "auto"}}, ["lora.r 16", "lora.dropout 0.2"]),
        ({"lora": {"alpha": 1, "target_modules": ["x"]}}, ["lora.alpha 1", "lora.target_modules ['x']"]),
        ({"method": "dora", "lora": {"use_rslora": True}}, ["lora.use_rslora True", "method dora"]),
    ],
)
def test_a_setting_that_a_continued_adapter_overrides_is_named(tmp_path, caplog, kind, settings, named):
    own = {"r": 4, "lora_alpha": 8, "lora_dropout": 0.1, "target_modules": ["q_proj", "v_proj"]}
    (tmp_path / "adapter_config.json").write_text(json.dumps(own))
    check_lora_settings(kind.model_validate(settings), StartPoint("base", str(tmp_path)))
    assert [message.partition(" has no effect")[0] for message in caplog.messages] == named


def test_a_model_without_safetensors_is_built_to_look_at(model, tmp_path):
    (tmp_path / "config.json").write_text((model("phi3") / "config.json").read_text())
    assert resolve_targets(SftConfig(), str(tmp_path)).lora.target_modules == MODELS["phi3"][1]


def test_a_usual_model_is_looked_at_without_torch(model, tmp_path):
    (tmp_path / "config.json").write_text(json.dumps({"model_type": "qwen2"}))  # its weights are still on the hub
    program = (
        "import sys; from haloforge.config import SftConfig; from haloforge.trainer.targets import resolve_targets\n"
        "for folder in sys.argv[1:]: print(*resolve_targets(SftConfig(), folder).lora.target_modules)\n"
        "assert 'torch' not in sys.modules"
    )
    folders = [str(model("llama")), str(tmp_path)]
    done = subprocess.run([sys.executable, "-c", program, *folders], capture_output=True, text=True, check=True)
    assert done.stdout.splitlines() == [" ".join(SEVEN)] * 2


def test_a_run_goes_on_with_the_modules_that_it_was_begun_with(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    folder = output.OutputFolder(tmp_path / "run")
    folder.open()
    begun = RaftConfig.model_validate({"output_dir": "run", "lora": {"target_modules": SEVEN}})
    folder.write_config(begun.model_dump(mode="json"))
    folder.close()
    for typed in ({}, {"lora.target_modules": "auto"}):
        again = output.resolve_config(RaftConfig, None, {"output_dir": "run", **typed})
        assert again.config.lora.target_modules == SEVEN


@pytest.mark.parametrize("keys_are_values", [False, True])
def test_k_proj_gets_no_adapter_where_it_also_makes_the_values(tmp_path, keys_are_values):
    """vLLM would apply that adapter to the keys only."""
    layers = {"layer_types": ["sliding_attention", "full_attention"], "hidden_size_per_layer_input": 0}
    heads = {"head_dim": 32, "global_head_dim": 32, "num_global_key_value_heads": 1}
    base = build_model(tmp_path, "gemma4_text", attention_k_eq_v=keys_are_values, **layers, **heads)
    names = resolve_targets(RaftConfig(), str(base)).lora.target_modules
    assert set(MODELS["llama"][1]) - set(names) == ({"k_proj"} if keys_are_values else set())
