"""The decisions of a run: when to validate, which checkpoint is the best, when to roll back, and which to deliver.

This module does no I/O, so benchmarks/bench_night.py can test the same rules on thousands of simulated runs.
checkpoints.py carries the decisions out, and docs/concepts/checkpoints.md explains them.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

import numpy as np

from haloforge.run.folders.statistics import Checkpoint, GeneralSkill
from haloforge.stats.paired_gain import Gain, Groups, Scores, estimate_gain

SAMPLES_PER_ANSWER = 8
"""Between two validations the run trains on this many samples for each validation answer."""
FIRST_INTERVALS = (1 / 4, 1 / 4, 1 / 2)
"""The first intervals are these shares of a whole one, because harm mostly shows early."""
NEIGHBOURS = 2
"""A checkpoint's scores are averaged with those of this many checkpoints on either side."""
WEAKER_PERCENTS = (75, 50)
"""An adapter that has forgotten is tried at these strengths."""
SUSPECT_Z = -1.0
"""On a few dozen tasks, even the loss of a third of the skill is rarely significant. One standard error is a hint."""


def choose_interval(validation_tasks: int, batch: int) -> int:
    """Return the number of samples between two validations.

    Args:
        batch: the requests that an engine works on at once. Fewer answers than that take hardly less time.
    """
    return SAMPLES_PER_ANSWER * max(validation_tasks, batch)


def is_validation_due(interval: int, validated_at: Sequence[int], samples: int) -> bool:
    """Whether to validate after `samples` samples. `validated_at` has the sample counts of earlier validations."""
    validation_count = len(validated_at)
    share = FIRST_INTERVALS[validation_count] if validation_count < len(FIRST_INTERVALS) else 1
    return samples - max(validated_at, default=0) >= share * interval


def has_forgotten(general_gain: Gain) -> bool:
    """Whether a model has clearly lost general skill. Any training changes some answers, so it must be significant."""
    return general_gain.is_significant and general_gain.mean < 0


def may_have_forgotten(general_gain: Gain) -> bool:
    return general_gain.z <= SUSPECT_Z


def is_healthier(skill: GeneralSkill, selected_skill: GeneralSkill) -> bool:
    """Whether a model has kept what the selected one lost. On few tasks, one more right answer can make a large loss
    insignificant, so it must also solve at least half as many more as that has lost."""
    halfway = (selected_skill["before"] + selected_skill["after"]) / 2
    return not skill["has_forgotten"] and skill["after"] >= halfway


@dataclass(eq=False)
class Candidate:
    """A checkpoint with its scores on the validation tasks."""

    checkpoint: Checkpoint
    samples: int
    """The run's count of samples when it was saved."""
    scores: Scores
    is_closing: bool = False
    """The checkpoint was saved only because a command ended. It can be selected, but never influences training, so that
    a resumed run equals an uninterrupted one."""
    has_weights: bool = True
    """The run keeps its weights for selection and rollback. A delivered checkpoint's are kept regardless of this."""


class _Average(NamedTuple):
    """A checkpoint's scores smoothed with its neighbours', and their gain over the starting model."""

    scores: Scores
    gain: Gain


