"""The `select` stage: decides which verified samples are trained on, by the run's objective (run/objectives/).

It does no I/O, and its result depends neither on the order of the samples nor on their length.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

from haloforge.config import RaftBlock, RaftConfig
from haloforge.core.records import Task, VerifiedSample
from haloforge.engine.seeds import derive_seed
from haloforge.run.loop.update_planning import Update
from haloforge.run.objectives import Selection, find_objective
from haloforge.run.objectives.raft import select_best
from haloforge.run.reports import skip_reasons
from haloforge.run.rollout.verified import drop_duplicates, group_by_prompt, hash_sample, is_solved, sort_by_prompt


def select_samples(
    verified: Sequence[VerifiedSample], prompts: Mapping[str, Task], config: RaftConfig, update: Update
) -> Selection:
    raft = config.raft
    seed = derive_seed(config.seed, "select", update.cycle)
    if update.is_sft:
        return select_best(verified, prompts, RaftBlock(), seed)

    too_easy = find_always_solved(verified, prompts, update) if update.exploration_scale else set()
    candidates = [judged for judged in verified if judged.sample.prompt_id not in too_easy]
    selection = find_objective(raft).select(candidates, prompts, raft, seed)
    if too_easy:
        selection.left_out[skip_reasons.ALWAYS_SOLVED] = len(verified) - len(candidates)

    if raft.selection == "uniform":
        count = len(selection.kept) if update.control_count is None else update.control_count
        return select_uniform(verified, count, seed)

    mark_overlong(selection.left_out, update)
    return selection


def mark_overlong(reasons: Counter[str], update: Update) -> None:
    """Recount the answers that the update's own limit truncated, and not `generation.max_new_tokens`."""
    if not update.max_tokens:
        return
    for reason in (skip_reasons.CUT_OFF, skip_reasons.RIGHT_BUT_CUT_OFF):
        if reason in reasons:
            reasons[skip_reasons.OVERLONG] += reasons.pop(reason)


def find_always_solved(verified: Sequence[VerifiedSample], prompts: Mapping[str, Task], update: Update) -> set[str]:
    """Return the ids of the prompts that all samples solve without few-shot context or a prefill."""
    always_solved = set()
    for id_, group in group_by_prompt(verified).items():
        is_whole = len(group) == update.counts.get(id_)
        had_help = id_ in update.prefills or any(judged.sample.bare_prompt_token_ids for judged in group)
        if is_whole and not had_help and all(is_solved(judged, prompts[id_]) for judged in group):
            always_solved.add(id_)
    return always_solved


def select_uniform(verified: Sequence[VerifiedSample], count: int, seed: int) -> Selection:
    """Keep `count` distinct samples at random, whatever their verdicts. This is the control's rule."""
    distinct = drop_duplicates(sort_by_prompt(verified))
    distinct.sort(key=lambda judged: hash_sample(seed, judged))
    kept = sort_by_prompt(distinct[:count])
    return Selection(kept, Counter({skip_reasons.NOT_CHOSEN: len(verified) - len(kept)}))
