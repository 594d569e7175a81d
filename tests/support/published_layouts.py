"""Tiny random models whose files are laid out as the published ones of their family are."""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from typing import Any, NamedTuple

from tests.support.architectures import EXPERTS, GATED_DELTA, GRANITE, INDEXER, VISION

_WINDOW = {"layer_types": ["sliding_attention", "full_attention"], "sliding_window": 64}
_QWEN3_5_ROPE = {"rope_type": "default", "rope_theta": 1e7, "partial_rotary_factor": 0.25, "mrope_section": [2, 1, 1]}
_QWEN3_5 = {
    **{**GATED_DELTA, "linear_key_head_dim": 128, "linear_value_head_dim": 128, "full_attention_interval": 2},
    **{"mtp_num_hidden_layers": 1, "rope_parameters": _QWEN3_5_ROPE},
}
_QWEN3_5_MOE = {**_QWEN3_5, **EXPERTS, "linear_num_value_heads": 4, "shared_expert_intermediate_size": 32}
_QWEN3_5_VISION = {"depth": 1, "hidden_size": 32, "intermediate_size": 32, "num_heads": 2, "out_hidden_size": 64}
_GEMMA4_VISION = {
    **{"hidden_size": 32, "num_hidden_layers": 1, "intermediate_size": 48, "num_attention_heads": 2},
    **{"num_key_value_heads": 2, "head_dim": 16},
}
_GEMMA4 = {**_WINDOW, "global_head_dim": 64, "final_logit_softcapping": 30.0}
_LARGE_GEMMA4 = {
    **_GEMMA4,
    **{"attention_k_eq_v": True, "num_key_value_heads": 2, "num_global_key_value_heads": 1},
    **{"hidden_size_per_layer_input": 0, "use_bidirectional_attention": "vision"},
}


class Layout(NamedTuple):
    text: dict[str, Any]
    """The settings of the language model."""
    vision: dict[str, Any] | None = None
    model_type: str | None = None
    """None if it is the layout's name."""


LAYOUTS = {
    "qwen2": Layout({"tie_word_embeddings": True}),
    "qwen3": Layout({}),
    "qwen3_moe": Layout(EXPERTS),
    "qwen3_5": Layout(_QWEN3_5, _QWEN3_5_VISION),
    "qwen3_8": Layout(
        {**_QWEN3_5, "linear_num_value_heads": 6, "output_gate_type": "swish"}, _QWEN3_5_VISION, "qwen3_5"
    ),
    "qwen3_5_moe": Layout(_QWEN3_5_MOE, _QWEN3_5_VISION),
    "qwen4_exp": Layout(
        {**_QWEN3_5_MOE, **INDEXER, "output_gate_type": "sigmoid", "hc_count": 4,
         "hc_lowrank": 32, "ple_layer_ids": [1], "heads_per_ngram": 1, "ngram_vocab_size_base": 1000,
         "split_ngram_parts": 2},
        _QWEN3_5_VISION,
    ),
    "llama": Layout({}),
    "smollm3": Layout({"num_hidden_layers": 4}),  # every fourth layer has no rotary embedding
    "mistral": Layout({"sliding_window": None}),
    "mixtral": Layout({"num_local_experts": 4, "num_experts_per_tok": 2}),
    "phi3": Layout({}),
    "starcoder2": Layout({"sliding_window": 4096}),
    "falcon": Layout({"intermediate_size": 256, "num_kv_heads": 1}),
    "gpt2": Layout({}),
    "gpt_oss": Layout({**_WINDOW, "num_local_experts": 4, "num_experts_per_tok": 2}),
    "granitemoehybrid": Layout({**GRANITE, "logits_scaling": 1, "tie_word_embeddings": True}),
    "gemma3_text": Layout({**_WINDOW, "query_pre_attn_scalar": 32}),
    "gemma3": Layout({**_WINDOW, "query_pre_attn_scalar": 32}, VISION),
    "gemma4": Layout(
        {**_GEMMA4, "num_hidden_layers": 4, "layer_types": _WINDOW["layer_types"] * 2, "num_kv_shared_layers": 2,
         "use_double_wide_mlp": True, "hidden_size_per_layer_input": 32},
        _GEMMA4_VISION,
    ),
    "gemma4_31b": Layout(_LARGE_GEMMA4, _GEMMA4_VISION, "gemma4"),
    "gemma4_moe": Layout(
        {**_LARGE_GEMMA4, "enable_moe_block": True, "num_experts": 4, "top_k_experts": 2, "moe_intermediate_size": 32},
        _GEMMA4_VISION,
        "gemma4",
    ),
}  # fmt: skip


