"""`RaftRun` holds the components of a run, and builds each stage of the loop from them."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from pathlib import Path

from haloforge.config import RaftConfig
from haloforge.config.deadline import Deadline, TimeIsUp
from haloforge.core.files import RowFile
from haloforge.core.records import SampleRequest, Task, TrainingExample
from haloforge.evaluation.evaluate import evaluate
from haloforge.evaluation.grading import Grader, Verifier
from haloforge.evaluation.sampling import Rollout, RolloutRunner
from haloforge.evaluation.verifier_settings import load_trl_decoder
from haloforge.generators.base import Generator as Sampler
from haloforge.judge.api.verdicts import VerdictCache
from haloforge.progress.stages import ProgressListener, Stage
from haloforge.progress.time_sheet import TimeSheet
from haloforge.run.folders.run import VALIDATION_SET, RunFolder
from haloforge.run.folders.statistics import REWARD
from haloforge.run.folders.task_excerpts import write_excerpts
from haloforge.run.loop import resuming
from haloforge.run.loop.answering import Answering
from haloforge.run.loop.baselines import Baselines
from haloforge.run.loop.checkpoints import Checkpoints
from haloforge.run.loop.cycle import Cycle
from haloforge.run.loop.cycle_display import CycleDisplay
from haloforge.run.loop.evaluation import Evaluator
from haloforge.run.loop.final_model import remove_unneeded_models
from haloforge.run.loop.forgetting import Forgetting, GeneralTasks
from haloforge.run.loop.held_out import HeldOut
from haloforge.run.loop.monitor import Monitor
from haloforge.run.loop.protocols import Generator, Trainer
from haloforge.run.loop.rollback import RollbackGuard
from haloforge.run.loop.rollouts import CycleRollouts
from haloforge.run.loop.sources.curriculum import Curriculum, choose_curriculum
from haloforge.run.loop.sources.references import References
from haloforge.run.loop.stopping import announce_end
from haloforge.run.loop.training import Training
from haloforge.run.loop.training_tasks import TrainingTasks
from haloforge.run.loop.weight_sync import WeightSync

log = logging.getLogger("haloforge")

MEASUREMENT_MARGIN = 1.5
"""The time reserved for the final evaluations is this multiple of the latest ones' duration, because a single
non-terminating answer can add that much."""


@dataclass
class RaftRun:
    """The settings, tasks, actors and folder of one run. Its stages are built from them on first use."""

    config: RaftConfig
    folder: RunFolder
    tasks: Mapping[str, Task]
    held_out: Mapping[str, Mapping[str, Task]]
    """The sets that are measured for the report, by name."""
    generator: Generator
    verifier: Verifier
    trainer: Trainer
    start_adapter: Path | None = None
    control_of: Path | None = None
    """The folder of the run for which this one is the control (`selection: uniform`)."""
    merged: bool = False
    """The generator is given full models, because it cannot serve this run's weights as an adapter."""
    overlaps: bool = False
    """Generator and trainer can work at the same time, so an update is generated while the previous one trains."""
    restarts_engine: bool = False
    """The generator ends its engine for each of the trainer's turns."""
    deadline: Deadline | None = None
    """No update is started unless it and the final evaluations are expected to end before this."""
    pause_at: Deadline | None = None
    """No update is started unless it is expected to end before this. It ends the trial of a sweep's candidate."""
    cache: VerdictCache = field(default_factory=VerdictCache)
    progress: ProgressListener = field(default_factory=ProgressListener)
    sheet: TimeSheet = field(default_factory=TimeSheet)
    engines: Sequence[Generator] = ()
    """The individual engines, if `generator` is a group of them."""
    replay: Sequence[TrainingExample] = ()
    """The general-purpose examples that each update mixes in."""
    references: References | None = None
    validation: Mapping[str, Task] = field(default_factory=dict)
    """The tasks that select the checkpoint. They may be one of the held-out sets."""
    episodes: Sampler | None = None
    """Plays each sample as an episode on `generator`, if the model has tools."""
    general: GeneralTasks = field(default_factory=GeneralTasks)
    general_grader: Grader | None = None
    """Verifies answers to the general tasks. None: the run's own verifier does."""
    baselines: Baselines | None = None
    """What a run on a library or a language sets beside its trained model."""

    @cached_property
    def num_cycles(self) -> int | None:
        """None: the run trains until its deadline."""
        return self.curriculum.count_cycles(self.deadline)

    @cached_property
    def monitor(self) -> Monitor:
        return Monitor(self.progress, self.sheet, self.num_cycles)

    @cached_property
    def training_tasks(self) -> TrainingTasks:
        return TrainingTasks(self.tasks, self.config, self.folder)

    @cached_property
    def curriculum(self) -> Curriculum:
        return choose_curriculum(self.training_tasks, self.references, self.control_of)

    @cached_property
    def rollout_runner(self) -> RolloutRunner:
        in_flight = self.config.in_flight * max(1, len(self.engines))
        max_faults = self.config.verifiers.max_infra_errors
        decoder = None
        if self.folder.statistics["run"]["trainers_form"]:
            decoder = load_trl_decoder(self.config, self.folder.statistics["run"]["base"])
        grader = Grader(self.verifier, self.cache, max_faults, decoder)
        return RolloutRunner(self.episodes or self.generator, grader, in_flight, has_episodes=bool(self.episodes))

    @cached_property
    def weights(self) -> WeightSync:
        engines = self.engines or [self.generator]
        return WeightSync(
            self.generator,
            engines,
            self.trainer,
            self.tasks,
            self.curriculum.count_samples,
            self.folder,
            self.monitor,
            self.start_adapter,
            self.restarts_engine,
            tempered_logprobs=self.training_tasks.objective.has_advantages,
        )

    @cached_property
    def training(self) -> Training:
        replay = self.replay or self.forgetting.own_answers
        return Training(self.trainer, self.weights, self.config, self.folder, self.monitor, replay, self.deadline)

    @cached_property
    def answering(self) -> Answering:
        return Answering(self.rollout_runner, self.weights, self.config, self.monitor, self.deadline)

    @cached_property
    def evaluated_tasks(self) -> HeldOut:
        return HeldOut(self.validation, self.held_out, self.answering, self.folder)

    @cached_property
    def checkpoints(self) -> Checkpoints:
        return Checkpoints(self.evaluated_tasks, self.answering, self.config, self.folder, self.curriculum.leader)

    @cached_property
    def forgetting(self) -> Forgetting:
        grader = self.general_grader or self.rollout_runner.grader
        general_answering = replace(self.answering, runner=RolloutRunner(self.generator, grader, self.config.in_flight))
        return Forgetting(self.general, general_answering, self.checkpoints, self.curriculum, self.folder)

    @cached_property
    def rollback_guard(self) -> RollbackGuard:
        return RollbackGuard(self.checkpoints, self.config, self.folder)

    @cached_property
    def evaluator(self) -> Evaluator:
        return Evaluator(self.evaluated_tasks, self.answering, self.curriculum, self.config, self.folder, self.monitor)

    async def sample_and_verify(
        self, requests: Iterable[SampleRequest], files: Sequence[RowFile], stage: Stage
    ) -> Rollout:
        """Answer requests for training tasks outside a cycle, with the weights that the engines have."""
        runner = self.rollout_runner
        return await evaluate(
            runner.generator,
            runner.grader,
            self.tasks,
            requests,
            in_flight=runner.in_flight,
            files=files,
            stage=stage,
            progress=self.progress,
        )

    @property
    def closing_seconds(self) -> float:
        """The expected duration of a validation and a test."""
        return self.checkpoints.expected_seconds + self.evaluator.expected_seconds

    def get_training_deadline(self, margin: float = MEASUREMENT_MARGIN) -> Deadline | None:
        """Return when training must end, so that the last validation and the test of the selected model still fit."""
        if self.deadline is None:
            return None
        # The time for general skill needs no margin: half of it is for an alternative, which is rarely needed.
        reserved_s = margin * self.closing_seconds + self.forgetting.expect_seconds()
        return Deadline(self.deadline.at - reserved_s)

    def get_update_deadline(self) -> Deadline | None:
        """Return when the last update must have ended: at the pause, or when training must end."""
        deadlines = filter(None, (self.pause_at, self.get_training_deadline()))
        return min(deadlines, key=lambda deadline: deadline.at, default=None)

    async def resume(self) -> None:
        """Bring listeners, verdict cache, trainer and generator to the state of the run folder, which may be empty."""
        self.folder.statistics["run"]["num_cycles"] = self.num_cycles
        if self.training_tasks.are_scored:
            self.folder.statistics["run"]["criterion"] = REWARD
        self.curriculum.store_schedule()
        for line in self.curriculum.describe_schedule(is_from_adapter=bool(self.start_adapter)):
            log.info(line)
        self.checkpoints.keep_delivered()

        # The page shows each task beside its answers.
        is_separate_set = self.validation not in self.held_out.values()
        sets = {VALIDATION_SET: self.validation, **self.held_out} if is_separate_set else self.held_out
        write_excerpts(self.folder.path, self.tasks, sets)

        for entry in self.folder.statistics["cycles"]:
            if entry.get("complete"):
                self.progress.cycle(entry)
        resuming.remember_verdicts(self.folder, self.cache, self.tasks, self.evaluator.collect_held_out())

        # The run may have ended between writing a cycle's adapter and recording its report.
        finished_cycles = resuming.count_trained_cycles(self.folder)
        if finished_cycles:
            self.training.record_report(finished_cycles)

        cycle_with_weights = self.folder.last_trained(finished_cycles)
        if cycle_with_weights:
            await self.weights.restore(cycle_with_weights)
        else:
            await self.weights.check_start(self.merged)

    @asynccontextmanager
    async def open_cycle(self, number: int) -> AsyncIterator[tuple[Cycle, CycleDisplay, CycleRollouts]]:
        """Plan a cycle's updates, load those that are done already, and keep its files open for the others."""
        self.folder.statistics["run"]["is_open"] = True
        self.curriculum.begin_cycle(number, self.checkpoints)
        remove_unneeded_models(self.folder, self.curriculum.leader.raft_start)

        source = self.curriculum.make_source(number, self.overlaps, bool(self.start_adapter))
        cycle = Cycle(source, self.weights.get_adapter(number - 1))
        display = CycleDisplay(cycle, self.monitor)
        with cycle.open():
            await self.training.resume(cycle)
            # The run may have been interrupted between an update and its validation.
            await self.checkpoints.validate_update(cycle, display)

            # Each validation changes what the final evaluations are expected to take.
            get_deadline = partial(self.get_training_deadline, margin=1.0)
            with display.open(), self.sheet.spend("wait"):
                try:
                    async with asyncio.TaskGroup() as group:
                        rollouts = CycleRollouts(
                            cycle, display.stage, self.rollout_runner, self.weights, self.sheet, group, get_deadline
                        )
                        yield cycle, display, rollouts
                except* TimeIsUp:
                    announce_end(cycle)

    async def close(self) -> None:
        """Save the statistics, and leave the engine awake."""
        self.folder.save_seconds(self.sheet)
        await self.weights.wake_generator()
