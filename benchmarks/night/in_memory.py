"""Nights in which the run's real decisions are made on outcomes in memory. One takes milliseconds."""

from __future__ import annotations

import math
from collections.abc import Iterable
from copy import copy
from dataclasses import dataclass, replace

import numpy as np
from numpy.typing import NDArray

from benchmarks.night.learners import (
    GREEDY_LUCK,
    NIGHT_SAMPLES,
    SAMPLED_LUCK,
    START_SKILL,
    Learner,
    Progress,
    TaskFile,
    make_file,
    parse_problem,
    solve,
)
from haloforge.run.folders.run import TEST_SET, VALIDATION_SET
from haloforge.run.folders.statistics import SAMPLES_PER_REFERENCE, Checkpoint
from haloforge.run.loop.collapse import find_collapse
from haloforge.run.loop.decisions import Candidate, Lineage, choose_interval, is_validation_due
from haloforge.run.loop.sources.curriculum import MAX_CYCLES
from haloforge.run.loop.sources.references import count_update_references
from haloforge.stats.paired_gain import Scores, estimate_gain, number_groups


@dataclass(frozen=True)
class Outcome:
    gain: float
    """The true gain of the selected model."""
    is_trained: bool
    """Whether a trained model is selected."""
    rollbacks: int
    has_dropped_references: bool
    is_called_better: bool


class HeldOutSet:
    """A held-out set of a file. The wordings of one problem are solved and failed together."""

    def __init__(self, file: TaskFile, name: str, learner: Learner) -> None:
        ids = list(file.validation if name == VALIDATION_SET else file.test)
        trained_problems = set(map(parse_problem, file.training)) if learner.memorises else set()
        self.learner = learner
        self.groups = number_groups(file.split["groups"][name][id_] for id_ in ids)
        self.problems = number_groups(map(parse_problem, ids))
        self.is_memorised = np.array([parse_problem(id_) in trained_problems for id_ in ids])

    def draw_tasks(self, rng: np.random.Generator) -> None:
        """Begin a night with new difficulties."""
        self._rng = rng
        self._difficulty = self._draw()
        self._luck = self._draw()
        self._learns = rng.random(len(self.problems)) < self.learner.share_that_learns

    def answer(self, progress: Progress) -> Scores:
        if progress == Progress():
            return solve(START_SKILL, self._difficulty, self._draw(), GREEDY_LUCK).astype(float)

        # Successive checkpoints share half of their luck.
        self._luck = (self._luck + self._draw()) / math.sqrt(2)
        solved = solve(START_SKILL + self.learner.get_gain(progress), self._difficulty, self._luck, GREEDY_LUCK)
        if self.learner.share_that_learns < 1:
            solved = np.where(self._learns, solved, solve(START_SKILL, self._difficulty, self._luck, GREEDY_LUCK))
        return (solved | self.is_memorised).astype(float)

    def shows_gain(self, progress: Progress) -> bool:
        """Whether the report would call these weights "Better"."""
        tested = estimate_gain(self.answer(progress), self.answer(Progress()), self.groups)
        return tested.is_significant and tested.mean > 0

    def fork(self, learner: Learner) -> HeldOutSet:
        """Return the same tasks for another run, which has its own luck."""
        forked = copy(self)
        forked.learner = learner
        forked._luck = self._draw()
        return forked

    def _draw(self) -> NDArray[np.float64]:
        return self._rng.standard_normal(len(self.problems))[self.problems]


