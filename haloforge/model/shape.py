"""Reads a language model's dimensions from its config.json, and estimates its weights, KV cache and activations."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from math import ceil
from pathlib import Path
from typing import Any, Literal

from haloforge.core.errors import BadInput
from haloforge.model.metadata import read_text_config

PROJECTIONS = ("q_proj", "k_proj", "v_proj", "o_proj", "gate_proj", "up_proj", "down_proj")
"""The short names of the linear layers in models like Llama and Qwen."""
LAYER_ACTIVATION_BYTES = (72, 16)
"""The bytes that a decoder layer keeps for the backward pass, per token and per unit of (hidden size, MLP width).

They allow for any architecture, for dropout, and for inputs that are kept in float32.
"""
LAYER_BACKWARD_BYTES = (16, 7)
"""Additional bytes that a layer needs while its gradients are computed, in the same units."""
StepKind = Literal["any", "LoRA", "LoRA with dropout"]
"""The kind of training step. For the types in _TRACED_TYPES, a BF16 LoRA on a GPU keeps about half the bytes above."""
TRACED_MARGIN = 1.05
"""The safety factor on activation sizes that come from traces."""
BLOCK_TOKENS = 16
"""vLLM allocates its KV cache in blocks of this many tokens."""
STATES_PER_SAMPLE = 2
"""How many states vLLM keeps per sample for a stateful layer when it caches prefixes."""


class UnknownModelSize(BadInput):
    """A config.json does not say how large its model is."""


@dataclass(frozen=True, slots=True)
class ModelShape:
    """The dimensions of a decoder, from its config.json."""

    hidden: int
    layers: int
    heads: int
    kv_heads: int
    head_dim: int
    mlp_width: int
    """The inner size of one MLP."""
    mlp_matrices: int
    """The number of matrices in one MLP: three with a gate, otherwise two."""
    vocabulary: int
    experts: int
    """The number of MLPs in a layer; 1 for a dense model."""
    active_experts: int
    """The number of MLPs that each token passes through."""
    tied_embeddings: bool
    """Whether the output head shares the embedding's weights."""
    window_layers: int = 0
    """Layers that attend to the last `window` tokens only."""
    window: int = 0
    state_layers: int = 0
    """Layers that carry a state of `state_bytes` in place of keys and values: linear attention, Mamba."""
    state_bytes: int = 0
    layer_embeddings: int = 0
    """The number of weights in per-layer embeddings, as in the small Gemma 4 models and Qwen3.8-Flash-Next."""
    other_weights: int = 0
    """Weights that some layers have beyond the usual ones."""
    model_type: str = ""

    @property
    def weights(self) -> int:
        """The number of parameters, without norms and biases."""
        attention = 2 * self.hidden * (self.heads + self.kv_heads) * self.head_dim
        return self.layers * attention + self.mlp_weights + self.other_weights + self.embeddings

    @property
    def mlp_weights(self) -> int:
        """Weights of all layers' MLPs or experts."""
        return self.layers * self.mlp_matrices * self.hidden * self.mlp_width * self.experts

    @property
    def embeddings(self) -> int:
        """Weights of the embedding and the output head."""
        return self.vocabulary * self.hidden * (1 if self.tied_embeddings else 2) + self.layer_embeddings

    def count_kv_bytes(self, bytes_each: int) -> int:
        """Return the bytes of one token's keys and values, in all layers that have any."""
        return 2 * (self.layers - self.state_layers) * self.kv_heads * self.head_dim * bytes_each

    def lay_out_cache(self, tokens: int, bytes_each: int) -> tuple[int, int]:
        """Return the bytes of a block in vLLM's KV cache, and the number of blocks that a sample of `tokens` needs.

        A block serves a group of layers of one kind. All groups are equally large, and a state fills a whole block
        (vllm/v1/core/kv_cache_utils.py).
        """
        token_bytes = 2 * self.kv_heads * self.head_dim * bytes_each
        block_tokens = BLOCK_TOKENS * max(1, ceil(self.state_bytes / (BLOCK_TOKENS * token_bytes)))

        full_blocks = ceil(tokens / block_tokens)
        layers_and_blocks = [
            (self.layers - self.window_layers - self.state_layers, full_blocks),
            (self.window_layers, min(full_blocks, ceil(self.window / block_tokens) + 1)),
            (self.state_layers, STATES_PER_SAMPLE),
        ]
        group_size = min(layers for layers, _ in layers_and_blocks if layers)
        block_bytes = group_size * block_tokens * token_bytes
        sample_blocks = sum(ceil(layers / group_size) * blocks for layers, blocks in layers_and_blocks)
        return block_bytes, sample_blocks

    def count_lora_parameters(self, rank: int) -> int:
        """Return the number of parameters of a LoRA on all projections."""
        sides = 4 * self.hidden + 2 * (self.heads + self.kv_heads) * self.head_dim
        sides += self.mlp_matrices * (self.hidden + self.mlp_width)
        return rank * self.layers * sides

    def activations(self, tokens: int, checkpointing: bool, step: StepKind = "any") -> int:
        """Return the bytes that a training step holds in its backward pass, without logits."""

        def count_token_bytes(per_hidden_unit: int, per_mlp_unit: int) -> int:
            return per_hidden_unit * self.hidden + per_mlp_unit * self.mlp_width * self.active_experts

        layer_bytes = count_token_bytes(*LAYER_ACTIVATION_BYTES)
        backward_bytes = count_token_bytes(*LAYER_BACKWARD_BYTES)
        if step != "any" and self.model_type in _TRACED_TYPES:
            attention = (self.heads + self.kv_heads) * self.head_dim * _TRACED_TYPES[self.model_type]
            dropout = 18 * self.hidden + 2 * self.mlp_width if step == "LoRA with dropout" else 0
            layer_bytes = int(TRACED_MARGIN * (12 * self.hidden + attention + 8 * self.mlp_width + dropout))
            backward_bytes = backward_bytes // 2

        # With gradient checkpointing, only each layer's 16-bit input is stored, plus one recomputed layer.
        stored_bytes = layer_bytes + 2 * self.hidden * self.layers if checkpointing else layer_bytes * self.layers
        return tokens * (stored_bytes + backward_bytes)


