"""RAFT (Dong et al. 2023, arXiv:2304.06767): cross-entropy on the best samples of each prompt."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Mapping, Sequence

from haloforge.config import RaftBlock
from haloforge.core.records import Task, VerifiedSample
from haloforge.evaluation.verified import drop_duplicates, group_by_prompt, hash_sample, sort_by_prompt
from haloforge.run.eligibility import find_skip_reasons, score_sample
from haloforge.run.objectives import Objective, Selection
from haloforge.run.reports import skip_reasons
from haloforge.trainer.loss import CrossEntropy

ROUNDING = 1e-9
"""Keeps a floating-point error in `share * count` from being rounded up to one more sample."""


def select_best(verified: Sequence[VerifiedSample], tasks: Mapping[str, Task], raft: RaftBlock, seed: int) -> Selection:
    """Keep the best distinct eligible samples of each prompt, or with `selection: global` of all prompts together."""
    reasons = find_skip_reasons(verified, tasks, raft)
    eligible = [judged for judged in verified if reasons[judged.sample.id] is None]

    # A hash breaks ties, so that neither the order of the file nor the length of a program decides.
    eligible.sort(key=lambda judged: (-score_sample(judged), hash_sample(seed, judged)))
    ranked = drop_duplicates(eligible)

    is_global = raft.selection == "global"
    groups = [ranked] if is_global else list(group_by_prompt(ranked).values())
    cap = len(ranked) if is_global else raft.max_kept_per_prompt

    kept: list[VerifiedSample] = []
    for group in groups:
        within_share = max(1, math.ceil(raft.keep_top_percent * len(group) - ROUNDING))
        count = min(within_share, cap)
        kept += group[:count]
        for judged in group[count:]:
            reasons[judged.sample.id] = skip_reasons.BEYOND_SHARE if within_share <= cap else skip_reasons.BEYOND_CAP

    # Fill up to `min_samples` with the best of the remaining samples.
    kept_ids = {judged.sample.id for judged in kept}
    others = [judged for judged in ranked if judged.sample.id not in kept_ids]
    kept += others[: max(0, raft.min_samples - len(kept))]

    for judged in kept:
        del reasons[judged.sample.id]
    return Selection(sort_by_prompt(kept), Counter(reason or skip_reasons.REPEATED for reason in reasons.values()))


OBJECTIVE = Objective(select=select_best, make_loss=lambda _: CrossEntropy())
