"""Keeps training from costing the model its general skill, and measures whether it did.

`replay.own_answers` has the starting model answer built-in general tasks, and mixes its answers into each update.
`evaluation.forgetting` measures it and the selected checkpoint on other such tasks. If that has clearly lost skill,
the run delivers a weaker adapter or another checkpoint that has not, and that validation cannot tell from it.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Literal

from haloforge.config.deadline import TimeIsUp
from haloforge.core.records import Task, TrainingExample, VerifiedSample
from haloforge.data.history import TaskHistory
from haloforge.evaluation.rows import RolloutRows
from haloforge.evaluation.verified import collect_outcomes
from haloforge.run.folders.run import GENERAL_FILES, REPLAY_FILES, RunFolder
from haloforge.run.folders.statistics import Checkpoint, GeneralPlan, GeneralSkill, find_checkpoint_entry
from haloforge.run.loop.answering import Answering
from haloforge.run.loop.checkpoints import Checkpoints
from haloforge.run.loop.decisions import has_forgotten, is_healthier, may_have_forgotten
from haloforge.run.loop.replay import (
    MAX_ANSWER_TOKENS,
    PROBE_TASKS,
    count_affordable,
    count_replay_tasks,
    select_replayed,
    solves_any,
)
from haloforge.run.loop.sources.curriculum import Curriculum
from haloforge.run.reports.general_skill import format_skill
from haloforge.stats.comparison import compare_outcomes

log = logging.getLogger("haloforge")

START = Checkpoint(0)
CHECK_TIME_SHARE = 0.03
"""One model's check takes about this share of a time limit at most."""
_FILES = {"general": GENERAL_FILES, "replay": REPLAY_FILES}

_Stage = Literal["general", "replay"]


@dataclass(frozen=True)
class GeneralTasks:
    """Built-in tasks that are unlike the run's own, in the order in which a time limit leaves them."""

    replay: Sequence[Task] = ()
    check: Sequence[Task] = ()
    longest_tokens: int = 0
    """The longest prompt together with an answer."""