def read_model_shape(model_dir: str | Path) -> ModelShape:
    """Read a model's sizes from its config.json. Raises BadInput if one is missing."""
    return parse_model_shape(read_text_config(model_dir))


def parse_model_shape(config: Mapping[str, Any]) -> ModelShape:
    """Parse the sizes in the language model's part of a config.json. Raises BadInput if one is missing."""
    hidden = _read_size(config, "hidden_size", "n_embd", "d_model")
    layers = _read_size(config, "num_hidden_layers", "n_layer", "n_layers")
    heads = _read_size(config, "num_attention_heads", "n_head", "n_heads")
    kv_heads = config.get("num_key_value_heads") or config.get("num_kv_heads")
    if not kv_heads:
        kv_heads = 1 if config.get("multi_query") else heads

    experts = next((config[key] for key in EXPERT_COUNT_KEYS if config.get(key)), 1)
    active_experts = 1
    mlp_width = config.get("intermediate_size") or 4 * hidden
    if experts > 1:
        active_experts = config.get("num_experts_per_tok") or config.get("top_k_experts") or 1
        mlp_width = config.get("moe_intermediate_size") or mlp_width

    vocabulary = config.get("vocab_size") or 0
    layer_embedding_width = config.get("hidden_size_per_layer_input") or 0

    layer_types = _count_layer_types(config, layers)
    state_bytes = _measure_state(config)
    state_layers = layer_types["linear_attention"] + layer_types["mamba"] if state_bytes else 0
    window = config.get("sliding_window") or 0

    ngram_rows = len(config.get("ple_layer_ids") or ()) * config.get("ngram_vocab_size_base", 0)
    ngram_embeddings = ngram_rows * (config.get("ple_embed_dim") or hidden)
    other_weights = _count_gemma4_weights(config, layers, layer_types["sliding_attention"])
    other_weights += _count_qwen3_5_weights(config, layers, state_layers)

    return ModelShape(
        hidden,
        layers,
        heads,
        kv_heads=kv_heads,
        head_dim=config.get("head_dim") or hidden // heads,
        mlp_width=mlp_width,
        mlp_matrices=2 if config.get("model_type") in _WITHOUT_GATE else 3,
        vocabulary=vocabulary,
        experts=experts,
        active_experts=active_experts,
        tied_embeddings=bool(config.get("tie_word_embeddings")),
        window_layers=layer_types["sliding_attention"] if window else 0,
        window=window,
        state_layers=state_layers,
        state_bytes=state_bytes if state_layers else 0,  # a Granite without Mamba layers still names their sizes
        layer_embeddings=layers * vocabulary * layer_embedding_width + ngram_embeddings,
        model_type=str(config.get("model_type")),
        other_weights=other_weights,
    )


