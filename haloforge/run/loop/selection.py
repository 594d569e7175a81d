"""The `select` stage: decides which verified samples are trained on, by the run's objective (run/objectives/).

It does no I/O, and its result depends neither on the order of the samples nor on their length.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

from haloforge.config import RaftBlock
from haloforge.core.records import Task, VerifiedSample
from haloforge.evaluation.verified import group_by_prompt, is_solved
from haloforge.run.loop.update_planning import Update
from haloforge.run.objectives import Selection, find_objective
from haloforge.run.reports import skip_reasons


def select_samples(
    verified: Sequence[VerifiedSample], tasks: Mapping[str, Task], raft: RaftBlock, update: Update, seed: int
) -> Selection:
    too_easy = find_always_solved(verified, tasks, update) if update.exploration_scale else set()
    candidates = [judged for judged in verified if judged.sample.prompt_id not in too_easy]
    selection = find_objective(raft).select(candidates, tasks, raft, seed)
    if too_easy:
        selection.left_out[skip_reasons.ALWAYS_SOLVED] = len(verified) - len(candidates)

    mark_overlong(selection.left_out, update)
    return selection


def mark_overlong(reasons: Counter[str], update: Update) -> None:
    """Recount the answers that the update's own limit truncated, and not `generation.max_new_tokens`."""
    if not update.max_tokens:
        return
    for reason in (skip_reasons.CUT_OFF, skip_reasons.RIGHT_BUT_CUT_OFF):
        if reason in reasons:
            reasons[skip_reasons.OVERLONG] += reasons.pop(reason)


def find_always_solved(verified: Sequence[VerifiedSample], tasks: Mapping[str, Task], update: Update) -> set[str]:
    """Return the ids of the prompts that all samples solve without few-shot context or a prefill."""
    always_solved = set()
    for id_, group in group_by_prompt(verified).items():
        is_whole = len(group) == update.counts.get(id_)
        had_help = id_ in update.prefills or any(judged.sample.bare_prompt_token_ids for judged in group)
        if is_whole and not had_help and all(is_solved(judged, tasks[id_]) for judged in group):
            always_solved.add(id_)
    return always_solved
