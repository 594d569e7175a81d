"""Gives a score to the held-out answers on which the user's own reward abstains.

If they were left out, a model would gain by making its weak answers unscorable. So they count as failures, and with a
reward function as a floor that no answer of the starting model is below. Training still leaves them out, as TRL does.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from haloforge.core.files import RowFile
from haloforge.core.records import (
    SCORED,
    UNDECIDED,
    WRONG_ANSWER,
    Task,
    VerifiedSample,
    VerifyResult,
    is_abstention,
)
from haloforge.judge.api.tasks import get_kind


def choose_floor(start_rewards: Iterable[float]) -> float:
    """Return the reward of an abstention, given those of the starting model's greedy answers to the same tasks."""
    rewards = list(start_rewards)
    floor = min([0.0, *rewards])
    # Otherwise a model that loses all of its scores would tie with the starting model.
    is_also_highest = max(rewards, default=None) == floor
    return floor - 1 if is_also_highest else floor


def read_floor(start_verdicts: RowFile) -> float:
    """Apply `choose_floor` to the starting model's file of held-out verdicts, in which index 0 is the greedy answer."""
    rows = start_verdicts.read()
    return choose_floor(row["reward"] for row in rows if row["status"] == SCORED and row["id"].endswith("/0"))


def settle_abstention(result: VerifyResult, task: Task, floor: float) -> VerifyResult:
    """Replace an abstention by the verdict that it counts as."""
    if not is_abstention(result.status, result.trust):
        return result
    if get_kind(task).is_scored:
        return replace(result, status=SCORED, reward=floor)
    return replace(result, status=WRONG_ANSWER, reward=0.0)


def settle_abstentions(
    verified: Iterable[VerifiedSample], tasks: Mapping[str, Task], floor: float
) -> list[VerifiedSample]:
    return [
        VerifiedSample(judged.sample, settle_abstention(judged.result, tasks[judged.sample.prompt_id], floor))
        for judged in verified
    ]


def measure_unscored(results: Sequence[VerifyResult]) -> float:
    """Return the share of answers without a score: abstentions, and verdicts that are undecided for another reason."""
    return sum(result.status in UNDECIDED for result in results) / max(1, len(results))
