"""Which of a model's own general answers are replayed, and in which order. RAFT and SFT share these rules."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence

from haloforge.core.records import PASSED, Sample, VerifiedSample

MAX_ANSWER_TOKENS = 384
"""General tasks ask for a short function, so a longer answer is most likely one that never ends."""
PROBE_TASKS = 16
"""A model that solves none of this many general tasks is not asked for more."""
MIN_TASKS = 32
"""A time limit leaves at least this many tasks for replay, and as many for the check."""
REPLAY_TIME_SHARE = 0.1
"""Answering the tasks for replay takes about this share of a time limit at most."""


def solves_any(verified: Iterable[VerifiedSample]) -> bool:
    return any(judged.result.status == PASSED for judged in verified)


def select_replayed(verified: Iterable[VerifiedSample]) -> list[Sample]:
    """Return the answers that have ended. One that was cut off would teach not to stop.

    Wrong answers count too: replay holds the model where it was, and a small model gets too few right for that.
    """
    return [judged.sample for judged in verified if judged.sample.finish_reason == "stop"]


def count_affordable(seconds: float | None, share: float, answer_s: float) -> float:
    """Return how many tasks can be answered in a share of a time limit. Without one, that is infinite."""
    if seconds is None or not answer_s:
        return math.inf
    return max(MIN_TASKS, int(share * seconds / answer_s))


def count_replay_tasks(replayed_rows: float, seconds: float | None, answer_s: float) -> int:
    """Return how many tasks to answer, so that no answer is replayed twice, as far as the time allows.

    Args:
        replayed_rows: how many the whole training will mix in.
        seconds: the time that is left.
    """
    needed = max(PROBE_TASKS, math.ceil(replayed_rows))
    return int(min(needed, count_affordable(seconds, REPLAY_TIME_SHARE, answer_s)))


def take_in_turn[T](answers: Sequence[T], ratio: float, rows_before: int, rows: int) -> list[T]:
    """Return the answers that accompany the next training rows. None comes again before all others have had their turn.

    Args:
        ratio: replayed answers for each other row.
        rows_before: the other rows that were trained on until now.
    """
    first = math.ceil(ratio * rows_before)
    count = min(math.ceil(ratio * (rows_before + rows)) - first, len(answers))
    return [answers[(first + offset) % len(answers)] for offset in range(count)]
