"""RLOO (Ahmadian et al. 2024, arXiv:2402.14740): the baseline is the mean reward of the prompt's other samples."""

from __future__ import annotations

from collections.abc import Sequence

from haloforge.run.objectives._advantages import make_objective


def compute_advantages(rewards: Sequence[float]) -> list[float]:
    total = sum(rewards)
    return [reward - (total - reward) / (len(rewards) - 1) for reward in rewards]


OBJECTIVE = make_objective(compute_advantages)
