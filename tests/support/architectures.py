"""Settings of tiny models of several architectures, and the layers of each that get an adapter."""

from __future__ import annotations

SEVEN = ("q_proj", "k_proj", "v_proj", "o_proj", "gate_proj", "up_proj", "down_proj")
ATTENTION = SEVEN[:4]
GATED_DELTA = {
    "head_dim": 32,
    "layer_types": ["linear_attention", "full_attention"],
    **{"linear_key_head_dim": 16, "linear_value_head_dim": 16, "linear_num_key_heads": 2, "linear_num_value_heads": 2},
}
EXPERTS = {"head_dim": 32, "num_experts": 4, "num_experts_per_tok": 2, "moe_intermediate_size": 32}
INDEXER = {
    **{"indexer_n_heads": 2, "indexer_kv_heads": 1, "indexer_head_dim": 32},
    **{"indexer_budget": 2048, "indexer_compress_ratio": 4},
}
"""The part of Qwen3.8-Flash-Next that chooses which tokens to attend to."""
GPT_OSS = {"head_dim": 32, "num_local_experts": 4, "num_experts_per_tok": 2}
GRANITE = {
    **{"layer_types": ["attention"] * 2, "position_embedding_type": "rope", "shared_intermediate_size": 128},
    **{"num_local_experts": 0, "num_experts_per_tok": 0, "mamba_n_heads": 4, "logits_scaling": 4},
}
"""Granite 4 without Mamba layers, whose class is still the hybrid one."""
VISION = {
    **{"hidden_size": 32, "num_hidden_layers": 1, "intermediate_size": 48, "num_attention_heads": 2},
    **{"image_size": 28, "patch_size": 14},
}
MODELS = {
    "llama": ({}, SEVEN),
    "qwen2": ({}, SEVEN),
    "phi3": ({}, ("o_proj", "down_proj", "gate_up_proj", "qkv_proj")),
    "starcoder2": ({}, (*ATTENTION, "c_fc", "c_proj")),
    "gpt2": ({}, ("c_attn", "c_fc", "c_proj")),
    "lfm2": (
        {"layer_types": ["conv", "full_attention"]},
        ("q_proj", "k_proj", "v_proj", "out_proj", "w1", "w2", "w3"),
    ),
    "qwen3_5_text": (GATED_DELTA, (*SEVEN, "out_proj")),
    "qwen3_moe": (EXPERTS, ATTENTION),
    "gemma3": ({"head_dim": 32, "vision_config": VISION, "vocab_size": 400}, SEVEN),
}
