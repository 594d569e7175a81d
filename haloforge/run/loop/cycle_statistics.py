"""The figures of a cycle: each update's row, and their sum in raft_statistics.json."""

from __future__ import annotations

from collections import Counter
from typing import cast

from haloforge.evaluation.sampling import Rollout
from haloforge.evaluation.verified import find_good
from haloforge.run import metrics
from haloforge.run.eligibility import count_unfinished
from haloforge.run.folders.statistics import CycleEntry, StageSeconds, UpdateEntry
from haloforge.run.loop.cycle import Cycle
from haloforge.run.loop.policy import DECIDED
from haloforge.run.loop.selection import mark_overlong
from haloforge.run.loop.update_planning import Update
from haloforge.run.objectives import Selection


def describe_update(cycle: Cycle, update: Update, rollout: Rollout, selection: Selection) -> UpdateEntry:
    """Return the update's row, as far as it is known before training."""
    good_ids = find_good(rollout.verified, cycle.tasks)
    solved = [judged for judged in rollout.verified if judged.sample.id in good_ids]
    answers = (*cycle.paused.of_update(update.number), *(judged.sample for judged in rollout.verified))
    new_samples = [sample for sample in answers if sample.prompt_id in update.counts]
    measured = cycle.source.measure_update(rollout.verified, new_samples)

    unfinished = count_unfinished(rollout.verified, cycle.tasks)
    mark_overlong(unfinished, update)

    entry: UpdateEntry = {
        "update": update.number,
        "prompts": update.counts,
        "openings": update.prefills,
        "solved": dict(Counter(judged.sample.prompt_id for judged in solved)),
        "rewards": metrics.list_prompt_rewards(rollout.verified, cycle.tasks, update.counts),
        "reward_figures": measured["reward_figures"],
        "kept": len(selection.kept),
        "kept_distinct": len({(judged.sample.prompt_id, judged.result.code) for judged in selection.kept}),
        "left_out": dict(selection.left_out.most_common()),
        "unfinished": dict(sorted(unfinished.items())),
        "tokens": rollout.tokens,
        "seconds": cast(StageSeconds, {**rollout.seconds, "train": 0.0}),
        "report": {},
        "observed": measured["observed"],
        "decided": {name: getattr(update, name) for name in DECIDED},
    }
    reward_changes = cycle.folder.statistics["run"]["reward_changes"]
    if reward_changes:
        entry["reward_changes"] = len(reward_changes)
    return entry


def record_statistics(cycle: Cycle) -> CycleEntry:
    """Add up the updates' rows into the cycle's entry of raft_statistics.json, and return that."""
    totals = Counter[str]()
    left_out = Counter[str]()
    for update in cycle.done:
        totals.update(cast(dict[str, int], update["seconds"]))
        left_out.update(update["left_out"])
    seconds = cast(StageSeconds, dict(totals))

    entry = cycle.folder.cycle(cycle.number)
    entry |= cycle.source.measure_cycle(cycle.rows.select())

    entry.setdefault("seconds", {}).update(seconds)
    entry["overlap"] = metrics.ratio(seconds["generate_and_verify"], max(seconds["generate"], seconds["verify"]))
    entry["tokens_per_s"] = metrics.ratio(sum(update["tokens"] for update in cycle.done), seconds["generate"])

    entry["kept"] = sum(update["kept"] for update in cycle.done)
    entry["kept_distinct"] = sum(update["kept_distinct"] for update in cycle.done)
    entry["left_out"] = dict(left_out.most_common())
    cycle.folder.save()
    return entry
