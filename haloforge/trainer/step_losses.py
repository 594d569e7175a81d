"""Collects the loss and the entropy that an update's steps compute anyway. Importing this module loads torch.

Separate passes before and after each small update would add up to two thirds to its time.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import ceil
from typing import Any, NamedTuple

from torch import Tensor
from transformers import TrainerCallback

from haloforge.trainer.ranks import gather_from_ranks
from haloforge.trainer.scoring import Losses


class _Sums(NamedTuple):
    tokens: int
    loss: float
    entropy: float


class StepLosses(TrainerCallback):
    """The figures are of all ranks, and unweighted whatever the objective is. A tempered loss gives tempered ones."""

    def __init__(self) -> None:
        self._steps: list[_Sums] = []
        self._passes: list[_Sums] = []

    @property
    def wants_entropy(self) -> bool:
        """Only the first step's entropy is reported, because it costs a pass over all logits."""
        return not self._steps

    def add_pass(self, logprobs: Tensor, entropies: Tensor) -> None:
        """Take the log-probabilities (K,) of a pass's labels, and the entropies (K,) at their places."""
        self._passes.append(_Sums(len(logprobs), -float(logprobs.detach().sum()), float(entropies.detach().sum())))

    def on_step_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._steps.append(_add_up(gather_from_ranks(_add_up(self._passes))))
        self._passes = []

    @property
    def entropy(self) -> float:
        return self._steps[0].entropy / self._steps[0].tokens

    def summarise(self) -> Losses:
        """Return the losses of the first and of the last half of the steps, each with the first step's entropy."""
        half = ceil(len(self._steps) / 2)
        first_half = _add_up(self._steps[:half])
        last_half = _add_up(self._steps[-half:])
        return Losses(
            before=first_half.loss / first_half.tokens,
            after=last_half.loss / last_half.tokens,
            entropy_before=self.entropy,
            entropy=self.entropy,
        )


def _add_up(parts: Sequence[_Sums]) -> _Sums:
    return _Sums(
        tokens=sum(part.tokens for part in parts),
        loss=sum(part.loss for part in parts),
        entropy=sum(part.entropy for part in parts),
    )
