"""Nights of the real `run_raft`, with its run folder, on the tests' fakes and a clock that only they move."""

from __future__ import annotations

import math
import random
import time
import zlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from statistics import NormalDist
from typing import Self
from unittest.mock import patch

from benchmarks.night.learners import (
    ANSWER_S,
    GREEDY_LUCK,
    NIGHT_S,
    SAMPLED_LUCK,
    START_SKILL,
    Learner,
    Progress,
    make_file,
)
from haloforge.config.deadline import Deadline
from haloforge.core.records import Sample, SampleRequest, Task, TrainingExample
from haloforge.progress.time_sheet import TimeSheet
from haloforge.run.folders.run import TEST_SET, RunFolder
from haloforge.run.loop.run import RaftRun
from haloforge.run.loop.sources.references import RenderedReference
from haloforge.trainer.plan import CyclePart
from tests.support.fake_runs import Following, play
from tests.support.fakes import FakeTrainer, FakeVerifier, read_adapter

REFERENCE_PROMPT = (7,)
"""The prompt tokens by which the fake trainer knows a reference."""


@dataclass
class World:
    """The clock, and what is true of each adapter."""

    learner: Learner
    seed: int
    now: float = 0.0
    progress: dict[int, Progress] = field(default_factory=lambda: {0: Progress()})
    """By the content of the fake adapter."""
    references_end_s: float = 0.0
    broken_s: list[float] = field(default_factory=list)
    """The moments at which broken weights were trained or sampled from."""

    def solves(self, request: SampleRequest, adapter: int) -> bool:
        progress = self.progress[adapter]
        share = SAMPLED_LUCK if request.temperature else GREEDY_LUCK
        difficulty = self._draw(request.task.id)
        luck = self._draw(request.seed) if request.temperature else self._draw(request.task.id, adapter)
        skill = START_SKILL + self.learner.get_gain(progress)
        return math.sqrt(1 - share) * difficulty + math.sqrt(share) * luck < NormalDist().inv_cdf(skill)

    def _draw(self, *key: object) -> float:
        return random.Random(repr((self.seed, key))).gauss()


class FakeEngine(Following):
    def __init__(self, world: World) -> None:
        super().__init__(lambda request, _: "good" if world.solves(request, self.adapter) else "bad")
        self.world = world

    async def sample(self, request: SampleRequest) -> Sample:
        self.world.now += ANSWER_S
        if self.world.progress[self.adapter].is_broken:
            self.world.broken_s.append(self.world.now)
        sample: Sample = await super().sample(request)
        return sample


class FakeLearner(FakeTrainer):
    def __init__(self, world: World) -> None:
        super().__init__()
        self.world = world

    async def update(
        self,
        examples: Sequence[TrainingExample],
        learning_rate: float,
        seed: int,
        cycle: int,
        into: Path,
        on_log: Callable[[Mapping[str, float]], None],
        part: CyclePart | None = None,
    ) -> None:
        world = self.world
        progress = world.progress[self.history]
        if examples and examples[0].prompt_token_ids == REFERENCE_PROMPT:
            world.now += world.learner.reference_s * len(examples)
            world.references_end_s = world.now
            progress = replace(progress, references=progress.references + len(examples))
        elif examples:
            world.now += ANSWER_S * len(examples)
            samples = len(examples) / START_SKILL  # the trainer gets only those that passed
            progress = replace(progress, samples=progress.samples + samples)
            if world.now > world.learner.breaks_at_s and not world.broken_s:
                world.broken_s.append(world.now)
                progress = replace(progress, is_broken=True)

        # One example stands for all, because the fake logs a row for each.
        name = str(zlib.crc32(repr([example.id for example in examples]).encode()))
        summary = [replace(example, id=name) for example in examples[:1]]
        await super().update(summary, learning_rate, seed, cycle, into, on_log, part)
        world.progress[self.history] = progress


@dataclass(frozen=True)
class FakeReferences:
    texts: Mapping[str, str]

    @property
    def without_fences(self) -> Self:
        return self

    def render(self, task: Task) -> RenderedReference:
        return RenderedReference(list(REFERENCE_PROMPT), [2])


@dataclass(frozen=True)
class PlayedNight:
    """What a night took, in simulated seconds, and what it left."""

    seconds: float
    validation_and_test_s: float
    references_s: float
    """From the command's start to the last training on references."""
    broken_s: float
    """From the training that broke the model to the last sample of broken weights."""
    gain: float
    """The true gain of `final_model`."""
    models: int
    """The folders of weights that are left."""


def play_night(learner: Learner, size: int, path: Path, seconds: float = NIGHT_S, seed: int = 0) -> PlayedNight:
    """Run `raft train --hours …` on a file of `size` tasks, with the run folder at `path`."""
    world = World(learner, seed)
    file = make_file(size)
    folder = RunFolder(path)
    folder.open()
    folder.statistics["run"] |= {"base": str(path), "split": file.split}

    with (
        patch.object(time, "monotonic", lambda: world.now),
        patch.object(time, "clock_gettime", lambda _: world.now),
    ):
        run = RaftRun(
            file.config,
            folder,
            file.training,
            {TEST_SET: file.test},
            FakeEngine(world),
            FakeVerifier(),
            FakeLearner(world),
            overlaps=True,
            deadline=Deadline.after(seconds),
            sheet=TimeSheet(lambda: world.now),
            references=FakeReferences(dict.fromkeys(file.training, "good")) if learner.has_references else None,
            validation=file.validation,
        )
        play(run)

    held_out_files = filter(_is_held_out, path.glob("cycle_*_samples*.jsonl"))
    held_out_answers = sum(len(rows.read_bytes().splitlines()) for rows in held_out_files)
    selected = world.progress[read_adapter(path / "final_model") if folder.best.cycle else 0]
    return PlayedNight(
        seconds=world.now,
        validation_and_test_s=ANSWER_S * held_out_answers,
        references_s=world.references_end_s,
        broken_s=world.broken_s[-1] - world.broken_s[0] if world.broken_s else 0.0,
        gain=learner.get_gain(selected),
        models=len(list(path.glob("cycle_*/adapter_config.json"))),
    )


def _is_held_out(rows: Path) -> bool:
    return "_eval_" in rows.name or "_validation_" in rows.name
