"""Draws a token on a CPU from one random number, by inverse transform sampling.

vLLM's kernel computes Gumbel noise for every token of the vocabulary, which for a small model is a sixth of a step.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import torch
from vllm.v1.sample.ops.topk_topp_sampler import apply_top_k_top_p

MIN_VOCABULARY = 8192
"""With fewer tokens, vLLM's kernel is quick enough."""


def install_sampler(model_runner: Any) -> None:
    sampler = getattr(model_runner.sampler, "topk_topp_sampler", None)  # vLLM's other runner has its own kernels
    if sampler is not None and model_runner.model_config.get_vocab_size() >= MIN_VOCABULARY:
        sampler.forward = sample_tokens


def sample_tokens(
    logits: torch.Tensor, generators: Mapping[int, torch.Generator], k: torch.Tensor | None, p: torch.Tensor | None
) -> tuple[torch.Tensor, None]:
    """Return a token for each row of the logits (B, V), by that row's generator. Row by row, all stays in the cache."""
    tokens = []
    for number, row in enumerate(apply_top_k_top_p(logits, k, p)):
        cumulative = row.softmax(0, dtype=torch.float32).cumsum(0, dtype=torch.float64)
        point = torch.rand((), dtype=torch.float64, generator=generators.get(number)) * cumulative[-1]
        tokens.append(torch.searchsorted(cumulative[:-1], point, right=True))
    return torch.stack(tokens), None
