"""Widens a dense Granite 4 into a Llama that gives the same answers: granite-4.0-350m becomes 7.5B weights.

Every hidden unit is repeated, and the weights that read it are divided by the number of copies. So a job has a 7B's
cost with real answers and pass rates, and needs no large download. Granite's multipliers are folded into the weights.
"""

from __future__ import annotations

import json
import math
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import torch
from safetensors.torch import load_file, save_file
from transformers import AutoConfig, LlamaConfig

HIDDEN_COPIES = 4
MLP_COPIES = 8
KV_COPIES = 2
"""Fewer than HIDDEN_COPIES, so that the KV cache is as large as that of Qwen2.5-7B."""
KEPT_SETTINGS = (
    "bos_token_id",
    "eos_token_id",
    "pad_token_id",
    "hidden_act",
    "max_position_embeddings",
    "num_hidden_layers",
    "rms_norm_eps",
    "rope_parameters",
    "vocab_size",
)

Weights = dict[str, torch.Tensor]


def widen(source: Path, output: Path) -> None:
    """Write the wide model, one layer to a file, so that it never has to fit into RAM."""
    small = AutoConfig.from_pretrained(source)
    weights = load_file(source / "model.safetensors")

    output.mkdir()
    for file in source.iterdir():
        if file.suffix in (".json", ".jinja", ".txt"):  # the tokenizer and the chat template
            shutil.copyfile(file, output / file.name)
    _widen_config(small).save_pretrained(output)

    file_of: dict[str, str] = {}
    for number, shard in enumerate(_widen_weights(weights, small)):
        name = f"model-{number:05}.safetensors"
        save_file({key: weight.bfloat16().contiguous() for key, weight in shard.items()}, output / name)
        file_of |= dict.fromkeys(shard, name)
    (output / "model.safetensors.index.json").write_text(json.dumps({"metadata": {}, "weight_map": file_of}))


def _widen_config(small: Any) -> LlamaConfig:
    return LlamaConfig(
        **{name: getattr(small, name) for name in KEPT_SETTINGS},
        architectures=["LlamaForCausalLM"],
        dtype="bfloat16",
        tie_word_embeddings=False,
        head_dim=small.hidden_size // small.num_attention_heads,
        hidden_size=HIDDEN_COPIES * small.hidden_size,
        intermediate_size=MLP_COPIES * small.shared_intermediate_size,
        num_attention_heads=HIDDEN_COPIES * small.num_attention_heads,
        num_key_value_heads=KV_COPIES * small.num_key_value_heads,
    )


def _widen_weights(weights: Weights, small: Any) -> Iterator[Weights]:
    embedding = weights["model.embed_tokens.weight"]
    yield {"model.embed_tokens.weight": (embedding * small.embedding_multiplier).repeat(1, HIDDEN_COPIES)}
    yield {
        "model.norm.weight": weights["model.norm.weight"].repeat(HIDDEN_COPIES),
        "lm_head.weight": _repeat(embedding / small.logits_scaling, outputs=1, inputs=HIDDEN_COPIES),
    }

    for number in range(small.num_hidden_layers):
        prefix = f"model.layers.{number}."
        layer = {
            key.removeprefix(prefix).removesuffix(".weight"): weight.float()
            for key, weight in weights.items()
            if key.startswith(prefix)
        }
        yield {f"{prefix}{name}.weight": weight for name, weight in _widen_layer(layer, small).items()}


def _widen_layer(layer: Weights, small: Any) -> Weights:
    # Llama divides attention scores by the root of a head's size, where Granite has a multiplier.
    query_scale = small.attention_multiplier * math.sqrt(small.hidden_size // small.num_attention_heads)
    query = _repeat(layer["self_attn.q_proj"] * query_scale, outputs=1, inputs=HIDDEN_COPIES)
    # Each head appears HIDDEN_COPIES times among the inputs of o_proj, once `_repeat_heads` has run.
    output_scale = small.residual_multiplier / HIDDEN_COPIES
    attention_output = _repeat(layer["self_attn.o_proj"] * output_scale, outputs=HIDDEN_COPIES, inputs=1)
    gate, up = layer["shared_mlp.input_linear"].chunk(2)
    down = layer["shared_mlp.output_linear"] * small.residual_multiplier

    return {
        "input_layernorm": layer["input_layernorm"].repeat(HIDDEN_COPIES),
        "self_attn.q_proj": _repeat_heads(query, 0, small.num_key_value_heads),
        "self_attn.k_proj": _repeat(layer["self_attn.k_proj"], outputs=KV_COPIES, inputs=HIDDEN_COPIES),
        "self_attn.v_proj": _repeat(layer["self_attn.v_proj"], outputs=KV_COPIES, inputs=HIDDEN_COPIES),
        "self_attn.o_proj": _repeat_heads(attention_output, 1, small.num_key_value_heads),
        "post_attention_layernorm": layer["post_attention_layernorm"].repeat(HIDDEN_COPIES),
        "mlp.gate_proj": _repeat(gate, outputs=MLP_COPIES, inputs=HIDDEN_COPIES),
        "mlp.up_proj": _repeat(up, outputs=MLP_COPIES, inputs=HIDDEN_COPIES),
        "mlp.down_proj": _repeat(down, outputs=HIDDEN_COPIES, inputs=MLP_COPIES),
    }


def _repeat(weight: torch.Tensor, outputs: int, inputs: int) -> torch.Tensor:
    """Return a linear layer that reads `inputs` copies of the input, and writes `outputs` copies of the output."""
    return (weight / inputs).bfloat16().repeat(outputs, inputs)


def _repeat_heads(weight: torch.Tensor, dimension: int, kv_heads: int) -> torch.Tensor:
    """Repeat the query heads HIDDEN_COPIES times, so that each copy stays in the group of a copy of its key head."""
    groups = weight.unflatten(dimension, (kv_heads, -1))
    doubled = torch.cat([groups] * (HIDDEN_COPIES // KV_COPIES), dimension + 1)
    return torch.cat([doubled.flatten(dimension, dimension + 1)] * KV_COPIES, dimension)
