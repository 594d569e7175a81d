"""Detects a collapse of the training rewards, which shows harm long before the next validation and costs nothing.

Each update has different prompts, which may just be hard. But prompts come in random order, so if the model has not
changed, the newest prompts are a random subset of all recent ones. That gives the standard error of their mean reward.
Like decisions.py, this module reads no file.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

RECENT_PROMPTS = 1024
"""The comparison looks back over the updates that hold this many prompts."""
MIN_PROMPTS = 16
"""Fewer prompts than this on either side can all fail, or all pass, by chance."""
SHARE_LEFT = 0.5
"""A collapse leaves at most this share of the mean reward. Smaller drops are left to validation."""
COLLAPSE_Z = 4.5
"""The minimum drop, in standard errors. It is high because the test runs after each of hundreds of updates."""


class Collapse(NamedTuple):
    updates: int
    """The number of newest updates that come after the drop."""
    before: float
    after: float
    """The mean rewards before and after the drop."""


def find_collapse(rewards: Sequence[Sequence[float] | NDArray[np.float64]]) -> Collapse | None:
    """Return the sharpest fall of the rewards, if it is a collapse.

    Args:
        rewards: for each update in order, the mean reward of each of its prompts.
    """
    recent = list(rewards[-1:])
    prompt_count = 0
    for update in reversed(rewards[:-1]):
        if prompt_count >= RECENT_PROMPTS:
            break
        recent.append(update)
        prompt_count += len(update)
    if len(recent) < 2:
        return None

    # Try each boundary between two updates as the moment of the collapse. `values` is ordered newest first.
    values = np.concatenate(recent)
    count_after = np.cumsum([len(update) for update in recent[:-1]])
    count_before = len(values) - count_after
    after, before = _split_mean(values, count_after)

    # Where passes are rare, a few lucky early prompts would look like a drop. So use the variance before the boundary
    # if it is larger than the overall variance.
    _, squares_before = _split_mean(values**2, count_after)
    variance = np.maximum(values.var(), squares_before - before**2)
    error = np.sqrt(variance / count_before + variance / count_after)

    floor = min(0.0, values.min())  # a reward function may return negative rewards
    has_enough_prompts = np.minimum(count_before, count_after) >= MIN_PROMPTS
    has_halved = (after - floor < SHARE_LEFT * (before - floor)) & has_enough_prompts
    z = np.divide(before - after, error, out=np.zeros_like(error), where=has_halved)
    sharpest = int(z.argmax())
    if z[sharpest] < COLLAPSE_Z:
        return None
    return Collapse(sharpest + 1, float(before[sharpest]), float(after[sharpest]))


def _split_mean(values: NDArray[np.float64], counts: NDArray[np.intp]) -> tuple[NDArray[np.float64], ...]:
    """For each count n, return the mean of the first n values and the mean of the rest."""
    totals = np.cumsum(values)[counts - 1]
    return totals / counts, (values.sum() - totals) / (len(values) - counts)
