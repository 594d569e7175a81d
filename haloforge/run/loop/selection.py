"""The `select` stage: decides which verified samples are trained on.

It does no I/O, and its result depends neither on the order of the samples nor on their length.
"""

from __future__ import annotations

import hashlib
import math
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from haloforge.config import RaftBlock, RaftConfig
from haloforge.core.records import UNDECIDED, Sample, Task, VerifiedSample
from haloforge.engine.seeds import derive_seed
from haloforge.judge.answers.turns import remove_thoughts, shows_thought
from haloforge.run.loop.update_planning import Update
from haloforge.run.reports import skip_reasons
from haloforge.run.rollout.verified import drop_duplicates, group_by_prompt, is_solved, sort_by_prompt


class Selection(NamedTuple):
    kept: list[VerifiedSample]
    """The samples to train on, sorted by prompt and index."""
    left_out: Counter[str]
    """How many of the others were left out for which reason (haloforge/run/reports/skip_reasons.py)."""
    weights: Mapping[str, float] = {}
    """The factor on each sample's loss, by id. Empty if all samples weigh the same."""


def select_samples(
    verified: Sequence[VerifiedSample], prompts: Mapping[str, Task], config: RaftConfig, update: Update
) -> Selection:
    selection = _apply_rule(verified, prompts, config, update)
    for reason in (skip_reasons.CUT_OFF, skip_reasons.RIGHT_BUT_CUT_OFF):
        if update.max_tokens and reason in selection.left_out:  # the limit was not generation.max_new_tokens
            selection.left_out[skip_reasons.OVERLONG] += selection.left_out.pop(reason)
    return selection


def _apply_rule(
    verified: Sequence[VerifiedSample], prompts: Mapping[str, Task], config: RaftConfig, update: Update
) -> Selection:
    raft, seed = config.raft, derive_seed(config.seed, "select", update.cycle)
    if update.is_of_references:
        return select_best(verified, prompts, RaftBlock(), seed)
    if raft.sample_weight == "relative":
        return weigh_by_advantage(verified, prompts, raft)
    solved = find_always_solved(verified, prompts, update) if update.exploration_scale else set()
    best = select_best([one for one in verified if one.sample.prompt_id not in solved], prompts, raft, seed)
    best.left_out.update(skip_reasons.ALWAYS_SOLVED for one in verified if one.sample.prompt_id in solved)
    if raft.selection == "uniform":
        return select_uniform(verified, len(best.kept) if update.control_count is None else update.control_count, seed)
    return best


def find_always_solved(verified: Sequence[VerifiedSample], prompts: Mapping[str, Task], update: Update) -> set[str]:
    """Return the ids of the prompts that all samples solve without few-shot context or a prefill."""
    return {
        id_
        for id_, group in group_by_prompt(verified).items()
        if id_ not in update.prefills
        and len(group) == update.counts.get(id_)
        and all(is_solved(one, prompts[id_]) and not one.sample.bare_prompt_token_ids for one in group)
    }


def score_sample(one: VerifiedSample) -> float:
    """Return the reward, or for a rewarded failure the share of its tests that passed.

    A failure's reward tells how far the program got, so an empty one earns more than one that crashes on its last test.
    """
    result = one.result
    is_partial = result.reward and result.total and not result.success
    return result.passed / result.total if is_partial else result.reward or 0.0


def find_skip_reason(one: VerifiedSample, prompt: Task, raft: RaftBlock) -> str | None:
    """Return why a sample is not eligible for training, or None if it is.

    It must have ended by itself, solve its prompt (with partial credit, a part of it), and have a high enough score.
    """
    result, right = one.result, is_solved(one, prompt)
    score = score_sample(one)
    if result.status in UNDECIDED:
        return result.status
    if one.sample.finish_reason != "stop":
        return _explain_missing_end(one.sample, right)
    if result.metadata.get("check_only"):
        return skip_reasons.ONLY_CHECKED if result.success else result.status
    if not right and not (raft.partial_credit and score > 0):
        return result.status
    return None if score > 0 and score >= raft.reward_threshold else skip_reasons.LOW_REWARD


