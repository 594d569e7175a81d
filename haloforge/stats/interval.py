"""The mean of some outcomes, with its 95% interval.

The interval is Wilson's score interval with a continuity correction, extended to groups and to scores other than 0 and
1. Like Wilson's, it allows for tasks that the sample has missed, and that score as high or as low as a task can. So it
never leaves the range of the scores, and it has a width even if all scores are equal. The usual "mean ± 1.96 standard
errors" fails in both ways, and covers too little with few tasks or few groups.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Collection, Hashable
from typing import NamedTuple

from haloforge.stats.outcomes import Outcome

Z_95 = 1.96
MIN_REWARD_GROUPS = 6
"""With fewer groups, the lowest and the highest reward say too little about the range of the rewards."""

Interval = tuple[float, float]
RATE_RANGE = (0.0, 1.0)


class Estimate(NamedTuple):
    mean: float
    interval: Interval | None
    """The ends of the 95% interval. None for rewards whose range is unknown."""

    @property
    def half_width(self) -> float | None:
        """Half of the interval's width. The mean is not in its middle."""
        if self.interval is None:
            return None
        low, high = self.interval
        return (high - low) / 2


def estimate_mean(outcomes: Collection[Outcome]) -> Estimate:
    """Return the mean score of at least one outcome, with its interval."""
    groups = len({outcome.group for outcome in outcomes})
    return _estimate_within(outcomes, find_score_range([outcome.score for outcome in outcomes], groups))


def find_score_range(scores: Collection[float], groups: int) -> Interval | None:
    """Return the lowest and the highest score that a task may have, or None if these scores do not show that.

    Scores within 0 and 1 are taken as rates. Other rewards have the range that was observed.
    """
    lowest = min(scores)
    highest = max(scores)
    if lowest >= 0 and highest <= 1:
        return RATE_RANGE
    if lowest == highest or groups < MIN_REWARD_GROUPS:
        return None
    return lowest, highest


def _estimate_within(outcomes: Collection[Outcome], score_range: Interval | None) -> Estimate:
    """Return the mean of scores that cannot leave this range, with its interval."""
    mean = math.fsum(outcome.score for outcome in outcomes) / len(outcomes)
    if score_range is None:
        return Estimate(mean, None)

    # The variance between the groups' means, in which large groups weigh more (a cluster-robust variance).
    sizes = Counter(outcome.group for outcome in outcomes).values()
    deviations: dict[Hashable, float] = defaultdict(float)
    for outcome in outcomes:
        deviations[outcome.group] += outcome.score - mean
    variance = math.fsum(deviation**2 for deviation in deviations.values()) / sum(size**2 for size in sizes)

    return Estimate(mean, _compute_interval(mean, variance, sizes, score_range))


def _compute_interval(mean: float, variance: float, group_sizes: Collection[int], score_range: Interval) -> Interval:
    lowest, highest = score_range
    room_below = mean - lowest
    room_above = highest - mean
    # No scores within the range can vary more than this.
    variance = min(variance, room_below * room_above)

    # Groups of unequal sizes are worth fewer observations than their number (Kish's effective sample size).
    observations = sum(group_sizes) ** 2 / sum(size**2 for size in group_sizes)
    # The mean moves in steps of one observation, so each end gets half a step more (the continuity correction).
    correction = (highest - lowest) / observations / 2

    low = mean - _compute_reach(room_below, variance, observations) - correction
    high = mean + _compute_reach(room_above, variance, observations) + correction
    return max(lowest, low), min(highest, high)


def _compute_reach(room: float, variance: float, observations: float) -> float:
    """Return how far the true mean may lie from the observed one, towards the end of the range that is `room` away.

    Suppose that the true mean is further by x because some tasks score at that end. The scores then have the variance
    (1 - x / room) * (variance + x * room). The reach is the x that equals 1.96 of the resulting standard errors, which
    is a quadratic equation. For passes and failures of single tasks, it is Wilson's equation.
    """
    if room <= 0:
        return 0.0

    weight = Z_95**2 / observations
    slope = weight * (room - variance / room)
    return (slope + math.sqrt(slope**2 + 4 * (1 + weight) * weight * variance)) / (2 * (1 + weight))
