"""Chooses the source of each cycle's samples, and the checkpoint that RAFT starts from.

References can teach far more than a model's own answers, or do harm, and only validation tells which. So SFT gets up to
three cycles, and a significant regression ends it at once. RAFT then starts from the best checkpoint, which may be the
starting model.

A control run copies these decisions from its real run, so that the two differ only in RAFT's selection.
"""

from __future__ import annotations

import logging
from dataclasses import asdict
from pathlib import Path
from typing import Any

from haloforge.config import select_identity
from haloforge.config.deadline import Deadline
from haloforge.config.schedule import Schedule, describe_schedule, read_schedule_settings, resolve_schedule
from haloforge.core.errors import BadInput
from haloforge.core.records import NO_CODE
from haloforge.judge.api.answers import shows_thought
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import Checkpoint, count_samples, find_checkpoint_entry
from haloforge.run.loop.checkpoints import Checkpoints
from haloforge.run.loop.policy import SamplingPolicy
from haloforge.run.loop.resuming import count_complete_cycles
from haloforge.run.loop.sources.base import SampleSource
from haloforge.run.loop.sources.control import ControlReferenceSource, ControlSource, UniformSource, have_same_start
from haloforge.run.loop.sources.model import ModelSource, Rates
from haloforge.run.loop.sources.references import References, ReferenceSource
from haloforge.run.loop.training_tasks import TrainingTasks
from haloforge.run.loop.update_planning import UpdateSize, read_update_size

log = logging.getLogger("haloforge")

MAX_CYCLES = 3


def choose_curriculum(tasks: TrainingTasks, references: References | None, control_of: Path | None) -> Curriculum:
    if control_of:
        return ControlCurriculum(tasks, references, RunFolder.read(control_of))
    return Curriculum(tasks, references, leader=tasks.folder)