def _explain_missing_end(sample: Sample, is_right: bool) -> str:
    if sample.finish_reason == "repetition":
        return skip_reasons.REPETITIVE
    if is_right:
        return skip_reasons.RIGHT_BUT_CUT_OFF
    in_thought = shows_thought(sample.text) and not remove_thoughts(sample.text).strip()
    return skip_reasons.CUT_OFF_IN_THOUGHT if in_thought else skip_reasons.CUT_OFF


def select_best(
    verified: Sequence[VerifiedSample], prompts: Mapping[str, Task], raft: RaftBlock, seed: int
) -> Selection:
    """Keep the best distinct eligible samples of each prompt, or with `selection: global` of all prompts together.

    Ties are broken by a seeded hash of the sample's id, so that neither the order of the
    prompts file nor the length of a program decides. If fewer than `min_samples` are kept, the best of the
    other eligible samples are added.
    """
    reasons = {one.sample.id: find_skip_reason(one, prompts[one.sample.prompt_id], raft) for one in verified}
    ranked = sorted(
        (one for one in verified if reasons[one.sample.id] is None),
        key=lambda one: (-score_sample(one), _hash(seed, one.sample.id)),
    )
    ranked = drop_duplicates(ranked)
    one_group = raft.selection == "global"
    cap = len(ranked) if one_group else raft.max_kept_per_prompt
    kept: list[VerifiedSample] = []
    for group in [ranked] if one_group else group_by_prompt(ranked).values():
        within_share = max(1, math.ceil(raft.keep_top_percent * len(group) - 1e-9))
        count = min(within_share, cap)
        reason = skip_reasons.BEYOND_SHARE if within_share <= cap else skip_reasons.BEYOND_CAP
        kept += group[:count]
        reasons |= {one.sample.id: reason for one in group[count:]}
    taken = {one.sample.id for one in kept}
    others = [one for one in ranked if one.sample.id not in taken]
    kept += others[: max(0, raft.min_samples - len(kept))]
    taken = {one.sample.id for one in kept}
    left_out = Counter(reason or skip_reasons.REPEATED for id_, reason in reasons.items() if id_ not in taken)
    return Selection(sort_by_prompt(kept), left_out)


def weigh_by_advantage(verified: Sequence[VerifiedSample], prompts: Mapping[str, Task], raft: RaftBlock) -> Selection:
    """Keep all samples of prompts that are solved sometimes, each weighted by its leave-one-out advantage (RLOO)."""
    reasons = {one.sample.id: find_skip_reason(one, prompts[one.sample.prompt_id], raft) for one in verified}
    decided = [one for one in verified if one.result.status not in UNDECIDED]
    weights: dict[str, float] = {}
    for group in group_by_prompt(decided).values():
        good = [float(reasons[one.sample.id] is None) for one in group]
        if 0 < sum(good) < len(good):
            weights |= {
                one.sample.id: value - (sum(good) - value) / (len(good) - 1)
                for one, value in zip(group, good, strict=True)
            }
    left_out = Counter(
        one.result.status if one.result.status in UNDECIDED else skip_reasons.ALL_ALIKE
        for one in verified
        if one.sample.id not in weights
    )
    return Selection(sort_by_prompt([one for one in verified if one.sample.id in weights]), left_out, weights)


def select_uniform(verified: Sequence[VerifiedSample], count: int, seed: int) -> Selection:
    """Keep `count` distinct samples at random, whatever their verdicts. This is the control's rule."""
    pool = [one for group in group_by_prompt(verified).values() for one in drop_duplicates(sort_by_prompt(group))]
    pool.sort(key=lambda one: _hash(seed, one.sample.id))
    return Selection(
        sort_by_prompt(pool[:count]), Counter({skip_reasons.NOT_CHOSEN: len(verified) - len(pool[:count])})
    )


def _hash(seed: int, sample_id: str) -> str:
    return hashlib.sha256(f"{seed}\0{sample_id}".encode()).hexdigest()
