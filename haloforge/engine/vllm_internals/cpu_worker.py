"""vLLM's worker for CPUs, with our linear layers, sampler and drafts."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any

import torch
from vllm.model_executor.layers import utils
from vllm.v1.sample.ops.topk_topp_sampler import apply_top_k_top_p
from vllm.v1.worker.cpu_worker import CPUWorker

from haloforge.engine.vllm_internals.cpu_linear import RowSharing, choose_kernel

MIN_VOCABULARY = 8192
"""The smallest vocabulary for which our sampler is used.

vLLM's sampler draws noise for every token of the vocabulary, which takes up to a sixth of a step with a large one.
"""


class Worker(CPUWorker):
    def load_model(self, **options: Any) -> None:
        """Load the model with our kernels. They must be chosen during loading, because vLLM then drops the weights."""
        self._sharing = RowSharing()
        utils.dispatch_cpu_unquantized_gemm = partial(choose_kernel, utils.dispatch_cpu_unquantized_gemm, self._sharing)
        super().load_model(**options)
        sampler = getattr(self.model_runner.sampler, "topk_topp_sampler", None)  # vLLM's other runner has its own
        if sampler is not None and self.model_config.get_vocab_size() >= MIN_VOCABULARY:
            wants_logprobs = self.model_config.logprobs_mode == "processed_logprobs"
            sampler.forward = partial(sample_tokens, wants_logprobs=wants_logprobs)
        if self.speculative_config:
            self.model_runner.drafter.attach(self.model_runner)

    def execute_model(self, scheduler_output: Any) -> Any:
        self._sharing.begin_step()
        return super().execute_model(scheduler_output)


def sample_tokens(
    logits: torch.Tensor,
    generators: Mapping[int, torch.Generator],
    k: torch.Tensor | None,
    p: torch.Tensor | None,
    wants_logprobs: bool = False,
) -> tuple[torch.Tensor, torch.Tensor | None]:
    """Sample a token from each row of the logits (B, V) by inverse CDF. One row at a time fits in the CPU cache.

    Args:
        wants_logprobs: also return the log-probabilities (B, V) of the distribution that was sampled from.
    """
    logits = apply_top_k_top_p(logits, k, p)
    tokens = []
    for row_index, row in enumerate(logits):
        cumulative = row.softmax(0, dtype=torch.float32).cumsum(0, dtype=torch.float64)
        draw = torch.rand((), dtype=torch.float64, generator=generators.get(row_index)) * cumulative[-1]
        tokens.append(torch.searchsorted(cumulative[:-1], draw, right=True))

    logprobs = logits.log_softmax(-1, dtype=torch.float32) if wants_logprobs else None
    return torch.stack(tokens), logprobs
