"""What policy-gradient objectives share: they differ only in how a prompt's rewards become advantages."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import partial

from haloforge.config import RaftBlock
from haloforge.core.records import UNDECIDED, Task, VerifiedSample
from haloforge.evaluation.verified import sort_by_prompt
from haloforge.run.eligibility import list_rewards
from haloforge.run.objectives import Objective, Selection
from haloforge.run.reports import skip_reasons
from haloforge.trainer.loss import ClippedPolicyGradient

Advantages = Callable[[Sequence[float]], list[float]]
"""Turns the rewards of one prompt's samples, which are not all equal, into their advantages."""


def make_objective(compute_advantages: Advantages) -> Objective:
    return Objective(partial(_weigh, compute_advantages), _make_loss, has_advantages=True)


def _weigh(
    compute_advantages: Advantages,
    verified: Sequence[VerifiedSample],
    tasks: Mapping[str, Task],
    raft: RaftBlock,
    _seed: int,
) -> Selection:
    """Weight each decided sample by its advantage. Skip prompts whose rewards are all equal: they have no gradient."""
    weights: dict[str, float] = {}
    for rewards in list_rewards(verified, tasks, raft):
        if len(set(rewards.values())) > 1:
            weights.update(zip(rewards, compute_advantages(list(rewards.values())), strict=True))

    kept = []
    left_out = Counter[str]()
    for judged in verified:
        if judged.sample.id in weights:
            kept.append(judged)
        else:
            left_out[judged.result.status if judged.result.status in UNDECIDED else skip_reasons.ALL_ALIKE] += 1
    return Selection(sort_by_prompt(kept), left_out, weights)


def _make_loss(raft: RaftBlock) -> ClippedPolicyGradient:
    return ClippedPolicyGradient(low=1 - raft.clip_low, high=1 + raft.clip_high, cap=raft.clip_cap)