class Night:
    """One night, with the stages of `run_raft` reduced to what its decisions see."""

    def __init__(self, file: TaskFile, validation: HeldOutSet, rng: np.random.Generator, start_scores: Scores) -> None:
        self.config = file.config
        self.validation = validation
        self.rng = rng
        self.interval = choose_interval(len(file.validation), file.config.in_flight)
        self.training_tasks = len(file.training)

        self.samples = 0
        self.rollbacks = 0
        self.progress = Progress()
        self.validated_at: list[int] = []
        start = Candidate(Checkpoint(0), 0, start_scores)
        self.lineage = Lineage(start, validation.groups)
        self.saved = {start: self.progress}

    def train_on_references(self) -> None:
        for _ in range(MAX_CYCLES):
            updates = math.ceil(self.training_tasks / count_update_references(self.training_tasks))
            size = self.training_tasks // updates
            for number in range(1, updates + 1):
                self.samples += SAMPLES_PER_REFERENCE * size
                self.progress = replace(self.progress, references=self.progress.references + size)
                is_due = self._is_due() or number == updates
                if (is_due and self._validate()) or self.samples >= NIGHT_SAMPLES:
                    return

    def train_on_samples(self, watches_rewards: bool, until: float = NIGHT_SAMPLES) -> None:
        prompts = self.config.raft.update_size or self.training_tasks
        size = prompts * self.config.raft.samples_per_prompt
        rewards: list[NDArray[np.float64]] = []
        has_regressed = False

        while self.samples < until:
            before = self.samples
            self.samples += size
            if watches_rewards:
                rewards.append(self._draw_rewards(prompts))

            if (has_regressed or find_collapse(rewards)) and self.rollbacks < self.config.raft.max_undos:
                self.progress = self.saved[self.lineage.roll_back(before)]
                self.rollbacks += 1
                rewards = []
                has_regressed = False
            else:
                self.progress = replace(self.progress, samples=self.progress.samples + size / 2**self.rollbacks)
                has_regressed = self._is_due() and self._validate()

    def close(self) -> Progress:
        """Validate the newest weights, and return what the selected ones were trained on."""
        if self.samples not in self.validated_at:
            self._save(is_closing=True)
        return self.saved[self.lineage.select()]

    def _draw_rewards(self, prompts: int) -> NDArray[np.float64]:
        difficulty = self.rng.standard_normal((prompts, 1))
        luck = self.rng.standard_normal((prompts, self.config.raft.samples_per_prompt))
        skill = START_SKILL + self.validation.learner.get_gain(self.progress)
        return np.asarray(solve(skill, difficulty, luck, SAMPLED_LUCK).mean(axis=1))

    def _is_due(self) -> bool:
        return is_validation_due(self.interval, self.validated_at, self.samples)

    def _validate(self) -> bool:
        """Add a checkpoint, and return whether it shows a significant regression."""
        self._save(is_closing=False)
        self.validated_at.append(self.samples)
        return self.lineage.find_regression(look=len(self.validated_at)) is not None

    def _save(self, is_closing: bool) -> None:
        scores = self.validation.answer(self.progress)
        candidate = Candidate(Checkpoint(1, len(self.saved)), self.samples, scores, is_closing)
        self.saved[candidate] = self.progress
        self.lineage.add(candidate)


def simulate(learner: Learner, size: int, seeds: Iterable[int], watches_rewards: bool = False) -> list[Outcome]:
    """Play a night for each seed.

    Args:
        size: the number of tasks in the file.
        watches_rewards: also draw each update's rewards and look for a collapse, which takes most of the time.
    """
    file = make_file(size, wordings=3 if learner.memorises else 1)
    validation = HeldOutSet(file, VALIDATION_SET, learner)
    test = HeldOutSet(file, TEST_SET, learner)

    outcomes = []
    for seed in seeds:
        rng = np.random.default_rng([size, seed])
        validation.draw_tasks(rng)
        test.draw_tasks(rng)

        night = Night(file, validation, rng, validation.answer(Progress()))
        if learner.has_references:
            night.train_on_references()
            night.progress = night.saved[night.lineage.roll_back()]
        has_dropped_references = not night.progress.references
        night.train_on_samples(watches_rewards)
        selected = night.close()

        is_trained = selected != Progress()
        is_called_better = test.shows_gain(selected) and is_trained
        gain = learner.share_that_learns * learner.get_gain(selected)
        outcomes.append(Outcome(gain, is_trained, night.rollbacks, has_dropped_references, is_called_better))
    return outcomes
