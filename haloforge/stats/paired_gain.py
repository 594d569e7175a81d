"""The one test by which two models are compared: their paired gain on the same tasks, with its interval.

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

BISECTIONS = 30
"""They find an end of an interval to a billionth of the range of the scores."""

_NORMAL = NormalDist()
_CRITICAL_Z = _NORMAL.inv_cdf(1 - CHANCE_LEVEL / 2)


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
        return self.is_promising_among(1)

    def is_promising_among(self, candidates: int) -> bool:
        """The best of several candidates leads by luck more often than a single run, so it needs a larger lead."""
        return self.mean >= PROMISING_Z * (1 + math.log(candidates)) * self.error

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
    corrected = max(0.0, abs(total) - _find_correction(changes))
    tasks = int(is_paired.sum())
    return Gain(mean=total / tasks, error=spread / tasks, z=math.copysign(corrected / spread, total))


def bound_gain(scores: Scores, baseline: Scores, groups: Groups, largest_change: float) -> tuple[float, float]:
    """Return the 95% interval of the gain: the true gains that the test does not reject.

    So the interval excludes 0 exactly if the gain is significant. Every task must have both scores.

    Args:
        largest_change: the most by which a task's score can rise or fall.
    """
    gain = estimate_gain(scores, baseline, groups)
    sizes = np.bincount(groups)
    changes = np.bincount(groups, scores - baseline)
    correction = _find_correction(changes)

    def is_rejected(true_gain: float) -> bool:
        residuals = changes - true_gain * sizes
        # A true gain that is not between 0 and the observed one may come from a few large changes that these tasks
        # happen to lack, and which add variance. Without it, equal scores on all tasks would give no width.
        unseen = max(0.0, true_gain - max(0.0, gain.mean), min(0.0, gain.mean) - true_gain)
        variance = residuals @ residuals + (sizes @ sizes) * unseen * (largest_change - abs(true_gain))
        return bool(abs(residuals.sum()) - correction > _CRITICAL_Z * math.sqrt(variance))

    def find_end(limit: float) -> float:
        """Bisect between the observed gain and the limit. The test has already decided on which side of 0 to look."""
        inside = gain.mean
        outside = limit
        if min(inside, outside) <= 0 <= max(inside, outside):
            inside, outside = (inside, 0.0) if gain.is_significant else (0.0, outside)

        for _ in range(BISECTIONS):
            middle = (inside + outside) / 2
            if is_rejected(middle):
                outside = middle
            else:
                inside = middle
        return inside

    return find_end(-largest_change), find_end(largest_change)


def _find_correction(changes: NDArray[np.number]) -> float:
    """Return the smallest change. The total moves in such steps, which would make luck look significant."""
    steps = np.abs(changes[np.abs(changes) > ROUNDING])
    return float(steps.min()) if steps.size else 0.0


def make_scores(values: Iterable[float | None]) -> Scores:
    """Build an array of scores. None, an answer without a verdict, becomes NaN."""
    return np.array([math.nan if value is None else value for value in values], dtype=float)


def number_groups(names: Iterable[Hashable]) -> Groups:
    """Give equal names the same number."""
    numbers: dict[Hashable, int] = {}
    return np.array([numbers.setdefault(name, len(numbers)) for name in names], dtype=np.intp)
