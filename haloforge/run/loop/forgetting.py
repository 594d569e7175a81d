"""Keeps training from costing the model its general skill, and measures whether it did.

`replay.own_answers` has the starting model answer built-in general tasks, and mixes its right answers into each update.
`evaluation.forgetting` measures it and the selected checkpoint on other such tasks. If the checkpoint has forgotten
too much, its adapter is tried at lower strengths. The figures go into the checkpoint's entry, and select nothing.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from haloforge.config.deadline import TimeIsUp
from haloforge.core.files import RowFile
from haloforge.core.records import PASSED, Task, TrainingExample, VerifiedSample
from haloforge.data.history import TaskHistory
from haloforge.evaluation.abstention import read_floor, settle_abstentions
from haloforge.evaluation.rows import RolloutRows
from haloforge.evaluation.verified import collect_outcomes
from haloforge.run.folders.run import (
    EVALUATION_FILES,
    GENERAL_FILES,
    REPLAY_FILES,
    VALIDATION_FILES,
    VALIDATION_SET,
    RolloutFiles,
    RunFolder,
)
from haloforge.run.folders.statistics import Checkpoint, GeneralSkill, find_checkpoint_entry
from haloforge.run.loop.answering import Answering, StageName
from haloforge.run.loop.held_out import TIME_SHARE, HeldOut
from haloforge.stats.comparison import Comparison, compare_outcomes
from haloforge.trainer.scaling import is_scalable, scale_adapter

log = logging.getLogger("haloforge")

START = Checkpoint(0)
MIN_CHECK_TASKS = 8
REPLAYED_PER_CHECKED = 3
"""Under a time limit, the check gets about the time of a validation, and replay this many times its tasks."""
SCALES = (75, 50)
"""An adapter that has forgotten is tried again at these percentages of its strength."""
TOLERATED_LOSS = 0.05
"""Losing this share of the general tasks, or one task, is tolerated: any update changes a few answers.

The limit is no significance test, because on a few dozen tasks that would miss most regressions.
"""


@dataclass(frozen=True)
class GeneralTasks:
    """Built-in tasks that are unlike the run's own, in the order in which a time limit leaves them."""

    replay: Sequence[Task] = ()
    check: Sequence[Task] = ()
    longest_prompt_tokens: int = 0


