"""The losses of SFT and of the objectives in run/objectives/, from the log-probabilities of the answers' tokens."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple, Protocol

if TYPE_CHECKING:
    from torch import Tensor


class TokenLosses(NamedTuple):
    total: Tensor
    """The sum over the tokens. The trainer divides it by the tokens of the whole optimizer step."""
    clipped: Tensor | None = None
    """How many tokens clipping has left without a gradient. None: the loss does not clip."""


class Loss(Protocol):
    """A loss function. Each argument has the shape (answer tokens,). It is pickled to be sent to the trainer."""

    def __call__(
        self, logprobs: Tensor, weights: Tensor | None = None, sampled_logprobs: Tensor | None = None
    ) -> TokenLosses: ...


@dataclass(frozen=True)
class CrossEntropy:
    def __call__(
        self, logprobs: Tensor, weights: Tensor | None = None, sampled_logprobs: Tensor | None = None
    ) -> TokenLosses:
        return TokenLosses(-logprobs.sum() if weights is None else -(weights * logprobs).sum())


@dataclass(frozen=True)
class ClippedPolicyGradient:
    """Has the gradient of PPO's clipped surrogate (Schulman et al. 2017, arXiv:1707.06347). Weights are advantages.

    The bounds are on the importance ratio: a token's probability now, divided by the sampler's.
    """

    low: float
    """A token with a negative advantage is made less likely only while its ratio is above this."""
    high: float
    """A token with a positive advantage is made more likely only while its ratio is below this."""
    cap: float
    """A token with a negative advantage and a ratio above this is left out, or it would outweigh all others.

    This is the dual clip of Ye et al. 2020, arXiv:1912.09729.
    """

    def __call__(
        self, logprobs: Tensor, weights: Tensor | None = None, sampled_logprobs: Tensor | None = None
    ) -> TokenLosses:
        if (
            weights is None or sampled_logprobs is None
        ):  # reference solutions were not sampled, so they get the SFT loss
            return CrossEntropy()(logprobs, weights)

        # A prefill or a replayed row has NaN for the sampler's log-probabilities, and so gets the ratio 1.
        ratios = (logprobs.detach() - sampled_logprobs).exp().nan_to_num(1.0)
        may_rise = ratios < self.high
        may_fall = (self.low < ratios) & (ratios < self.cap)
        is_trained = may_rise.where(weights > 0, may_fall)

        # With the ratio held constant, ratio × ∇ log p is the ratio's own gradient.
        total = -(weights * (ratios * is_trained) * logprobs).sum()
        return TokenLosses(total, clipped=(~is_trained).sum())
