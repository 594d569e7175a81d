"""The losses of SFT, RAFT and `sample_weight: relative`, from the log-probabilities of the answers' tokens."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from torch import Tensor

RAISED_RATIOS, LOWERED_RATIOS = (0.0, 1.28), (0.8, 3.0)
"""A token is trained on while its probability is within these multiples of the sampler's."""


def sum_losses(logprobs: Tensor, weights: Tensor | None = None, sampled_logprobs: Tensor | None = None) -> Tensor:
    """Return the weighted cross-entropy, or with the sampler's log-probabilities the policy gradient's surrogate.

    All arguments have a value for each token.
    """
    if weights is None:
        return -logprobs.sum()
    if sampled_logprobs is not None:
        weights = weights * mask_ratios(logprobs.detach(), sampled_logprobs, weights)
    return -(weights * logprobs).sum()


def mask_ratios(logprobs: Tensor, sampled_logprobs: Tensor, advantages: Tensor) -> Tensor:
    """Return each token's importance ratio, or 0 if it has moved far enough. One that nobody sampled (NaN) gets 1.

    Without this, a wrong answer's gradient would grow as its probability falls, until nothing else counted.
    """
    ratios = (logprobs - sampled_logprobs).exp().nan_to_num(1.0)
    may_rise, may_fall = ((low < ratios) & (ratios < high) for low, high in (RAISED_RATIOS, LOWERED_RATIOS))
    return ratios * may_rise.where(advantages > 0, may_fall)