class Curriculum:
    """The course of a run that makes its own decisions."""

    def __init__(self, tasks: TrainingTasks, references: References | None, leader: RunFolder) -> None:
        self._tasks = tasks
        self._config = tasks.config
        self._folder = tasks.folder
        self._references = references
        self.leader = leader
        """The run whose stored decisions apply: this one itself, or a control's real run."""

    # ── the whole run ───────────────────────────────────────────────────────────────────────────────────────────

    @property
    def inherited_update_size(self) -> UpdateSize | None:
        """What `raft.prompts_per_update: auto` means, if another run has decided that."""
        return None

    @property
    def same_start(self) -> RunFolder | None:
        """Another run, whose samples of the starting model can be reused."""
        return None

    def count_cycles(self, deadline: Deadline | None) -> int | None:
        """Return the number of cycles that this command trains up to. None: it trains until the deadline."""
        config = self._config
        if config.raft.num_cycles:
            return config.raft.num_cycles
        if deadline and config.generation.temperature_start is None:
            return None

        # An earlier command may have trained more cycles than the default. If so, finish the one that it had begun.
        begun = count_complete_cycles(self._folder) + self._folder.is_mid_cycle
        return max(config.cycles_without_deadline, begun)

    def count_samples(self, cycle: int) -> int:
        """Return a cycle's size, by which the cost of checks and evaluations is judged."""
        if self._references and self.is_trial(cycle):
            return len(self._references.texts) * self._config.raft.samples_per_prompt
        return self._tasks.count_samples(cycle)

    def count_regular_samples(self) -> int:
        """Return the size of a cycle that is no trial."""
        return self._tasks.count_samples(self._folder.first_sampled_cycle)

    @property
    def must_keep_samples(self) -> bool:
        """Whether the run fails if it finds nothing to train on. It does not once it has kept a trial's weights."""
        return not self._folder.has_warm_start

    def is_trial(self, cycle: int) -> bool:
        """Whether validation decides if the run keeps what it learns in this cycle."""
        return cycle in self._folder.reference_cycles

    # ── learning rate and temperature ───────────────────────────────────────────────────────────────────────────

    @property
    def schedule(self) -> Schedule:
        """The schedule that the run began with, or else the one that it would begin with."""
        stored = self._folder.statistics["run"].get("schedule")
        return Schedule(**stored) if stored else self._resolve_schedule()

    def store_schedule(self) -> None:
        """Put the schedule into the statistics. The caller saves them."""
        self._folder.statistics["run"]["schedule"] = asdict(self.schedule)

    def describe_schedule(self, is_from_adapter: bool) -> list[str]:
        has_left_sft = self._folder.has_begun(self._folder.first_sampled_cycle)
        may_use_sft = self._references is not None and not has_left_sft
        return describe_schedule(self.schedule, self._config, may_use_sft, self._starts_refining(is_from_adapter))

    def _resolve_schedule(self) -> Schedule:
        return resolve_schedule(self._config)

    def _starts_refining(self, is_from_adapter: bool) -> bool:
        """Whether the model's own samples get the refining rate from the first step.

        The full rate would weaken what SFT or an initial adapter has taught, and wrong answers would break the model.
        """
        protects_adapter = is_from_adapter and self.schedule.lowers_rate
        return protects_adapter or self._folder.has_warm_start or self._tasks.objective.has_advantages

    def _choose_rates(self, is_from_adapter: bool) -> Rates:
        schedule = self.schedule
        first = schedule.refining_rate if self._starts_refining(is_from_adapter) else schedule.learning_rate
        return Rates(first, later=schedule.refining_rate if schedule.lowers_rate else first)

    # ── one cycle ───────────────────────────────────────────────────────────────────────────────────────────────

    def begin_cycle(self, cycle: int, checkpoints: Checkpoints) -> None:
        """Decide whether a new cycle is SFT, and end the SFT stage if it is not. RAFT starts with a new optimizer."""
        folder = self._folder
        if not folder.has_begun(cycle) and cycle not in folder.reference_cycles:
            if self._is_sft_epoch(cycle, checkpoints):
                folder.cycle(cycle)["references"] = "tried"
                folder.statistics["run"].setdefault("bare_references", cycle == 1 and self._answers_bare())
                folder.save()
            elif cycle - 1 in folder.reference_cycles:
                self._end_sft(checkpoints)

        if cycle not in folder.reference_cycles:
            folder.remove_training_states(folder.reference_cycles)

    def make_source(self, cycle: int, overlaps: bool, is_from_adapter: bool) -> SampleSource:
        """Return the source of a cycle that has begun.

        Args:
            overlaps: generator and trainer can work at the same time.
            is_from_adapter: the run began from an adapter.
        """
        if cycle in self._folder.reference_cycles:
            return self._make_reference_source(cycle, self._get_references(cycle))

        history = self.leader.read_updates(self._folder.list_sampled_cycles(cycle))
        start = find_checkpoint_entry(self.leader.statistics, self.leader.raft_start)
        at_start = start.get("observed", {}) if start else {}
        policy = SamplingPolicy(self._tasks, cycle, self.schedule, int(overlaps), history, at_start)
        return self._make_model_source(policy, self._choose_rates(is_from_adapter))

    def _make_model_source(self, policy: SamplingPolicy, rates: Rates) -> SampleSource:
        if self._config.raft.selection == "uniform":
            return UniformSource(self._tasks, policy, rates)
        return ModelSource(self._tasks, policy, rates)

    def _make_reference_source(self, cycle: int, references: References) -> SampleSource:
        return ReferenceSource(self._tasks, cycle, references, self.schedule.learning_rate)

    def _get_references(self, cycle: int) -> References:
        """Return the references, without Markdown fences if the model itself answers without them."""
        if self._references is None:
            raise BadInput(
                f"cycle {cycle} of {self.leader.path} is SFT on reference solutions, but this command has none: give "
                "it the same tasks, raft.references and raft.teacher_answers"
            )
        is_bare = self._folder.statistics["run"].get("bare_references")
        return self._references.without_fences if is_bare else self._references

    # ── the trial of the references ─────────────────────────────────────────────────────────────────────────────

    def trains_on_references(self, checkpoints: Checkpoints) -> bool:
        """Whether the run begins, or has begun, with SFT. The starting model must have been validated."""
        if self.leader.reference_cycles or self.leader.has_begun(1):
            return bool(self.leader.reference_cycles)
        return self._references is not None and not self._find_obstacle(self._references, checkpoints)

    def estimate_rows(self, checkpoints: Checkpoints) -> int:
        """Estimate the rows that the first cycles train on: a reference or a kept sample for each task and cycle."""
        if self._references and self.trains_on_references(checkpoints):
            return MAX_CYCLES * len(self._references.texts)
        return MAX_CYCLES * len(self._tasks.by_id)

    def model_thinks(self) -> bool:
        """Whether the starting model wrote reasoning traces in validation."""
        return any(shows_thought(row["completion"]) for row in self._read_start_answers())

    def _is_sft_epoch(self, cycle: int, checkpoints: Checkpoints) -> bool:
        folder = self._folder
        if self._references is None:
            return False
        if cycle == 1:
            obstacle = self._find_obstacle(self._references, checkpoints)
            log.info(
                f"skipping SFT on reference solutions: {obstacle}"
                if obstacle
                else "starting with SFT on the reference solutions"
            )
            return not obstacle

        is_running = folder.reference_cycles.get(cycle - 1) in ("tried", "kept") and folder.cycle(cycle - 1)["trained"]
        is_last = cycle == folder.statistics["run"]["num_cycles"]
        has_regressed = checkpoints.find_regression(count_samples(folder.statistics, cycle - 1))
        return is_running and cycle <= MAX_CYCLES and not is_last and not has_regressed

    def _find_obstacle(self, references: References, checkpoints: Checkpoints) -> str | None:
        """Return the reason for skipping SFT on the references, or None if there is none."""
        statistics = self._folder.statistics
        if statistics["run"]["num_cycles"] == 1:
            return "the last cycle is always RAFT, so it needs --cycles 2 or more"
        if not checkpoints.tasks:
            return "there are no validation tasks to tell whether it helps"
        if (
            len(references.texts) < self._config.raft.min_references
            and not statistics["run"]["split"]["validation_set"]
        ):
            return f"{len(references.texts)} of them are too few"

        # References without reasoning would train a thinking model to stop thinking.
        references_think = all(map(shows_thought, references.texts.values()))
        if self.model_thinks() and not references_think and self._config.raft.references is not True:
            return "the model writes reasoning traces, and some of them have none; see raft.references"
        return None

    def _answers_bare(self) -> bool:
        """Whether the model mostly writes its code without a Markdown fence. If so, the references get none either."""
        answers_with_code = [row["completion"] for row in self._read_start_answers() if row["status"] != NO_CODE]
        fenced_count = sum("```" in answer for answer in answers_with_code)
        return fenced_count < len(answers_with_code) / 2

    def _read_start_answers(self) -> list[dict[str, Any]]:
        _, verdicts = self._folder.validation_rows(Checkpoint(0))
        return list(verdicts.read())

    def _end_sft(self, checkpoints: Checkpoints) -> None:
        """Choose the checkpoint that RAFT starts from, and mark the SFT epochs after it as dropped."""
        best = self._choose_raft_start(checkpoints)
        for number in self._folder.reference_cycles:
            self._folder.cycle(number)["references"] = "kept" if number <= best.cycle else "dropped"
        if best.update:
            self._folder.cycle(best.cycle)["kept_update"] = best.update

        checkpoints.store()
        log.info("SFT has ended, and RAFT starts from the best checkpoint: the model %s", best.moment)

    def _choose_raft_start(self, checkpoints: Checkpoints) -> Checkpoint:
        return checkpoints.roll_back()


