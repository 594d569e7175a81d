"""Chooses a sweep's winner, and says which candidates validation cannot tell from it.

This module does no I/O, so benchmarks/bench_sweep.py can test the same rules on thousands of simulated sweeps.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from statistics import fmean

from haloforge.stats.comparison import Comparison, compare_outcomes
from haloforge.stats.outcomes import Outcome, make_outcomes
from haloforge.stats.paired_gain import CHANCE_LEVEL


@dataclass(frozen=True)
class Trial:
    """The result of a candidate's brief training."""

    scores: Mapping[str, float] = field(default_factory=dict)
    """Those of its newest checkpoint, by validation task. Empty if it has failed."""
    groups: Mapping[str, int] = field(default_factory=dict)
    start_score: float | None = None
    """The mean score of its starting model."""
    updates: int = 0
    seconds: float = 0.0
    """How long those updates took."""
    trouble: str = ""
    """Why it failed, or had to roll back."""

    @property
    def score(self) -> float:
        return fmean(self.scores.values())

    @property
    def outcomes(self) -> dict[str, Outcome]:
        return make_outcomes(self.scores, self.groups)


def rank_trials(trials: Mapping[str, Trial]) -> list[str]:
    """Return the names of the candidates that have a score, the winner first. Ties go to the earliest.

    A candidate that has rolled back comes last: it owes its score to the run's rescue, and not to its settings.
    """
    scored = [name for name, trial in trials.items() if trial.scores]
    return sorted(scored, key=lambda name: (bool(trials[name].trouble), -trials[name].score))


def compare_with_winner(trial: Trial, winner: Trial) -> Comparison[str] | None:
    return compare_outcomes(winner.outcomes, trial.outcomes)


def list_ties(trials: Mapping[str, Trial]) -> list[str]:
    """Return the healthy candidates that are not significantly behind the winner.

    Any pair could have become winner and loser, so the level is shared among all pairs (Bonferroni).
    """
    winner, *others = rank_trials(trials)
    ties = []
    for name in others:
        comparison = compare_with_winner(trials[name], trials[winner])
        level = CHANCE_LEVEL / math.comb(1 + len(others), 2)
        is_behind = comparison is not None and comparison.gain.p_value < level
        if not (is_behind or trials[name].trouble):
            ties.append(name)
    return ties