@dataclass
class Lineage:
    """The starting model, and the checkpoints from which the newest weights descend."""

    start: Candidate
    groups: Groups
    trained: list[Candidate] = field(default_factory=list)
    delivered: Candidate | None = None
    """The model that the previous command ended with. It stays selectable even if a rollback abandons it. Like a
    closing checkpoint, it has no say in training."""
    sweep_size: int = 1
    """The number of runs among which a sweep chooses by the same validation tasks."""
    _averages: dict[tuple[Candidate, ...], _Average] = field(default_factory=dict)
    _differences: dict[frozenset[Candidate], bool] = field(default_factory=dict)

    @property
    def scheduled(self) -> list[Candidate]:
        """The regularly scheduled checkpoints. Only these influence training."""
        return [candidate for candidate in self.trained if not candidate.is_closing]

    def add(self, new: Candidate) -> None:
        """Append a checkpoint, and mark the weights of those that are unlikely to become the best for deletion."""
        self.trained.append(new)

        # The averages of the newest checkpoints still change, as neighbours arrive.
        needed = [new, self._find_leader(self.scheduled), *self.scheduled[-NEIGHBOURS:]]
        selected = self.select()
        if selected.is_closing:
            needed.append(selected)
        for candidate in self.trained:
            # Where a command ends must not change which scheduled checkpoints a rollback can choose from.
            if candidate not in needed and (candidate.is_closing or not new.is_closing):
                candidate.has_weights = False

    def select(self) -> Candidate:
        """Return the checkpoint that becomes `final_model`. Ties go to the latest."""
        best = self._find_best(self.trained)
        if self.delivered is None:
            return best
        return max(best, self.delivered, key=lambda candidate: (self._measure_gain(candidate), candidate.samples))

    def is_as_good(self, scores: Scores, selected: Scores) -> bool:
        """Whether a model has gained in validation, and is not significantly behind the selected checkpoint."""
        gain = estimate_gain(scores, self.start.scores, self.groups)
        lead = estimate_gain(scores, selected, self.groups)
        return gain.mean > 0 and gain.is_promising and not (lead.is_significant and lead.mean < 0)

    def list_alternatives(self, selected: Candidate, is_scalable: bool) -> list[Checkpoint]:
        """List what may take the place of a selected checkpoint that has forgotten, in the order to try.

        Its weaker adapters come first, since other checkpoints of the same training have mostly forgotten too.
        Of those, the least trained is the likeliest to be healthy. Without validation tasks nothing is as good.
        """
        if not selected.scores.size:
            return []

        percents = WEAKER_PERCENTS if is_scalable else ()
        weaker = [selected.checkpoint._replace(percent=percent) for percent in percents]
        others = [
            candidate.checkpoint
            for candidate in self.trained
            if candidate.has_weights and self.is_as_good(candidate.scores, selected.scores)
        ]
        return [checkpoint for checkpoint in (*weaker, *others) if checkpoint != selected.checkpoint]

    def find_regression(self, look: int) -> Gain | None:
        """Return the newest checkpoint's regression from the best earlier one, if it is significant.

        Args:
            look: the number of this validation in the run, from 1.
        """
        *earlier, newest = self.scheduled
        # The best checkpoint's raw scores are biased upwards by its selection, so compare with its smoothed scores.
        best = self._find_best(earlier)
        gain = estimate_gain(newest.scores, self._average(best, earlier).scores, self.groups)
        return gain if gain.is_regression(look) else None

    def roll_back(self, before: float = np.inf) -> Candidate:
        """Roll back: abandon all checkpoints after the best one, and return the best.

        Args:
            before: only checkpoints with fewer samples than this can be trusted.
        """
        best = self._find_best([candidate for candidate in self.scheduled if candidate.samples < before])
        self.trained = [candidate for candidate in self.trained if candidate.samples <= best.samples]

        # A delivered model from the time of the harm needs a lead in validation, because a tie would favour it.
        delivered = self.delivered
        if delivered and delivered.samples >= before and self._measure_gain(delivered) <= self._measure_gain(best):
            self.delivered = None
        return best

    def _measure_gain(self, candidate: Candidate) -> float:
        """Return a checkpoint's smoothed gain over the starting model. An abandoned one has no neighbours."""
        line = self.trained if candidate in self.trained else [candidate]
        return self._average(candidate, line).gain.mean

    def _find_best(self, candidates: Sequence[Candidate]) -> Candidate:
        """Return the leader if its gain is promising, and otherwise the starting model."""
        leader = self._find_leader(candidates)
        gain = self._average(leader, candidates).gain
        return leader if gain.is_promising_among(self.sweep_size) else self.start

    def _find_leader(self, candidates: Sequence[Candidate]) -> Candidate:
        """Return the trained checkpoint with the highest smoothed score. Ties go to the latest."""
        available = [candidate for candidate in reversed(candidates) if candidate.has_weights]
        return max(
            available, key=lambda checkpoint: self._average(checkpoint, candidates).gain.mean, default=self.start
        )

    def _average(self, candidate: Candidate, candidates: Sequence[Candidate]) -> _Average:
        """Average a checkpoint's scores with those of its neighbours. Nearer neighbours get more weight."""
        if candidate is self.start:
            return _Average(candidate.scores, Gain())

        position = candidates.index(candidate)
        window_start = max(0, position - NEIGHBOURS)
        window = candidates[window_start : position + NEIGHBOURS + 1]
        key = (candidate, *window)
        if key in self._averages:
            return self._averages[key]

        total = np.zeros_like(candidate.scores)
        weight_sum = 0
        for index, neighbour in enumerate(window, window_start):
            # A neighbour that is significantly better or worse is another model, and says nothing about this one.
            if neighbour is candidate or not self._differ(neighbour, candidate):
                weight = NEIGHBOURS + 1 - abs(index - position)
                total += weight * np.where(np.isnan(neighbour.scores), candidate.scores, neighbour.scores)
                weight_sum += weight

        scores = total / weight_sum
        self._averages[key] = _Average(scores, estimate_gain(scores, self.start.scores, self.groups))
        return self._averages[key]

    def _differ(self, first: Candidate, second: Candidate) -> bool:
        pair = frozenset((first, second))
        if pair not in self._differences:
            self._differences[pair] = estimate_gain(first.scores, second.scores, self.groups).is_significant
        return self._differences[pair]
