"""`RaftRun` holds what a run is made of, and gives each stage of the loop the parts that it needs."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

from haloforge.config import RaftConfig
from haloforge.config.deadline import Deadline, TimeIsUp
from haloforge.config.former_keys import rename_former_keys
from haloforge.core.records import Task, TrainingExample
from haloforge.judge.verdicts.cache import VerdictCache
from haloforge.progress.stages import ProgressListener
from haloforge.progress.time_sheet import TimeSheet
from haloforge.run.folders.run import TRAINING_FILES, RunFolder
from haloforge.run.folders.task_excerpts import write_excerpts
from haloforge.run.loop import resuming
from haloforge.run.loop.collapse import CollapseGuard
from haloforge.run.loop.cycle import Cycle
from haloforge.run.loop.evaluation import Evaluator
from haloforge.run.loop.monitor import Monitor
from haloforge.run.loop.policy import SamplingPolicy
from haloforge.run.loop.protocols import Generator, References, Trainer
from haloforge.run.loop.references import ReferenceStage
from haloforge.run.loop.rollouts import CycleRollouts
from haloforge.run.loop.stopping import announce_end
from haloforge.run.loop.training import Training
from haloforge.run.loop.training_prompts import TrainingPrompts
from haloforge.run.loop.update_planning import read_update_size
from haloforge.run.loop.weight_sync import WeightSync
from haloforge.run.rollout.sampling import RolloutRunner, Verifier


@dataclass
class RaftRun:
    """The settings, tasks, actors and folder of one run. Its stages are built from them on first use."""

    config: RaftConfig
    folder: RunFolder
    prompts: Mapping[str, Task]
    held_out: Mapping[str, Mapping[str, Task]]
    """The evaluation sets by name. The first one chooses the best cycle."""
    generator: Generator
    verifier: Verifier
    trainer: Trainer
    start_adapter: Path | None = None
    control_of: Path | None = None
    """The folder of the run for which this one is the control (`selection: uniform`)."""
    merged: bool = False
    """The generator is given full models, because it cannot serve this run's weights as an adapter."""
    overlaps: bool = False
    """Generator and trainer can work at the same time, so an update is generated while the one before it trains."""
    deadline: Deadline | None = None
    """No update is started that would end, with its measurement, after this."""
    cache: VerdictCache = field(default_factory=VerdictCache)
    progress: ProgressListener = field(default_factory=ProgressListener)
    sheet: TimeSheet = field(default_factory=TimeSheet)
    engines: Sequence[Generator] = ()
    """The single engines, if `generator` is a group of them."""
    replay: Sequence[TrainingExample] = ()
    """The answers to ordinary tasks that each update mixes in."""
    references: References | None = None

    @cached_property
    def monitor(self) -> Monitor:
        return Monitor(self.progress, self.sheet, self.config.raft.num_cycles)

    @cached_property
    def training_prompts(self) -> TrainingPrompts:
        return TrainingPrompts(self.prompts, self.config, self.folder, self.references)

    @cached_property
    def reference_stage(self) -> ReferenceStage:
        control_of = RunFolder.read(self.control_of) if self.control_of else None
        return ReferenceStage(self.references, self.prompts, self.held_out, self.config, self.folder, control_of)

    @cached_property
    def rollout_runner(self) -> RolloutRunner:
        in_flight = self.config.in_flight * max(1, len(self.engines))
        max_faults = self.config.verifiers.max_infra_errors
        return RolloutRunner(self.generator, self.verifier, self.cache, in_flight, max_faults)

    @cached_property
    def weights(self) -> WeightSync:
        engines = self.engines or [self.generator]
        return WeightSync(
            self.generator, engines, self.trainer, self.training_prompts, self.folder, self.monitor, self.start_adapter
        )

    @cached_property
    def training(self) -> Training:
        return Training(self.trainer, self.weights, self.config, self.folder, self.monitor, self.replay, self.deadline)

    @cached_property
    def evaluator(self) -> Evaluator:
        return Evaluator(
            self.held_out,
            self.rollout_runner,
            self.config,
            self.folder,
            self.monitor,
            self.weights,
            self.reference_stage,
            self._same_start,
            self.deadline,
        )

    @cached_property
    def _same_start(self) -> RunFolder | None:
        """The run that this one is the control of, if it sampled the same start point with the same settings."""
        if self.control_of is None:
            return None
        other = RunFolder.read(self.control_of)
        ours, theirs = (rename_former_keys(one.statistics["run"].get("identity", {})) for one in (self.folder, other))
        return other if ours and {**ours, "raft": None} == {**theirs, "raft": None} else None

    @cached_property
    def collapse_guard(self) -> CollapseGuard:
        is_control = self.control_of is not None  # how bad a control gets is its result
        return CollapseGuard(self.training_prompts, self.rollout_runner, self.weights, enabled=not is_control)

    async def resume(self) -> None:
        """Bring listeners, verdict cache, trainer and generator to the state of the run folder, which may be empty."""
        write_excerpts(self.folder.path, self.prompts, self.held_out)
        self.reference_stage.plan_validation()
        for entry in self.folder.statistics["cycles"]:
            if entry.get("complete"):
                self.progress.cycle(entry)
        resuming.remember_verdicts(self.folder, self.cache, self.prompts, self.evaluator.collect_held_out())
        if last := resuming.count_trained_cycles(self.folder):
            self.training.record_report(last)
        if cycle := self.folder.last_trained(last):
            await self.weights.restore(cycle)
        else:
            await self.weights.check_start(self.merged)

    @asynccontextmanager
    async def open_cycle(self, number: int) -> AsyncIterator[tuple[Cycle, CycleRollouts]]:
        """Plan a cycle's updates, load those that are done already, and keep its files open for the others."""
        self.reference_stage.begin_cycle(number)
        is_fine_tuned = bool(self.start_adapter or self.folder.has_kept_references)
        policy = SamplingPolicy(self.training_prompts, number, int(self.overlaps), is_fine_tuned, self.control_of)
        cycle = Cycle(self.training_prompts, policy, self.monitor, self.weights.get_adapter(number - 1))
        if self._same_start and read_update_size(self._same_start.path) == self.config.raft.prompts_per_update:
            cycle.reuse_first_samples(self._same_start, TRAINING_FILES)
        await self.training.resume(cycle)
        deadline = self.deadline and Deadline(self.deadline.at - self.evaluator.expected_seconds)
        parts = self.training_prompts, self.rollout_runner, self.weights, self.sheet
        with cycle.open(), self.sheet.spend("wait"):
            try:
                async with asyncio.TaskGroup() as tasks:
                    yield cycle, CycleRollouts(cycle, *parts, tasks, deadline)
            except* TimeIsUp:
                announce_end(cycle)
