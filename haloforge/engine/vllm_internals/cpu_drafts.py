"""Speculative decoding on a CPU: vLLM's proposer for our drafts, and the check of those drafts.

Each token is drawn by the ordinary sampler, and a draft stands only as far as it equals what is drawn. So a seed gives
the same answer whatever was drafted. vLLM's rejection sampler keeps only the distribution, and is slow on a CPU.
"""

from __future__ import annotations

import sys
from dataclasses import replace
from functools import partial
from itertools import accumulate
from typing import Any

import torch
from vllm.v1.outputs import SamplerOutput
from vllm.v1.sample.rejection_sampler import PLACEHOLDER_TOKEN_ID

from haloforge.engine.drafts import Drafter


class Proposer:
    """The class that vLLM's method `custom_class` builds."""

    def __init__(self, _config: Any) -> None:
        self._drafter = Drafter()
        self._runner: Any = None

    def load_model(self, _model: Any) -> None:
        """vLLM calls this on every proposer."""

    def attach(self, runner: Any) -> None:
        self._runner = runner
        runner.rejection_sampler = partial(check_drafts, runner.sampler)
        # Otherwise, one answer near the end of the context gives every request of its batch a draft of zeros.
        runner.effective_drafter_max_model_len = sys.maxsize

    def propose(self, sampled: list[list[int]], lengths: Any, token_ids: Any, **_: Any) -> list[list[int]]:
        """Return a draft for each request of the batch.

        Args:
            sampled: the tokens of the last step.
            lengths: (B,) the tokens of each request's prompt and answer, with those of the last step.
            token_ids: (B, max_model_len) these tokens.
        """
        batch = self._runner.input_batch
        for row, id_ in enumerate(batch.req_ids):
            if id_ not in self._drafter:
                self._drafter.begin(id_, token_ids[row, : lengths[row] - len(sampled[row])].tolist())
        self._drafter.observe(dict(zip(batch.req_ids, sampled, strict=True)))

        if _needs_logprobs(batch.sampling_metadata):
            return [[] for _ in sampled]
        return [self._drafter.draft(id_) for id_ in batch.req_ids]


def check_drafts(sampler: Any, drafts: Any, _draft_probs: None, logits: torch.Tensor, metadata: Any) -> SamplerOutput:
    """Draw each request's next token, and a further one for as long as the last equals its draft's.

    Args:
        drafts: vLLM's SpecDecodeMetadata.
        logits: one row for each request, followed by one for each token of its draft.
        metadata: vLLM's SamplingMetadata of the requests.
    """
    counts = drafts.num_draft_tokens
    if not any(counts):
        return sampler(logits, metadata)

    guesses = [draft.tolist() for draft in drafts.draft_token_ids.split(counts)]
    first_rows = [0, *accumulate(count + 1 for count in counts[:-1])]
    first_output = sampler(logits[first_rows], metadata)
    if _needs_logprobs(metadata):  # such a request has joined the batch since the drafts were made
        return first_output

    tokens = torch.full((len(counts), 1 + max(counts)), PLACEHOLDER_TOKEN_ID, dtype=torch.int32)
    tokens[:, :1] = first_output.sampled_token_ids
    going_on = list(range(len(counts)))
    for position in range(max(counts)):
        drawn = tokens[:, position].tolist()
        going_on = [request for request in going_on if position < counts[request]]
        going_on = [request for request in going_on if drawn[request] == guesses[request][position]]
        if not going_on:
            break
        rows = [first_rows[request] + position + 1 for request in going_on]
        output = sampler(logits[rows], _select_requests(metadata, going_on))
        tokens[going_on, position + 1] = output.sampled_token_ids[:, 0]
    return SamplerOutput(tokens, logprobs_tensors=None)


def _needs_logprobs(metadata: Any) -> bool:
    """Whether any request of the batch does. They are returned for only one token a step."""
    return metadata.max_num_logprobs is not None


def _select_requests(metadata: Any, requests: list[int]) -> Any:
    """Return the sampling settings of some requests. It covers those that `RequestCodec.build_params` sets."""
    generators = metadata.generators
    return replace(
        metadata,
        temperature=None if metadata.temperature is None else metadata.temperature[requests],
        top_p=None if metadata.top_p is None else metadata.top_p[requests],
        generators={row: generators[request] for row, request in enumerate(requests) if request in generators},
    )
