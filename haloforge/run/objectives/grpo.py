"""GRPO (Shao et al. 2024, arXiv:2402.03300): rewards are standardised within each prompt. There is no KL term."""

from __future__ import annotations

from collections.abc import Sequence
from statistics import fmean, stdev

from haloforge.run.objectives._advantages import make_objective

EPSILON = 1e-4
"""Keeps nearly equal rewards from getting large advantages. The value is TRL's."""


def compute_advantages(rewards: Sequence[float]) -> list[float]:
    mean = fmean(rewards)
    deviation = stdev(rewards)
    return [(reward - mean) / (deviation + EPSILON) for reward in rewards]


OBJECTIVE = make_objective(compute_advantages)