def build_published_model(folder: Path, family: str, tokenizer: Any) -> Path:
    """Write a model in bfloat16, with its tokenizer and a licence file."""
    import torch
    from safetensors.torch import load_file, save_file
    from transformers import AutoConfig, AutoModelForCausalLM, AutoModelForImageTextToText

    settings, vision, model_type = LAYOUTS[family]
    text = {
        **{"hidden_size": 64, "num_hidden_layers": 2, "intermediate_size": 128, "initializer_range": 0.08},
        **{"num_attention_heads": 2, "num_key_value_heads": 1, "head_dim": 32, "vocab_size": max(400, len(tokenizer))},
        **{f"{name}_token_id": getattr(tokenizer, f"{name}_token_id") for name in ("bos", "eos", "pad")},
        **settings,
    }
    if family == "falcon":  # its class computes these
        text = {key: value for key, value in text.items() if key not in ("head_dim", "num_key_value_heads")}
    if family == "granitemoehybrid":  # as the published one, and as llama.cpp needs it
        text["vocab_size"] += -text["vocab_size"] % 8
    if family == "gemma4":
        text["vocab_size_per_layer_input"] = text["vocab_size"]
    torch.manual_seed(0)
    parts = {"text_config": text, "vision_config": vision} if vision else text
    config = AutoConfig.for_model(model_type or family, **parts)
    kind = AutoModelForImageTextToText if vision else AutoModelForCausalLM
    kind.from_config(config).bfloat16().save_pretrained(folder)
    _restore_published_keys(folder / "config.json", text)
    tokenizer.save_pretrained(folder)
    (folder / "LICENSE").write_text("The terms of use.\n")
    weights = {name: tensor.clone() for name, tensor in load_file(folder / "model.safetensors").items()}
    if family in ("qwen3_5_moe", "qwen4_exp"):
        _fuse_experts(weights)
    if text.get("mtp_num_hidden_layers"):
        weights |= _make_draft_layer(weights)
        weights |= {name: tensor.float() for name, tensor in weights.items() if name.endswith("A_log")}
    if family == "gpt_oss":
        _quantise_experts(weights, folder / "config.json")
    if family == "gpt2":
        weights = {name.removeprefix("transformer."): tensor for name, tensor in weights.items()}
    save_file(weights, folder / "model.safetensors", {"format": "pt"})
    return folder


def _restore_published_keys(file: Path, text: dict[str, Any]) -> None:
    """Write back the keys of Granite 4, Gemma 4 and Qwen3.8 that transformers has renamed since they were published."""
    config = json.loads(file.read_text())
    part = config.get("text_config", config)
    part.pop("per_layer_config", None)
    part |= {key: text[key] for key in ("layer_types", "global_head_dim", "num_global_key_value_heads") if key in text}
    file.write_text(json.dumps(config))


def _fuse_experts(weights: dict[str, Any]) -> None:
    """Stack a layer's experts into two tensors, as Qwen3.6 is published. transformers saves each expert by itself."""
    import torch

    def stack(layer: str, projection: str) -> Any:
        names = [f"{layer}.{expert}.{projection}.weight" for expert in range(EXPERTS["num_experts"])]
        return torch.stack([weights.pop(name) for name in names])

    first_expert = ".0.down_proj.weight"
    for layer in [name.removesuffix(first_expert) for name in weights if name.endswith(first_expert)]:
        weights[f"{layer}.gate_up_proj"] = torch.cat([stack(layer, "gate_proj"), stack(layer, "up_proj")], dim=1)
        weights[f"{layer}.down_proj"] = stack(layer, "down_proj")


def _make_draft_layer(weights: dict[str, Any]) -> dict[str, Any]:
    """Return Qwen3.5's layer for multi-token prediction, which transformers does not build."""
    import torch

    last = "model.language_model.layers.1."
    draft = {name.replace(last, "mtp.layers.0."): one.clone() for name, one in weights.items() if name.startswith(last)}
    for norm in ("norm", "pre_fc_norm_embedding", "pre_fc_norm_hidden"):
        draft[f"mtp.{norm}.weight"] = torch.zeros(64, dtype=torch.bfloat16)

    mixer = {name: one.clone() for name, one in weights.items() if ".hyper_connection_mixer." in name}
    if not mixer:
        return draft | {"mtp.fc.weight": torch.zeros(64, 128, dtype=torch.bfloat16)}

    # Qwen3.8-Flash-Next has four residual streams, and mixes them in place of a last norm.
    del draft["mtp.norm.weight"]
    draft["mtp.pre_fc_norm_hidden.weight"] = torch.zeros(4 * 64, dtype=torch.bfloat16)
    draft |= {f"mtp.fc_{part}.weight": torch.zeros(64, 64, dtype=torch.bfloat16) for part in ("embedding", "hidden")}
    return draft | {name.replace("model.language_model.", "mtp."): one for name, one in mixer.items()}


def _quantise_experts(weights: dict[str, Any], config: Path) -> None:
    """Replace gpt-oss's experts with random ones in MXFP4."""
    import torch

    for name in [name for name in weights if name.endswith(("experts.gate_up_proj", "experts.down_proj"))]:
        experts, inner, outer = weights.pop(name).shape
        weights[f"{name}_blocks"] = torch.randint(256, (experts, outer, inner // 32, 16), dtype=torch.uint8)
        weights[f"{name}_scales"] = torch.full((experts, outer, inner // 32), 121, dtype=torch.uint8)
    kept = ["model.layers.*.self_attn", "model.layers.*.mlp.router", "model.embed_tokens", "lm_head"]
    quantisation = {"quantization_config": {"quant_method": "mxfp4", "modules_to_not_convert": kept}}
    config.write_text(json.dumps(json.loads(config.read_text()) | quantisation))


def dequantise_experts(model: Path, out: Path) -> Path:
    """Write a gpt-oss again with the same weights, but its experts in float32."""
    import torch
    from safetensors.torch import save_file
    from transformers import AutoModelForCausalLM

    shutil.copytree(model, out)
    loaded = AutoModelForCausalLM.from_pretrained(model, dtype=torch.float32).float()
    save_file({name: one.contiguous() for name, one in loaded.state_dict().items()}, out / "model.safetensors")
    config = json.loads((out / "config.json").read_text())
    del config["quantization_config"]
    (out / "config.json").write_text(json.dumps(config))
    return out
