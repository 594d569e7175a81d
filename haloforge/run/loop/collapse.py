"""Notices a collapse of the training rewards, which shows harm long before the next validation does, at no cost.

Each update has other prompts, which may just be hard. But they come in a random order, so for a model that has not
changed, the newest prompts are a random part of all recent ones. That gives the standard error of their mean reward.
Like decisions.py, this reads no file.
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
"""A collapse leaves at most this share of the rewards. Smaller losses are for validation to find."""
COLLAPSE_Z = 4.5
"""The fall in standard errors. It is high because a night asks after each of hundreds of updates."""


class Collapse(NamedTuple):
    updates: int
    """How many of the newest updates show it."""
    before: float
    after: float
    """The mean rewards."""


def find_collapse(rewards: Sequence[Sequence[float] | NDArray[np.float64]]) -> Collapse | None:
    """Return the sharpest fall of the rewards, if it is a collapse.

    Args:
        rewards: for each update in order, the mean reward of each of its prompts.
    """
    recent = list(rewards[-1:])
    prompts = 0
    for update in reversed(rewards[:-1]):
        if prompts >= RECENT_PROMPTS:
            break
        recent.append(update)
        prompts += len(update)
    if len(recent) < 2:
        return None

    # Each border between two updates is tried as the moment of the collapse, from the newest back.
    values = np.concatenate(recent)
    count_after = np.cumsum([len(update) for update in recent[:-1]])
    count_before = len(values) - count_after
    after, before = _split_mean(values, count_after)

    # Where passes are rare, a few lucky early prompts would look like a fall. Their own larger variance prevents that.
    _, squares_before = _split_mean(values**2, count_after)
    variance = np.maximum(values.var(), squares_before - before**2)
    error = np.sqrt(variance / count_before + variance / count_after)

    floor = min(0.0, values.min())  # a reward function may give less than nothing
    has_enough_prompts = np.minimum(count_before, count_after) >= MIN_PROMPTS
    has_halved = (after - floor < SHARE_LEFT * (before - floor)) & has_enough_prompts
    z = np.divide(before - after, error, out=np.zeros_like(error), where=has_halved)
    sharpest = int(z.argmax())
    if z[sharpest] < COLLAPSE_Z:
        return None
    return Collapse(sharpest + 1, float(before[sharpest]), float(after[sharpest]))


def _split_mean(values: NDArray[np.float64], counts: NDArray[np.intp]) -> tuple[NDArray[np.float64], ...]:
    """For each count, return the mean of so many first values, and that of the others."""
    totals = np.cumsum(values)[counts - 1]
    return totals / counts, (values.sum() - totals) / (len(values) - counts)
