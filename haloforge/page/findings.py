"""Decides whether one model is better than another, by pairing their greedy answers to the same held-out tasks."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from statistics import fmean
from typing import NamedTuple

from haloforge.evaluation.abstention import choose_floor
from haloforge.page.samples import SampleIndex
from haloforge.page.tasks import TaskRow, name_group
from haloforge.run.folders.statistics import (
    Checkpoint,
    Statistics,
    find_test_figures,
    has_reward_function,
)
from haloforge.run.reports.advice import FEW_HELD_OUT
from haloforge.run.reports.wording import SOLVED, Wording, choose_wording, word_tests
from haloforge.stats.comparison import compare_outcomes
from haloforge.stats.outcomes import Outcome, make_outcomes

BETTER = "Better"
BETTER_AT_A_COST = "Better here, but worse in general"
WORSE = "Worse"
TOO_EARLY = "Too early to say"
NOT_MEASURED = "Not measured"
TOO_FEW = "Too few tasks to tell"
NO_CHANGE = "No clear change"
NO_GAIN = "No gain"
NO_VERDICT = "No verdict"

TaskKey = tuple[str, int]
"""A task's id, and the checksum of its prompt."""


class Side(NamedTuple):
    """One checkpoint of a run."""

    statistics: Statistics
    samples: SampleIndex
    checkpoint: Checkpoint
    label: str
    """The side's label in a sentence, such as "before training"."""

    def find_greedy(self) -> dict[TaskKey, int]:
        """Return the number of each held-out task's greedy answer."""
        return self.samples.find_greedy(self.checkpoint)

    def describe_damage(self) -> str:
        return self.samples.describe_test_damage(self.statistics, self.checkpoint)

    def get_task(self, sample: int) -> TaskRow:
        return self.samples.tasks.rows[self.samples.rows[sample].task]

    def word_success(self, samples: Iterable[int]) -> Wording:
        """Return what a success on the tasks of these held-out samples is called."""
        if word_tests(self.statistics) == SOLVED:  # a user's verifier may test the tasks that have no tests
            return SOLVED
        return choose_wording("passed" if self.get_task(sample).has_checks else "compiled" for sample in samples)

    def find_floor(self) -> float:
        """Return the score of an abstention in this run."""
        start_rewards = [
            self.samples.rows[sample].reward for sample in self.samples.find_greedy(Checkpoint(0)).values()
        ]
        return choose_floor(reward for reward in start_rewards if reward is not None)

    def measure_unscored(self, greedy: Mapping[TaskKey, int]) -> float:
        return fmean(self.samples.rows[sample].score is None for sample in greedy.values())

    def collect_outcomes(self, greedy: Mapping[TaskKey, int], floor: float) -> dict[TaskKey, Outcome]:
        """Return the outcomes of these answers, with the groups that the run has stored. Abstentions score `floor`."""
        stored_groups = {
            name_group(name): members for name, members in self.statistics["run"]["split"]["groups"].items()
        }
        scores = {}
        groups = {}
        for key, sample in greedy.items():
            scores[key] = floor if sample in self.samples.abstentions else self.samples.rows[sample].score
            task = self.get_task(sample)
            group_by_id = stored_groups.get(task.group, {})
            if task.id in group_by_id:
                groups[key] = group_by_id[task.id]
        return make_outcomes(scores, groups)


class Change(NamedTuple):
    """A task on which one side scores higher than the other."""

    task: int
    """The task's number on the second side."""
    before: int
    after: int
    """The sample numbers of the two answers."""
    cycle: int
    name: str
    """Where the grid has the second answer. A browser may not have that sample's row yet."""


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


def compare_on_test_sets(first: Side, second: Side, held_out_set: str | None = None) -> Finding:
    """Compare the second side with the first: on the given set, or else on the second side's test sets."""
    if damage := first.describe_damage() or second.describe_damage():
        return Finding(NO_VERDICT, f"{damage}.")

    # If no task is known to be from a test set, no set is selected, so all tasks count.
    selecting_set = second.statistics["run"]["split"]["validation_set"]
    groups = {task.group for task in second.samples.tasks.rows}
    measured_sets = find_test_figures(second.statistics, second.checkpoint)["eval"]
    test_sets = [name for name in measured_sets if name != selecting_set and name_group(name) in groups]
    sets = [held_out_set] if held_out_set else test_sets
    finding = _compare_sides(first, second, sets)

    counts_selecting_set = selecting_set and (not sets or selecting_set in sets)
    if finding.sides and counts_selecting_set:
        return replace(
            finding, reason=f"{finding.reason} These tasks selected the checkpoint, so the score is optimistic."
        )
    return finding


def _compare_sides(first: Side, second: Side, sets: Collection[str]) -> Finding:
    """Compare the second side with the first, on all common tasks or on those of some held-out sets."""
    before = first.find_greedy()
    after = second.find_greedy()
    if sets:
        wanted_sets = {name_group(name) for name in sets}
        after = {key: sample for key, sample in after.items() if second.get_task(sample).group in wanted_sets}
    before = {key: sample for key, sample in before.items() if key in after}

    floor = min(first.find_floor(), second.find_floor())
    comparison = compare_outcomes(first.collect_outcomes(before, floor), second.collect_outcomes(after, floor))
    if comparison is None:
        return Finding(NOT_MEASURED, f"no held-out task has a verdict both {first.label} and {second.label}.")

    if comparison.gain.is_significant:
        word = BETTER if comparison.is_better else WORSE
    else:
        word = TOO_FEW if comparison.tasks < FEW_HELD_OUT else NO_CHANGE

    tasks = f"{comparison.tasks:,} held-out tasks"
    if has_reward_function(second.statistics):
        figures = f"the mean reward on {tasks} is {comparison.after:.3f} {second.label}, {comparison.before:.3f}"
    else:
        words = second.word_success(after.values())
        figures = f"{comparison.after:.0%} of {tasks} {words.predicate} {second.label}, {comparison.before:.0%}"
    reason = f"{figures} {first.label}; {comparison.describe_test()}."

    unscored_before = first.measure_unscored(before)
    unscored_after = second.measure_unscored(after)
    if unscored_before or unscored_after:
        has_abstained = first.samples.abstentions or second.samples.abstentions
        treatment = f"an abstention counts as {floor:g}" if has_abstained else "their tasks are left out"
        reason += (
            f" {unscored_after:.0%} of the answers have no score {second.label}, {unscored_before:.0%} {first.label}; "
            f"{treatment}."
        )

    def list_changes(keys: Collection[TaskKey]) -> list[Change]:
        rows = {key: second.samples.rows[after[key]] for key in keys}
        return sorted(Change(row.task, before[key], after[key], row.cycle, row.name) for key, row in rows.items())

    return Finding(
        word,
        reason,
        sides=(first.label, second.label),
        won=list_changes(comparison.won),
        lost=list_changes(comparison.lost),
        tasks=comparison.tasks,
    )