@dataclass
class Forgetting:
    general: GeneralTasks
    general_answering: Answering
    """Verifies with the built-in verifier, whichever the run's own tasks have."""
    answering: Answering
    held_out: HeldOut
    folder: RunFolder
    own_answers: list[TrainingExample] = field(default_factory=list)
    """The answers to replay. `measure_start` fills this list."""

    async def measure_start(self, validation_s: float) -> None:
        """Have the starting model answer the general tasks. Raises TimeIsUp.

        Args:
            validation_s: how long its validation took, which sizes the sets of a new run.
        """
        if not (self.general.replay or self.general.check):
            return
        if "general_tasks" not in self.folder.statistics["run"]:
            self.folder.statistics["run"]["general_tasks"] = self._count_affordable(validation_s)
            self.folder.save()

        if self.general.replay:
            await self._collect_own_answers()
        await self._answer_general(START)

    async def check_selected(self, closing_s: float) -> None:
        """Measure the selected checkpoint, and look for a weaker adapter if it has forgotten. Raises TimeIsUp.

        Args:
            closing_s: how long a validation and a test take together.
        """
        best = self.folder.best
        entry = find_checkpoint_entry(self.folder.statistics, best)
        if not (self.general.check and best.cycle and entry):
            return

        # Each finding is saved at once, so that a deadline cannot hide that the model has forgotten.
        skill = entry.get("general") or await self._measure_skill(best)
        if skill is None:
            return
        entry["general"] = skill
        self.folder.save()
        if not skill["has_forgotten"]:
            return

        log.warning("the model %s has lost general skill: %s general tasks", best.moment, format_skill(skill))
        if percent := skill.get("scaled_to") or await self._find_scale(best, closing_s):
            scale_adapter(self.folder.locate(best), percent / 100, self.folder.scaled_model(percent))
            skill["scaled_to"] = percent
            self.folder.save()
            log.info("at %d%% it keeps both skill and gain: %s", percent, self.folder.scaled_model(percent))
            await self._answer_own("evaluate", EVALUATION_FILES, best, self.held_out.test_tasks, percent)

    def expect_seconds(self, closing_s: float) -> float:
        """Estimate the duration of `check_selected`, with one weaker adapter."""
        return 2 * self._check_s + closing_s if self.general.check else 0.0

    @property
    def _check_s(self) -> float:
        return self.general_answering.get_seconds("general", START)

    def _count_affordable(self, validation_s: float) -> int | None:
        deadline = self.answering.deadline
        if not (deadline and validation_s):
            return None
        task_s = validation_s / len(self.held_out.validation)
        return max(MIN_CHECK_TASKS, int(TIME_SHARE * deadline.seconds_left / task_s))

    def _take(self, tasks: Sequence[Task], factor: int = 1) -> dict[str, Task]:
        count = self.folder.statistics["run"].get("general_tasks")
        return {task.id: task for task in tasks[: count and factor * count]}

    async def _collect_own_answers(self) -> None:
        tasks = self._take(self.general.replay, REPLAYED_PER_CHECKED)
        files = self.folder.checkpoint_rows(REPLAY_FILES, START)
        verified = await _answer(self.general_answering, "replay", START, tasks, files)

        right = [judged.sample for judged in verified if judged.result.status == PASSED]
        complete = [sample for sample in right if sample.finish_reason != "length"]
        self.own_answers[:] = [TrainingExample(one.id, one.prompt_token_ids, one.token_ids) for one in complete]
        log.info("replay: %d of the model's own answers to %d general tasks", len(complete), len(tasks))

        history = TaskHistory.read(self.folder.path)
        history.add_tasks({"training": [tasks[sample.prompt_id] for sample in complete]})
        history.write(self.folder.path)

    async def _answer_general(self, checkpoint: Checkpoint, percent: int = 100) -> list[VerifiedSample]:
        files = self.folder.checkpoint_rows(GENERAL_FILES, checkpoint, percent)
        tasks = self._take(self.general.check)
        return await _answer(self.general_answering, "general", checkpoint, tasks, files, percent)

    async def _measure_skill(self, checkpoint: Checkpoint, percent: int = 100) -> GeneralSkill | None:
        """Compare a checkpoint with the starting model on the general tasks. None if no task has both verdicts."""
        tasks = self._take(self.general.check)
        before = collect_outcomes(await self._answer_general(START), tasks, {})
        after = collect_outcomes(await self._answer_general(checkpoint, percent), tasks, {})
        comparison = compare_outcomes(before, after)
        if comparison is None:
            return None
        return {
            "tasks": comparison.tasks,
            "before": round(comparison.before * comparison.tasks),
            "after": round(comparison.after * comparison.tasks),
            "has_forgotten": comparison.net_losses > max(1, TOLERATED_LOSS * comparison.tasks),
        }

    async def _find_scale(self, checkpoint: Checkpoint, closing_s: float) -> int | None:
        """Return the highest strength at which the adapter has not forgotten and still gains, if there is one."""
        adapter = self.folder.locate(checkpoint)
        deadline = self.answering.deadline
        for percent in SCALES if is_scalable(adapter) else ():
            if deadline and deadline.seconds_left < self._check_s + closing_s:
                break

            skill = await self._measure_skill(checkpoint, percent)
            if skill and not skill["has_forgotten"] and has_gained(await self._validate(checkpoint, percent)):
                return percent
        return None

    async def _validate(self, checkpoint: Checkpoint, percent: int) -> Comparison[str] | None:
        tasks = self.held_out.validation
        start_files = self.folder.validation_rows(START)
        before = [judged for judged in RolloutRows(*start_files).select() if judged.sample.prompt_id in tasks]
        after = await self._answer_own("validate", VALIDATION_FILES, checkpoint, tasks, percent)

        split = self.folder.statistics["run"]["split"]
        groups = split["groups"].get(split["validation_set"] or VALIDATION_SET, {})
        floor = read_floor(start_files[1])
        sides = (collect_outcomes(settle_abstentions(side, tasks, floor), tasks, groups) for side in (before, after))
        return compare_outcomes(*sides)

    async def _answer_own(
        self, stage: StageName, kind: RolloutFiles, checkpoint: Checkpoint, tasks: Mapping[str, Task], percent: int
    ) -> list[VerifiedSample]:
        files = self.folder.checkpoint_rows(kind, checkpoint, percent)
        # A copy has its own clock, so these seconds do not count as the checkpoint's.
        return await _answer(replace(self.answering), stage, checkpoint, tasks, files, percent)


async def _answer(
    answering: Answering,
    stage: StageName,
    checkpoint: Checkpoint,
    tasks: Mapping[str, Task],
    files: Sequence[RowFile],
    percent: int = 100,
) -> list[VerifiedSample]:
    """Return the greedy answers to all of the tasks. Weights are loaded only if some are missing. Raises TimeIsUp."""
    requests = [answering.make_greedy_request(task, checkpoint.cycle) for task in tasks.values()]
    verified = RolloutRows(*files).select([request.id for request in requests])
    if len(verified) < len(requests):
        scale = None if percent == 100 else percent / 100
        verified = await answering.answer(stage, checkpoint, requests, files, scale)
    if len(verified) < len(requests):
        raise TimeIsUp
    return verified


def has_gained(validation: Comparison[str] | None) -> bool:
    """Whether a model solves more validation tasks than the starting model, by the lead that a checkpoint needs."""
    return validation is not None and validation.gain.is_promising and validation.gain.mean > 0


def format_skill(skill: GeneralSkill) -> str:
    return f"{skill['before']} → {skill['after']} of {skill['tasks']}"
