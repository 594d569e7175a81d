"""Turns verdicts into training signal: whether a sample may be imitated, and its reward within its group."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

from haloforge.config import RaftBlock
from haloforge.core.records import (
    ENVIRONMENT_LOST,
    SCORED,
    TOO_MANY_CALLS,
    UNDECIDED,
    UNUSED_LIBRARY,
    Sample,
    Task,
    VerifiedSample,
)
from haloforge.evaluation.verified import find_good, group_by_prompt, select_decided
from haloforge.judge.api.answers import remove_thoughts, shows_thought
from haloforge.run.reports import skip_reasons
from haloforge.run.stock_programs import find_stock_programs

DEFAULT_THRESHOLD = 0.5
"""Built-in verifiers give less to a program that builds with warnings, or passes few of its tests."""


def score_sample(judged: VerifiedSample) -> float:
    """Return the reward, or for a failure with a nonzero reward the share of its tests that passed.

    A failure's reward only says how far the program got, so by reward an empty program would outrank one that crashes
    on its last test.
    """
    result = judged.result
    is_partial = result.reward and result.total and not result.success
    return result.passed / result.total if is_partial else result.reward or 0.0


def find_skip_reasons(
    verified: Sequence[VerifiedSample], tasks: Mapping[str, Task], raft: RaftBlock
) -> dict[str, str | None]:
    """Return, by sample id, why a sample may not be imitated, or None if it may."""
    good_ids = find_good(verified, tasks)
    stock_programs = find_stock_programs(verified, tasks)

    reasons = {}
    for judged in verified:
        id_ = judged.sample.id
        reasons[id_] = _find_skip_reason(judged, id_ in good_ids, raft) or stock_programs.get(id_)
    return reasons


def _find_skip_reason(judged: VerifiedSample, is_good: bool, raft: RaftBlock) -> str | None:
    result = judged.result
    score = score_sample(judged)
    if result.status in UNDECIDED:
        return result.status
    if judged.sample.finish_reason != "stop":
        return _explain_missing_end(judged.sample, is_good)
    if result.metadata.get("check_only"):
        return skip_reasons.ONLY_CHECKED if result.success else result.status
    if result.metadata.get(UNUSED_LIBRARY):
        return skip_reasons.WITHOUT_LIBRARY

    if not is_good:
        if result.status == SCORED:
            return skip_reasons.NOT_ABOVE_MEAN
        if not (raft.partial_credit and score > 0):
            return result.status

    # A user's own rewards may have any range, so no default threshold can suit them.
    if is_good and result.trust == "custom":
        is_enough = raft.reward_threshold is None or score >= raft.reward_threshold
    else:
        threshold = DEFAULT_THRESHOLD if raft.reward_threshold is None else raft.reward_threshold
        is_enough = score > 0 and score >= threshold
    return None if is_enough else skip_reasons.LOW_REWARD


def count_unfinished(verified: Sequence[VerifiedSample], tasks: Mapping[str, Task]) -> Counter[str]:
    """Count the answers that the engine ended, by the reason. Some objectives train on them all the same."""
    good_ids = find_good(verified, tasks)
    samples = [judged.sample for judged in verified if judged.sample.is_cut_off]
    return Counter(_explain_missing_end(sample, sample.id in good_ids) for sample in samples)


def _explain_missing_end(sample: Sample, is_right: bool) -> str:
    if sample.finish_reason in (TOO_MANY_CALLS, ENVIRONMENT_LOST):
        return sample.finish_reason
    if sample.finish_reason == "repetition":
        return skip_reasons.REPETITIVE
    if is_right:
        return skip_reasons.RIGHT_BUT_CUT_OFF
    in_thought = shows_thought(sample.text) and not remove_thoughts(sample.text).strip()
    return skip_reasons.CUT_OFF_IN_THOUGHT if in_thought else skip_reasons.CUT_OFF


def list_rewards(
    verified: Sequence[VerifiedSample], tasks: Mapping[str, Task], raft: RaftBlock
) -> list[dict[str, float]]:
    """List, for each prompt, the rewards of its samples by id. Samples with an undecided verdict are left out.

    A reward function's value is used unchanged. Any other verdict gives 1 if the sample may be imitated and 0 if not,
    so that a program which merely compiles gains nothing.
    """
    reasons = find_skip_reasons(verified, tasks, raft)

    def get_reward(judged: VerifiedSample) -> float:
        if judged.result.status == SCORED:
            return score_sample(judged)
        return float(reasons[judged.sample.id] is None)

    groups = group_by_prompt(select_decided(verified)).values()
    return [{judged.sample.id: get_reward(judged) for judged in group} for group in groups]
