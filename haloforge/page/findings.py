"""Decides whether one model is better than another, by pairing their greedy answers to the same held-out tasks."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field
from typing import NamedTuple

from haloforge.page.samples import SampleIndex
from haloforge.page.tasks import name_group
from haloforge.run.folders.statistics import (
    Checkpoint,
    Statistics,
    find_checkpoint_entry,
    get_split,
    has_reward_function,
)
from haloforge.run.reports.advice import FEW_HELD_OUT
from haloforge.stats.paired_gain import Groups, estimate_gain, make_scores, number_groups

BETTER = "Better"
WORSE = "Worse"
TOO_EARLY = "Too early to say"
NOT_MEASURED = "Not measured"
TOO_FEW = "Too few tasks to tell"
NO_CHANGE = "No clear change"
NO_GAIN = "No gain"


class Side(NamedTuple):
    """One checkpoint of a run."""

    statistics: Statistics
    samples: SampleIndex
    checkpoint: Checkpoint
    label: str
    """The side's label in a sentence, such as "before training"."""

    def find_greedy(self) -> dict[tuple[str, int], int]:
        entry = find_checkpoint_entry(self.statistics, self.checkpoint)
        has_cycle_files = entry is not None and entry.get("has_cycle_files")
        return self.samples.find_greedy(Checkpoint(self.checkpoint.cycle) if has_cycle_files else self.checkpoint)


class Change(NamedTuple):
    """A task on which one side scores higher than the other."""

    task: int
    """The task's number on the second side."""
    before: int
    after: int
    """The sample numbers of the two answers."""


@dataclass(frozen=True)
class Finding:
    """The result of a comparison: the sentence "word: reason", and the tasks that support it."""

    word: str
    reason: str
    sides: tuple[str, str] | None = None
    """The labels of the two sides; None if nothing could be compared."""
    won: list[Change] = field(default_factory=list)
    lost: list[Change] = field(default_factory=list)
    tasks: int = 0
    """The number of tasks that were compared."""


def compare_sides(first: Side, second: Side, sets: Collection[str] = ()) -> Finding:
    """Compare the second side with the first, on all common tasks or on those of some held-out sets."""
    before = first.find_greedy()
    after = second.find_greedy()
    pairs = [Change(second.samples.rows[after[key]].task, before[key], after[key]) for key in before.keys() & after]
    if sets:
        wanted_groups = {name_group(name) for name in sets}
        pairs = [pair for pair in pairs if second.samples.tasks.rows[pair.task].group in wanted_groups]
    if not pairs:
        return Finding(NOT_MEASURED, f"no held-out task has a verdict both {first.label} and {second.label}.")

    pairs.sort()
    scores_before = make_scores(first.samples.rows[pair.before].score for pair in pairs)
    scores_after = make_scores(second.samples.rows[pair.after].score for pair in pairs)
    won = [pair for pair, change in zip(pairs, scores_after - scores_before, strict=True) if change > 0]
    lost = [pair for pair, change in zip(pairs, scores_after - scores_before, strict=True) if change < 0]

    groups = _find_groups(second, pairs)
    gain = estimate_gain(scores_after, scores_before, groups)
    if gain.is_significant:
        word = BETTER if gain.mean > 0 else WORSE
    else:
        word = TOO_FEW if len(pairs) < FEW_HELD_OUT else NO_CHANGE

    group_count = len(set(groups))
    group_note = f", counted in {group_count:,} groups of related tasks" if group_count < len(pairs) else ""
    p_value = "p < 0.0001" if gain.p_value < 1e-4 else f"p = {gain.p_value:.3g}"
    tasks = f"{len(pairs):,} held-out tasks"
    if has_reward_function(second.statistics):
        figures = f"the mean reward on {tasks} is {scores_after.mean():.3f} {second.label}, {scores_before.mean():.3f}"
    else:
        figures = f"{scores_after.mean():.0%} of {tasks} are solved {second.label}, {scores_before.mean():.0%}"
    significance = "significant" if gain.is_significant else "not significant"
    reason = f"{figures} {first.label}; {len(won)} won and {len(lost)} lost is {significance} ({p_value}{group_note})."
    return Finding(word, reason, sides=(first.label, second.label), won=won, lost=lost, tasks=len(pairs))


def _find_groups(side: Side, pairs: Collection[Change]) -> Groups:
    """Number the tasks' groups. Earlier releases stored no groups, so there each task is its own group."""
    stored = get_split(side.statistics)["groups"]
    group_of = {(name_group(name), id_): group for name, members in stored.items() for id_, group in members.items()}
    tasks = [side.samples.tasks.rows[pair.task] for pair in pairs]
    return number_groups(group_of.get((task.group, task.id), task) for task in tasks)