class ControlCurriculum(Curriculum):
    """The course of a control run. Its leader is the real run."""

    @property
    def inherited_update_size(self) -> UpdateSize:
        return read_update_size(self.leader)

    @property
    def same_start(self) -> RunFolder | None:
        return self.leader if have_same_start(self._folder, self.leader) else None

    def count_cycles(self, deadline: Deadline | None) -> int:
        complete = count_complete_cycles(self.leader)
        with_updates = complete + bool(self.leader.read_updates([complete + 1]))
        return self._config.raft.num_cycles or max(1, with_updates)

    def _resolve_schedule(self) -> Schedule:
        """Take the real run's schedule, unless the control was given other values."""
        real_run = self.leader.statistics["run"]
        if "schedule" not in real_run:
            return super()._resolve_schedule()

        ours = read_schedule_settings(select_identity(self._config))
        theirs = read_schedule_settings(real_run["identity"])
        return Schedule(**real_run["schedule"]) if ours == theirs else super()._resolve_schedule()

    def _make_model_source(self, policy: SamplingPolicy, rates: Rates) -> SampleSource:
        return ControlSource(self._tasks, policy, rates, self._read_real_run())

    def _make_reference_source(self, cycle: int, references: References) -> SampleSource:
        rate = self.schedule.learning_rate
        return ControlReferenceSource(self._tasks, cycle, references, rate, self._read_real_run())

    def _read_real_run(self) -> RunFolder:
        """Read it again for each cycle, because it may still be training."""
        return RunFolder.read(self.leader.path)

    def _is_sft_epoch(self, cycle: int, checkpoints: Checkpoints) -> bool:
        return cycle in self.leader.reference_cycles

    def _answers_bare(self) -> bool:
        return bool(self.leader.statistics["run"].get("bare_references"))

    def _choose_raft_start(self, checkpoints: Checkpoints) -> Checkpoint:
        return self.leader.raft_start
