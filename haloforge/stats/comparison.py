"""Compares two models' outcomes on the tasks that both have a score for."""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from dataclasses import dataclass
from statistics import fmean

from haloforge.stats.interval import Interval, find_score_range
from haloforge.stats.outcomes import Outcome, count_groups
from haloforge.stats.paired_gain import Gain, bound_gain, estimate_gain, make_scores, number_groups


@dataclass(frozen=True)
class Comparison[TaskKey: Hashable]:
    tasks: int
    groups: int
    before: float
    after: float
    """The two models' mean scores."""
    won: list[TaskKey]
    """The tasks on which the second model scores higher."""
    lost: list[TaskKey]
    gain: Gain
    interval: Interval | None
    """The 95% interval of the gain. It excludes 0 exactly if the gain is significant. None if the range is unknown."""

    @property
    def is_better(self) -> bool:
        return self.gain.is_significant and self.gain.mean > 0

    @property
    def net_losses(self) -> int:
        return len(self.lost) - len(self.won)

    @property
    def significance(self) -> str:
        return "significant" if self.gain.is_significant else "not significant"

    def describe_test(self) -> str:
        """Return a clause such as "9 won and 1 lost is significant (p = 0.0269)"."""
        return f"{len(self.won)} won and {len(self.lost)} lost is {self.significance} ({self.format_p_value()})"

    def format_p_value(self) -> str:
        """Format the p-value, with the number of groups if some tasks are related."""
        p_value = "p < 0.0001" if self.gain.p_value < 1e-4 else f"p = {self.gain.p_value:.3g}"
        if self.groups == self.tasks:
            return p_value
        noun = "group" if self.groups == 1 else "groups"
        return f"{p_value}, counted in {self.groups:,} {noun} of related tasks"


def compare_outcomes[TaskKey: Hashable](
    before: Mapping[TaskKey, Outcome], after: Mapping[TaskKey, Outcome]
) -> Comparison[TaskKey] | None:
    """Compare the second model with the first. Return None if no task has a score of both."""
    tasks = [task for task in before if task in after]
    if not tasks:
        return None
    first = {task: before[task] for task in tasks}
    second = {task: after[task] for task in tasks}

    # Groups are found among the tasks that a side was given, so the side that knows of more relations supplies them.
    grouped = min(first, second, key=count_groups)
    changes = {task: Outcome(second[task].score - first[task].score, grouped[task].group) for task in tasks}

    scores_before = [outcome.score for outcome in first.values()]
    scores_after = [outcome.score for outcome in second.values()]
    groups = number_groups(change.group for change in changes.values())
    paired_scores = (make_scores(scores_after), make_scores(scores_before), groups)

    interval = None
    score_range = find_score_range([*scores_before, *scores_after], count_groups(grouped))
    if score_range:
        lowest, highest = score_range
        interval = bound_gain(*paired_scores, largest_change=highest - lowest)

    return Comparison(
        tasks=len(tasks),
        groups=count_groups(grouped),
        before=fmean(scores_before),
        after=fmean(scores_after),
        won=[task for task in tasks if changes[task].score > 0],
        lost=[task for task in tasks if changes[task].score < 0],
        gain=estimate_gain(*paired_scores),
        interval=interval,
    )
