"""Adapters of other trainers: an export computes what they compute, and what cannot use them says so."""

from __future__ import annotations

import json

import pytest

from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.jobs.preparation.start import require_method
from haloforge.model.checkpoint import resolve_start_point
from haloforge.model.foreign_adapters import require_usable_adapter
from haloforge.model.metadata import read_adapter_shape
from haloforge.model.rendering import load_tokenizer
from haloforge.trainer.merging import merge_adapter
from tests.support.tiny_models import build_model

WHOLE = {"modules_to_save": ["embed_tokens", "lm_head"]}


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize(
    ("more_rows", "settings"),
    [
        (2, WHOLE), (-2, WHOLE), (2, {}), (0, {"modules_to_save": ["lm_head"]}), (0, {"target_modules": ["lm_head"]}),
        (2, {"target_modules": ["embed_tokens", "lm_head"]}), (2, {"trainable_token_indices": [5]}),
    ],
)  # fmt: skip
def test_an_export_has_all_that_was_trained_on_a_tied_model(tmp_path, more_rows, settings):
    import torch
    from peft import LoraConfig, get_peft_model
    from transformers import AutoModelForCausalLM

    base, adapter, out = (tmp_path / name for name in ("base", "adapter", "out"))
    build_model(base, "llama")
    model = AutoModelForCausalLM.from_pretrained(base, dtype=torch.float32)
    assert model.lm_head.weight is model.get_input_embeddings().weight
    torch.manual_seed(0)
    model.resize_token_embeddings(model.config.vocab_size + more_rows, mean_resizing=False)
    trained = get_peft_model(model, LoraConfig(**{"r": 2, "target_modules": ["q_proj"], **settings}))
    for weight in trained.parameters():
        weight.data += 0.1 * torch.randn_like(weight) * weight.requires_grad
    trained.save_pretrained(adapter)
    tokenizer = load_tokenizer(base)
    tokenizer.add_special_tokens({"eos_token": "<new>"})
    tokenizer.save_pretrained(adapter)

    with pytest.raises(BadInput, match="--format merged"):
        require_usable_adapter(resolve_start_point(adapter), is_served=True)
    merge_adapter(str(base), adapter, out, "float32")
    ids = torch.tensor([[1, 5, model.config.vocab_size - 1]])
    assert torch.allclose(AutoModelForCausalLM.from_pretrained(out)(ids).logits, trained(ids).logits, atol=1e-4)
    assert load_tokenizer(out).eos_token == "<new>"
    assert tokenizer.eos_token_id in json.loads((out / "generation_config.json").read_text())["eos_token_id"]


def train_with_peft(base, folder, config):
    """Save an adapter with random weights, and return the model that has it."""
    import torch
    from peft import get_peft_model
    from transformers import AutoModelForCausalLM

    torch.manual_seed(0)
    trained = get_peft_model(AutoModelForCausalLM.from_pretrained(base, dtype=torch.float32), config)
    for weight in trained.parameters():
        weight.data += 0.1 * torch.randn_like(weight) * weight.requires_grad
    trained.save_pretrained(folder)
    return trained.eval()


@pytest.fixture(scope="module")
def base_model(tmp_path_factory):
    return build_model(tmp_path_factory.mktemp("base"))


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize(
    ("kind", "settings", "named"),
    [
        ("LoraConfig", {"rank_pattern": {"v_proj": 4}}, "rank_pattern"),
        ("LoraConfig", {"alpha_pattern": {"v_proj": 4}}, "alpha_pattern"),
        ("LoraConfig", {"lora_bias": True}, "lora_bias"),
        ("LoraConfig", {"bias": "lora_only"}, "bias lora_only"),
        ("LoraConfig", {"init_lora_weights": "pissa"}, "init_lora_weights pissa"),
        ("LoraConfig", {"init_lora_weights": "olora"}, "init_lora_weights olora"),
        ("LoraConfig", {"target_modules": ["q_proj", "embed_tokens"]}, "embed_tokens"),
        ("LoHaConfig", {}, "peft_type LOHA"),
        ("IA3Config", {"feedforward_modules": []}, "peft_type IA3"),
    ],
)
def test_what_the_engine_cannot_serve_is_refused_and_the_advice_to_merge_it_works(
    base_model, tmp_path, kind, settings, named
):
    import peft
    import torch
    from transformers import AutoModelForCausalLM

    config = getattr(peft, kind)(**{"target_modules": ["q_proj", "v_proj"], **settings})
    trained = train_with_peft(base_model, tmp_path / "adapter", config)

    with pytest.raises(BadInput, match=f"{named}.*--format merged"):
        require_usable_adapter(resolve_start_point(tmp_path / "adapter"), is_served=True)

    merge_adapter(str(base_model), tmp_path / "adapter", tmp_path / "merged", "float32")
    ids = torch.tensor([[1, 5, 9]])
    merged = AutoModelForCausalLM.from_pretrained(tmp_path / "merged")
    assert torch.allclose(merged(ids).logits, trained(ids).logits, atol=1e-4)


@pytest.mark.parametrize(
    ("kind", "settings", "named"),
    [
        ("LoraConfig", {"alora_invocation_tokens": [5]}, "alora_invocation_tokens"),
        ("LoraConfig", {"layer_replication": [[0, 2], [1, 2]]}, "layer_replication"),
        ("PromptTuningConfig", {"num_virtual_tokens": 2}, "PROMPT_TUNING"),
    ],
)
def test_what_cannot_be_merged_either_is_refused_without_that_advice(base_model, tmp_path, kind, settings, named):
    import peft

    train_with_peft(base_model, tmp_path, getattr(peft, kind)(task_type="CAUSAL_LM", **settings))

    with pytest.raises(BadInput, match=f"{named}.*cannot be merged"):
        require_usable_adapter(resolve_start_point(tmp_path), is_served=True)


@pytest.mark.parametrize(
    "settings",
    [
        {"target_modules": r".*\.(q|v)_proj"},
        {"target_modules": ["model.layers.0.self_attn.q_proj", "self_attn.v_proj"]},
        {"target_modules": ["q_proj", "v_proj"], "layers_to_transform": [1], "init_lora_weights": "gaussian"},
    ],
)
def test_plain_lora_is_served_however_it_names_its_modules(base_model, tmp_path, settings):
    from peft import LoraConfig

    train_with_peft(base_model, tmp_path, LoraConfig(r=2, **settings))

    require_usable_adapter(resolve_start_point(tmp_path), is_served=True)
    assert read_adapter_shape(tmp_path) == (2, ("q_proj", "v_proj"))


def test_a_run_refuses_lora_on_the_output_head(base_model, tmp_path):
    from peft import LoraConfig

    trained = train_with_peft(base_model, tmp_path, LoraConfig(target_modules=["q_proj", "lm_head"]))
    trained.save_pretrained(tmp_path, save_embedding_layers=False)

    with pytest.raises(BadInput, match=r"output head.*--format merged"):
        require_method(RaftConfig(), resolve_start_point(tmp_path))
