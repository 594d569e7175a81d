"""The one test by which two models are compared: their paired gain on the same tasks, with its standard error.

Three questions are asked of it, each with its own threshold:

    is a checkpoint worth selecting?        `is_promising`, on validation tasks: lenient
    has the model regressed?                `is_regression`, on validation tasks: strict
    may the report say "Better"?            `is_significant`, on test tasks: 95%
"""

from __future__ import annotations

import math
from collections.abc import Hashable, Iterable
from dataclasses import dataclass
from statistics import NormalDist

import numpy as np
from numpy.typing import NDArray

Scores = NDArray[np.float64]
"""A model's score on each task. It may be any number; NaN stands for an answer without a verdict."""
Groups = NDArray[np.intp]
"""The number of each task's group. Tasks of one group are won and lost together, so they count as one observation."""

CHANCE_LEVEL = 0.05
"""A difference with a p-value below this counts as real."""
PROMISING_Z = 1 / 3
"""Discarding a gain is as bad as selecting a regression, so a small lead is enough."""
FALSE_ALARM_RATE = 0.02
"""The chance that the first validation wrongly reports a regression. The n-th validation gets this divided by n."""

ROUNDING = 1e-12
"""Averaged scores that differ by less than this are equal."""

_NORMAL = NormalDist()


@dataclass(frozen=True)
class Gain:
    """By how much one model's mean score exceeds another's."""

    mean: float = 0.0
    error: float = 0.0
    """The standard error of `mean`, if both models were equally good."""
    z: float = 0.0
    """`mean` in standard errors, with a continuity correction."""

    @property
    def p_value(self) -> float:
        """The chance of a difference this large, in either direction, between equally good models."""
        return 2 * _NORMAL.cdf(-abs(self.z))

    @property
    def is_promising(self) -> bool:
        return self.mean >= PROMISING_Z * self.error

    @property
    def is_significant(self) -> bool:
        return self.p_value < CHANCE_LEVEL

    def is_regression(self, look: int) -> bool:
        """Whether this is a significant regression, corrected for being the run's `look`-th test."""
        return self.z < _NORMAL.inv_cdf(FALSE_ALARM_RATE / look)


def estimate_gain(scores: Scores, baseline: Scores, groups: Groups) -> Gain:
    """Compare two models on the tasks for which both have a score.

    Between equally good models, each group's difference is as likely to be negative as positive. So the variance of the
    total is the sum of their squares. For passes and failures of single tasks, that is McNemar's test.
    """
    differences = scores - baseline
    is_paired = ~np.isnan(differences)
    by_group = np.bincount(groups[is_paired], differences[is_paired])
    changes = by_group[np.abs(by_group) > ROUNDING]
    if not changes.size:
        return Gain()

    total = float(changes.sum())
    spread = math.sqrt(changes @ changes)
    # With few changes the total moves in coarse steps, which would make luck look significant.
    corrected = max(0.0, abs(total) - float(np.abs(changes).min()))
    tasks = int(is_paired.sum())
    return Gain(mean=total / tasks, error=spread / tasks, z=math.copysign(corrected / spread, total))


def make_scores(values: Iterable[float | None]) -> Scores:
    """Build an array of scores. None, an answer without a verdict, becomes NaN."""
    return np.array([math.nan if value is None else value for value in values], dtype=float)


def number_groups(names: Iterable[Hashable]) -> Groups:
    """Give equal names the same number."""
    numbers: dict[Hashable, int] = {}
    return np.array([numbers.setdefault(name, len(numbers)) for name in names], dtype=np.intp)