def _count_gemma4_weights(config: Mapping[str, Any], layers: int, window_layers: int) -> int:
    """Count what Gemma 4 adds: wider heads in full attention, further MLPs, and projections of per-layer embeddings."""
    if not str(config.get("model_type")).startswith("gemma4"):
        return 0
    wider_heads = config["num_attention_heads"] * (config.get("global_head_dim", 512) - config.get("head_dim", 256))
    doubled = config.get("num_kv_shared_layers", 0) if config.get("use_double_wide_mlp") else 0
    mlps = doubled + (layers if config.get("enable_moe_block") else 0)
    width = mlps * config["intermediate_size"] + layers * (config.get("hidden_size_per_layer_input") or 0)
    return int(config["hidden_size"] * (2 * (layers - window_layers) * wider_heads + 3 * width))


def _count_qwen3_5_weights(config: Mapping[str, Any], layers: int, state_layers: int) -> int:
    """Count what Qwen3.5 and its successors add: wider linear attention, gates on attention, and a shared expert."""
    if not str(config.get("model_type")).startswith(("qwen3_5", "qwen4_exp")):
        return 0
    head_dim = config.get("head_dim", 256)
    queries = config["num_attention_heads"] * head_dim
    usual_width = 2 * (queries + config.get("num_key_value_heads", 0) * head_dim)

    linear_keys = config.get("linear_num_key_heads", 16) * config.get("linear_key_head_dim", 128)
    linear_values = config.get("linear_num_value_heads", 32) * config.get("linear_value_head_dim", 128)
    width = state_layers * (2 * linear_keys + 3 * linear_values - usual_width)
    width += (layers - state_layers) * queries
    width += layers * 3 * config.get("shared_expert_intermediate_size", 0)
    return int(config["hidden_size"] * width)


def _count_layer_types(config: Mapping[str, Any], layers: int) -> Counter[str]:
    """Count the layers of each type. A missing `layer_types` is filled in as transformers does it."""
    if config.get("layer_types"):
        return Counter(config["layer_types"])
    if interval := config.get("full_attention_interval"):
        return Counter(linear_attention=layers - layers // interval)
    interval = config.get("sliding_window_pattern") or _FULL_ATTENTION_INTERVALS.get(str(config.get("model_type")))
    if isinstance(interval, int):
        return Counter(sliding_attention=layers - layers // interval)
    return Counter(sliding_attention=0 if "use_sliding_window" in config else layers)


def _measure_state(config: Mapping[str, Any]) -> int:
    """Return the bytes of one layer's state (convolution inputs in 16 bits, the rest in 32), or 0 if unknown."""
    if heads := config.get("linear_num_value_heads"):
        key = config.get("linear_key_head_dim", 128)
        value = config.get("linear_value_head_dim", 128)
        width = 2 * config.get("linear_num_key_heads", heads) * key + heads * value
        return int(2 * width * (config.get("linear_conv_kernel_dim", 4) - 1) + 4 * heads * key * value)

    if all(isinstance(config.get(f"mamba_{key}"), int) for key in ("n_heads", "d_head", "d_state")):
        inner = config["mamba_n_heads"] * config["mamba_d_head"]
        state = config["mamba_d_state"]
        width = inner + 2 * config.get("mamba_n_groups", 1) * state
        return int(2 * width * (config.get("mamba_d_conv", 4) - 1) + 4 * inner * state)
    return 0


_TRACED_TYPES = {"llama": 4, "mistral": 4, "qwen2": 4, "qwen3": 8}
"""By model type: the bytes that a layer keeps per query and key dimension (tests/rehearsals/card checks them)."""
_FULL_ATTENTION_INTERVALS = {"gemma2": 2, "gemma3": 6, "gemma3_text": 6, "gemma4": 6, "gpt_oss": 2}
_WITHOUT_GATE = {"falcon", "gpt2", "gpt_bigcode", "gpt_neo", "gpt_neox", "gptj", "opt", "phi", "starcoder2"}
EXPERT_COUNT_KEYS = ("num_experts", "num_local_experts", "n_routed_experts")
"""Keys of a config.json that count the MLPs of a layer."""


def _read_size(config: Mapping[str, Any], *names: str) -> int:
    for name in names:
        if isinstance(config.get(name), int) and config[name] > 0:
            return int(config[name])
    raise UnknownModelSize(
        f"the model's config.json has none of {', '.join(names)}, so its memory cannot be estimated: add one"
    )