@dataclass
class Forgetting:
    general: GeneralTasks
    answering: Answering
    """Verifies with the built-in verifier, whichever the run's own tasks have."""
    checkpoints: Checkpoints
    curriculum: Curriculum
    folder: RunFolder
    own_answers: list[TrainingExample] = field(default_factory=list)
    """The answers to replay. `measure_start` fills this list."""
    _check_tasks: Sequence[Task] = ()

    # ── before training ─────────────────────────────────────────────────────────────────────────────────────────

    async def measure_start(self) -> None:
        """Have the starting model answer the general tasks, once it has been validated. Raises TimeIsUp."""
        config = self.answering.config
        check_tasks = self.general.check if self._is_on(config.evaluation.forgetting) else ()
        replay_tasks = self.general.replay if self._is_on(config.replay.own_answers) else ()
        if not (check_tasks or replay_tasks):
            return

        self._begin_plan()
        stage: _Stage = "general" if check_tasks else "replay"
        verified = await self._answer(stage, START, (check_tasks or replay_tasks)[:PROBE_TASKS])
        if not solves_any(verified):
            log.info("no replay and no check of general skill: the model solves none of %d such tasks", len(verified))
            return

        if check_tasks:
            affordable = count_affordable(self._seconds_left, CHECK_TIME_SHARE, self._answer_s)
            count = self._plan.setdefault("check_tasks", int(min(len(check_tasks), affordable)))
            self._check_tasks = check_tasks[:count]
            await self._answer("general", START, self._check_tasks)
        if replay_tasks:
            await self._collect_own_answers(replay_tasks)
        self.folder.save()

    def _is_on(self, setting: bool | Literal["auto"]) -> bool:
        return self.curriculum.trains_on_references(self.checkpoints) if setting == "auto" else setting

    def _begin_plan(self) -> None:
        """Store the plan of a new run. A control takes that of its real run, and its answers if they are the same."""
        run = self.folder.statistics["run"]
        if "general" in run:
            return

        max_tokens = MAX_ANSWER_TOKENS
        if self.curriculum.model_thinks():
            max_tokens = max(max_tokens, self.answering.config.generation.max_new_tokens)
        own_plan: GeneralPlan = {"max_tokens": max_tokens, "timed_answers": 0, "timed_s": 0.0}
        run["general"] = self.curriculum.leader.statistics["run"].get("general", own_plan).copy()

        if real_run := self.curriculum.same_start:
            copy_general_answers(real_run, self.folder)

    async def _collect_own_answers(self, tasks: Sequence[Task]) -> None:
        replayed_rows = self.answering.config.replay.ratio * self.curriculum.estimate_rows(self.checkpoints)
        wanted = count_replay_tasks(replayed_rows, self._seconds_left, self._answer_s)
        tasks = tasks[: self._plan.setdefault("replay_tasks", min(len(tasks), wanted))]

        verified = await self._answer("replay", START, tasks)
        answers = {sample.prompt_id: sample for sample in select_replayed(verified)}
        replayed = [task for task in tasks if task.id in answers]
        for task in replayed:
            sample = answers[task.id]
            self.own_answers.append(TrainingExample(sample.id, sample.prompt_token_ids, sample.token_ids))
        log.info("replay: the model's answers to %d general tasks", len(replayed))

        history = TaskHistory.read(self.folder.path)
        history.add_tasks({"training": replayed})
        history.write(self.folder.path)

    # ── after training ──────────────────────────────────────────────────────────────────────────────────────────

    def expect_seconds(self) -> float:
        """Estimate the time of `check_selected`: for the selected checkpoint, and an alternative or more tasks."""
        return 2 * self._check_s

    async def check_selected(self, closing_s: float) -> None:
        """Measure the selected checkpoint, and deliver a healthier one if it has forgotten. Raises TimeIsUp.

        Args:
            closing_s: how long a validation and all that follows this stage take together.
        """
        selected = self.folder.best
        if not (self._check_tasks and selected.cycle):
            return
        skill = await self._measure_skill(selected)
        is_in_doubt = skill and skill["may_have_forgotten"] and not skill["has_forgotten"]
        if is_in_doubt and self._add_check_tasks(closing_s):
            skill = await self._measure_skill(selected)
        if not (skill and skill["has_forgotten"]):
            return
        log.warning("the model %s has lost general skill: %s general tasks", selected.moment, format_skill(skill))

        for alternative in self.checkpoints.list_alternatives(selected):
            if self._seconds_left is not None and self._seconds_left < self._check_s + closing_s:
                log.info("no time is left to look for a checkpoint that has kept it")
                return

            self.checkpoints.provide(alternative)
            other_skill = await self._measure_skill(alternative)
            if not (other_skill and is_healthier(other_skill, skill)):
                continue
            if await self.checkpoints.is_as_good(alternative, selected):
                self.checkpoints.deliver(alternative, instead_of=selected)
                log.info("the model %s has kept it and is as good in validation: it is final_model", alternative.moment)
                return

    def _add_check_tasks(self, closing_s: float) -> bool:
        """Lengthen a check that the time limit has cut, as far as both models can answer. Return whether it grew."""
        count = len(self.general.check)
        if self._seconds_left is not None and self._answer_s:
            affordable = int((self._seconds_left - closing_s) / (2 * self._answer_s))
            count = min(count, len(self._check_tasks) + affordable)
        if count <= len(self._check_tasks):
            return False

        log.info("the model may have lost general skill, so the check goes on to %d tasks", count)
        self._plan["check_tasks"] = count
        self._check_tasks = self.general.check[:count]
        return True

    async def _measure_skill(self, checkpoint: Checkpoint) -> GeneralSkill | None:
        """Compare a checkpoint with the starting model, and store the result. None if no task has both verdicts."""
        tasks = {task.id: task for task in self._check_tasks}
        before = collect_outcomes(await self._answer("general", START, self._check_tasks), tasks, {})
        after = collect_outcomes(await self._answer("general", checkpoint, self._check_tasks), tasks, {})
        comparison = compare_outcomes(before, after)
        entry = find_checkpoint_entry(self.folder.statistics, checkpoint)
        if comparison is None or entry is None:
            return None
        assert comparison.interval is not None, "scores of 0 and 1 always have an interval"

        entry["general"] = {
            "tasks": comparison.tasks,
            "before": round(comparison.before * comparison.tasks),
            "after": round(comparison.after * comparison.tasks),
            "interval": list(comparison.interval),
            "has_forgotten": has_forgotten(comparison.gain),
            "may_have_forgotten": may_have_forgotten(comparison.gain),
        }
        self.folder.save()  # at once, so that a deadline cannot hide the loss
        return entry["general"]

    # ── answers and their time ──────────────────────────────────────────────────────────────────────────────────

    async def _answer(self, stage: _Stage, checkpoint: Checkpoint, tasks: Sequence[Task]) -> list[VerifiedSample]:
        """Return the greedy answers to all tasks. Weights are loaded only if some are missing. Raises TimeIsUp."""
        files = self.folder.checkpoint_rows(_FILES[stage], checkpoint)
        requests = [
            replace(self.answering.make_greedy_request(task, checkpoint.cycle), max_new_tokens=self._plan["max_tokens"])
            for task in tasks
        ]
        rows = RolloutRows(*files)
        verified = rows.select([request.id for request in requests])
        if len(verified) == len(requests):
            return verified

        missing = sum(request.id not in rows.samples for request in requests)
        start_time = time.monotonic()
        verified = await self.answering.answer(stage, checkpoint, requests, files)
        if len(verified) < len(requests):
            raise TimeIsUp

        if missing and checkpoint == START:
            self._plan["timed_answers"] += missing
            self._plan["timed_s"] += time.monotonic() - start_time
        self.folder.save()
        return verified

    @property
    def _plan(self) -> GeneralPlan:
        return self.folder.statistics["run"]["general"]

    @property
    def _answer_s(self) -> float:
        return self._plan["timed_s"] / max(1, self._plan["timed_answers"])

    @property
    def _check_s(self) -> float:
        return len(self._check_tasks) * self._answer_s if self._check_tasks else 0.0

    @property
    def _seconds_left(self) -> float | None:
        deadline = self.answering.deadline
        return deadline.seconds_left if deadline else None


def copy_general_answers(source: RunFolder, target: RunFolder) -> None:
    """Give a run the answers of another that has the same starting model."""
    for kind in _FILES.values():
        source.rows(0, kind.samples).copy_to(target.rows(0, kind.samples))
