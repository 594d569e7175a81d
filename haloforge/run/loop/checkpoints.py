"""The `validate` stage: saves checkpoints, scores them on the validation tasks, and keeps the best as `final_model`.

The selection logic is in decisions.py. This file gives it the scores from the run folder, and stores its results.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from functools import cached_property

import numpy as np

from haloforge.config import RaftConfig
from haloforge.config.deadline import TimeIsUp
from haloforge.core.records import UNDECIDED, Task, VerifyResult
from haloforge.evaluation.abstention import measure_unscored, read_floor, settle_abstention
from haloforge.evaluation.rows import parse_verdict_row
from haloforge.evaluation.verified import compute_score
from haloforge.run.folders.run import VALIDATION_SET, RunFolder
from haloforge.run.folders.statistics import (
    Checkpoint,
    CheckpointEntry,
    count_samples,
    find_checkpoint_entry,
    get_checkpoint,
    has_reward_function,
)
from haloforge.run.loop.answering import Answering
from haloforge.run.loop.cycle import Cycle
from haloforge.run.loop.cycle_display import CycleDisplay
from haloforge.run.loop.decisions import Candidate, Lineage, choose_interval, is_validation_due
from haloforge.run.loop.final_model import link_final_model, remove_unneeded_models, write_model_card
from haloforge.run.loop.held_out import HeldOut
from haloforge.run.loop.policy import observe_answers
from haloforge.run.loop.resuming import find_average
from haloforge.run.loop.training_tasks import parse_prompt_id
from haloforge.run.reports.tables import note_unscored
from haloforge.stats.comparison import compare_outcomes
from haloforge.stats.interval import estimate_mean
from haloforge.stats.outcomes import Outcome, make_outcomes
from haloforge.stats.paired_gain import Scores, make_scores, number_groups
from haloforge.trainer.scaling import is_scalable, scale_adapter

log = logging.getLogger("haloforge")


@dataclass
class Checkpoints:
    held_out: HeldOut
    answering: Answering
    config: RaftConfig
    folder: RunFolder
    leader: RunFolder
    """The run whose interval and starting point apply (sources/curriculum.py)."""

    @property
    def tasks(self) -> Mapping[str, Task]:
        return self.held_out.validation

    @property
    def expected_seconds(self) -> float:
        """The expected duration of a validation, which is that of the latest one."""
        return self._entries[-1].get("seconds", {}).get("validate", 0.0) if self._entries else 0.0

    # ── when to validate ────────────────────────────────────────────────────────────────────────────────────────

    async def validate_start(self) -> None:
        """Store the run's validation interval, and score the starting model. Any validation may raise TimeIsUp."""
        # The interval follows from the whole set, so that it does not depend on timing.
        own_interval = choose_interval(len(self.held_out.whole_validation), self.config.in_flight)
        interval = self.leader.statistics["run"].get("interval") or own_interval
        self.folder.statistics["run"].setdefault("interval", interval)

        if not self._entries:
            entry: CheckpointEntry = {"cycle": 0, "update": None, "samples": 0, "position": 0}
            await self._score(entry)
            self._entries.append(entry)
            self.folder.save()

    async def validate_update(self, cycle: Cycle, display: CycleDisplay) -> None:
        """Validate the update that was just trained, if due. A significant regression may end the cycle early."""
        has_just_trained = cycle.done and cycle.done[-1]["report"]
        if has_just_trained and not cycle.is_finished:
            await self._validate_mid_cycle(cycle, display.pause(), is_ending=False)

        samples = count_samples(self.folder.statistics, cycle.number, cycle.done)
        if cycle.source.ends_at_regression and self.find_regression(samples):
            cycle.end_early()

    async def validate_cycle(self, number: int, is_ending: bool, is_required: bool = False) -> None:
        """Validate the adapter that a cycle ended with, if that is required or due, or the command is ending."""
        cycle = self.folder.cycle(number)
        samples = count_samples(self.folder.statistics, number)
        if not cycle.get("trained") or not self._is_new(samples):
            return

        # In these cases the end of the cycle is validated even if the interval has not passed.
        may_stop_early = self.config.early_stopping.enabled and number % (self.config.evaluation.every or 1) == 0
        has_no_model_yet = not self._list_validated_counts()
        costs_nothing = not self.tasks

        is_due = self._is_due(samples) or is_required or may_stop_early or has_no_model_yet or costs_nothing
        if is_due or is_ending:
            await self._add({"cycle": number, "update": None, "samples": samples, "position": number}, is_due)

    async def validate_newest(self, open_cycle: Cycle | None) -> None:
        """Validate the last weights that this command trained, so that they can be selected."""
        if open_cycle and open_cycle.trained:
            await self._validate_mid_cycle(open_cycle, nullcontext(), is_ending=True)
        else:
            await self.validate_cycle(self.folder.last_trained(len(self.folder.statistics["cycles"])), is_ending=True)

    async def _validate_mid_cycle(self, cycle: Cycle, pause: AbstractContextManager[None], is_ending: bool) -> None:
        """Validate the cycle's newest weights if due. `pause` surrounds the validation."""
        newest = cycle.trained[-1]
        update = newest["update"]
        samples = count_samples(self.folder.statistics, cycle.number, cycle.done[:update])
        is_due = self._is_due(samples)
        has_new_weights = "undone" not in newest and self._is_new(samples)
        is_wanted = is_due or is_ending
        if not (has_new_weights and is_wanted):
            return

        weights = find_average(self.folder.update_adapter(cycle.number, update))
        cycle.write_adapter(weights, self.folder.locate(Checkpoint(cycle.number, update)))
        position = cycle.number - 1 + update / len(cycle.plan)
        with pause:
            await self._add({"cycle": cycle.number, "update": update, "samples": samples, "position": position}, is_due)
        cycle.restart_clock()

    def _is_new(self, samples: int) -> bool:
        return samples > self._entries[-1]["samples"]

    def _is_due(self, samples: int) -> bool:
        return is_validation_due(self.folder.statistics["run"]["interval"], self._list_validated_counts(), samples)

    def _list_validated_counts(self) -> list[int]:
        # Leaves out the starting model, and the checkpoints that were saved only because a command ended.
        return [entry["samples"] for entry in self._entries[1:] if not entry.get("is_closing")]

    # ── selection and rollback ──────────────────────────────────────────────────────────────────────────────────

    def keep_delivered(self) -> None:
        """Mark the model that the previous command ended with, so that this command cannot lose it."""
        for entry in self._entries[1:]:
            entry.pop("is_delivered", None)
            if get_checkpoint(entry) == self.folder.best.unscaled:
                entry["is_delivered"] = True

    def find_regression(self, samples: int) -> str | None:
        """Describe the significant regression of the last scheduled checkpoint up to `samples`.

        Returns None if that checkpoint did not regress, or was rolled back.
        """
        scheduled_entries = [
            entry for entry in self._entries if not entry.get("is_closing") and entry["samples"] <= samples
        ]
        latest = scheduled_entries[-1]
        return None if latest.get("is_abandoned") else latest.get("clear_loss")

    def roll_back(self, healthy_before: float = np.inf) -> Checkpoint:
        """Roll back to the best checkpoint and return it. Call `store` to persist this."""
        return self._lineage.roll_back(healthy_before).checkpoint

    def select_healthy(self, healthy_before: float) -> None:
        """Make the best checkpoint before a collapse the run's model. If there is none, that is the starting model."""
        self.roll_back(healthy_before)
        self.store()
        if self.folder.statistics["best_cycle"] is None:
            link_final_model(self.folder, Checkpoint(0), self.answering.weights.start_adapter)

    def store(self) -> None:
        """Record which checkpoints are abandoned or removed, link `final_model`, and delete unneeded weights."""
        if not self._entries[1:]:
            return self.folder.save()  # nothing is trained, so there is no final_model

        in_lineage = {candidate.checkpoint: candidate for candidate in self._lineage.trained}
        for entry in self._entries[1:]:
            candidate = in_lineage.get(get_checkpoint(entry))
            if candidate is None:
                entry["is_abandoned"] = True
            if candidate is None or not candidate.has_weights:
                entry["is_removed"] = True
            if self._lineage.delivered is None:
                entry.pop("is_delivered", None)

        link_final_model(self.folder, self._lineage.select().checkpoint, self.answering.weights.start_adapter)
        remove_unneeded_models(self.folder, self.leader.raft_start)

    def describe_selected(self) -> str:
        """Return a sentence for an error message that says which model the user still has."""
        if not self.folder.best.cycle:
            return "The starting model is unchanged"
        return f"The best earlier checkpoint is kept: {self.folder.path / 'final_model'}"

    async def _add(self, entry: CheckpointEntry, is_due: bool) -> None:
        lineage = self._lineage  # built from the entries on first use, so read it before appending
        scores = await self._score(entry)
        if not is_due:
            entry["is_closing"] = True
        self._entries.append(entry)
        lineage.add(Candidate(get_checkpoint(entry), entry["samples"], scores, is_closing=not is_due))

        self._record_gain(entry, scores)
        if is_due:
            self._record_regression(entry)

        self.store()
        self.folder.save_seconds(self.answering.monitor.sheet)
        log.info("best checkpoint so far: the model %s", self.folder.best.moment)

    def _record_gain(self, entry: CheckpointEntry, scores: Scores) -> None:
        comparison = compare_outcomes(self._make_outcomes(self._lineage.start.scores), self._make_outcomes(scores))
        if comparison:
            entry |= {"gain": comparison.gain.mean, "error": comparison.gain.error}
            entry["intervals"]["gain"] = comparison.interval

    def _record_regression(self, newest: CheckpointEntry) -> None:
        regression = self._lineage.find_regression(look=len(self._list_validated_counts()))
        if regression:
            is_reward = has_reward_function(self.folder.statistics)
            distance = f"{-regression.mean:.3g}" if is_reward else f"{-100 * regression.mean:.0f} points"
            newest["clear_loss"] = f"validation is {distance} below the best checkpoint"

    # ── in place of a selected checkpoint that has forgotten ────────────────────────────────────────────────────

    def list_alternatives(self, selected: Checkpoint) -> list[Checkpoint]:
        candidate = self._read_candidate(self._get_entry(selected))
        return self._lineage.list_alternatives(candidate, is_scalable(self.folder.locate(selected)))

    def provide(self, checkpoint: Checkpoint) -> None:
        """Give a weaker adapter its weights and its entry. Any other checkpoint has both."""
        if checkpoint.percent == 100:
            return

        weights = self.folder.locate(checkpoint)
        if not weights.exists():
            scale_adapter(self.folder.locate(checkpoint.unscaled), checkpoint.percent / 100, weights)
        if not find_checkpoint_entry(self.folder.statistics, checkpoint):
            original = self._get_entry(checkpoint.unscaled)
            entry: CheckpointEntry = {
                "cycle": checkpoint.cycle,
                "update": checkpoint.update,
                "percent": checkpoint.percent,
                "samples": original["samples"],
                "position": original["position"],
            }
            original.setdefault("scaled", []).append(entry)

    async def is_as_good(self, checkpoint: Checkpoint, selected: Checkpoint) -> bool:
        """Whether validation cannot tell a checkpoint from the selected one. Raises TimeIsUp."""
        entry = self._get_entry(checkpoint)
        if "validation" not in entry:
            self._record_gain(entry, await self._score(entry))
            self.folder.save()
        return self._lineage.is_as_good(self._read_scores(checkpoint), self._read_scores(selected))

    def deliver(self, checkpoint: Checkpoint, instead_of: Checkpoint) -> None:
        """Make a checkpoint `final_model` until the next validation. That has no influence on further training."""
        self._get_entry(checkpoint)["instead_of"] = instead_of
        link_final_model(self.folder, checkpoint, self.answering.weights.start_adapter)

    def _get_entry(self, checkpoint: Checkpoint) -> CheckpointEntry:
        entry = find_checkpoint_entry(self.folder.statistics, checkpoint)
        assert entry is not None
        return entry

    # ── scores ──────────────────────────────────────────────────────────────────────────────────────────────────

    async def score_again(self) -> None:
        """Score every checkpoint after a change, and select anew. Raises TimeIsUp.

        If the change has outdated the answers too, only the checkpoints that still have weights get a score.
        """
        for entry in self._entries:
            checkpoint = get_checkpoint(entry)
            files = self.folder.validation_rows(checkpoint)
            has_answers = self.tasks.keys() <= {row["prompt_id"] for row in files[0].read()}
            has_weights = not checkpoint.cycle or self.folder.locate(checkpoint).exists()
            if has_weights and not has_answers:
                await self._score(entry)
            else:
                if self.tasks and has_answers:
                    await self.answering.score_stored("validate", checkpoint, self.tasks, files)
                self._record_scores(entry)

            # A run with a fixed number of cycles still has weights that the earlier scores had ruled out.
            if not entry.get("is_abandoned") and self.folder.locate(checkpoint).exists():
                entry.pop("is_removed", None)

        for entry in self._entries[1:]:
            self._record_gain(entry, self._read_scores(get_checkpoint(entry)))
        scheduled_entries = [entry for entry in self._entries[1:] if not entry.get("is_closing")]
        if scheduled_entries and not scheduled_entries[-1].get("is_abandoned"):
            self._record_regression(scheduled_entries[-1])

        self.store()
        write_model_card(self.folder)

    async def _score(self, entry: CheckpointEntry) -> Scores:
        """Run the checkpoint on the validation tasks, and store its mean score in `entry`.

        Raises:
            TimeIsUp: the deadline came before all tasks were scored. A partial score is never used.
        """
        if not self.tasks:
            return np.empty(0)

        checkpoint = get_checkpoint(entry)
        requests = [self.answering.make_greedy_request(task, checkpoint.cycle) for task in self.tasks.values()]
        verified = await self.answering.answer(
            "validate", checkpoint, requests, self.folder.validation_rows(checkpoint)
        )
        if len(verified) < len(requests):
            log.warning("the deadline came before this model was validated; the same command resumes from here")
            raise TimeIsUp
        entry["seconds"] = {"validate": self.answering.get_seconds("validate", checkpoint)}
        entry["observed"] = observe_answers(verified, new=(), tasks=self.tasks)

        return self._record_scores(entry)

    def _record_scores(self, entry: CheckpointEntry) -> Scores:
        """Store the figures of a checkpoint's validation answers in its entry, and return their scores."""
        checkpoint = get_checkpoint(entry)
        unscored = measure_unscored(list(self._read_verdicts(checkpoint).values()))
        if unscored:
            entry["unscored"] = unscored

        scores = self._read_scores(checkpoint)
        outcomes = self._make_outcomes(scores)
        if outcomes:
            estimate = estimate_mean(outcomes.values())
            entry |= {"validation": estimate.mean, "intervals": {"validation": estimate.interval}}
            log.info("validation %s: greedy %.3f%s", checkpoint.moment, entry["validation"], note_unscored(unscored))
            if checkpoint == Checkpoint(checkpoint.cycle):
                self.folder.cycle(checkpoint.cycle)["validation"] = entry["validation"]
        return scores

    def read_outcomes(self, checkpoint: Checkpoint) -> dict[str, Outcome]:
        return self._make_outcomes(self._read_scores(checkpoint))

    def _read_scores(self, checkpoint: Checkpoint) -> Scores:
        """Read the score of each validation task's greedy answer."""
        scores: dict[str, float | None] = dict.fromkeys(self.tasks)
        for id_, verdict in self._read_verdicts(checkpoint).items():
            task = self.tasks[id_]
            result = settle_abstention(verdict, task, self._floor)
            if result.status not in UNDECIDED:
                scores[id_] = compute_score(result.status, result.reward, result.metadata, task.has_checks)
        return make_scores(scores.values())

    def _read_verdicts(self, checkpoint: Checkpoint) -> dict[str, VerifyResult]:
        verdicts = {}
        _, verdicts_file = self.folder.validation_rows(checkpoint)
        for row in verdicts_file.read():
            id_ = parse_prompt_id(row["id"]).removeprefix("eval/")
            # Index 0 is the greedy answer; `Answering.make_greedy_request` builds these ids.
            if id_ in self.tasks and row["id"].endswith("/0"):
                verdicts[id_] = parse_verdict_row(row)
        return verdicts

    @cached_property
    def _floor(self) -> float:
        """The reward of an abstention. The starting model is always scored first."""
        _, verdicts_file = self.folder.validation_rows(Checkpoint(0))
        return read_floor(verdicts_file)

    def _make_outcomes(self, scores: Scores) -> dict[str, Outcome]:
        return make_outcomes(dict(zip(self.tasks, scores, strict=True)), self.groups)

    @property
    def groups(self) -> dict[str, int]:
        """The number of each validation task's group, by id."""
        split = self.folder.statistics["run"]["split"]
        return split["groups"].get(split["validation_set"] or VALIDATION_SET, {})

    @property
    def _entries(self) -> list[CheckpointEntry]:
        return self.folder.statistics["checkpoints"]

    @cached_property
    def _lineage(self) -> Lineage:
        groups = number_groups(self.groups.get(id_, id_) for id_ in self.tasks)
        sweep_size = self.folder.statistics["run"].get("sweep_size", 1)
        lineage = Lineage(self._read_candidate(self._entries[0]), groups, sweep_size=sweep_size)
        for entry in self._entries[1:]:
            if not entry.get("is_abandoned"):
                lineage.trained.append(self._read_candidate(entry))
            if entry.get("is_delivered"):
                lineage.delivered = self._read_candidate(entry) if entry.get("is_abandoned") else lineage.trained[-1]
        return lineage

    def _read_candidate(self, entry: CheckpointEntry) -> Candidate:
        checkpoint = get_checkpoint(entry)
        return Candidate(
            checkpoint,
            entry["samples"],
            self._read_scores(checkpoint),
            is_closing=entry.get("is_closing", False),
            has_weights=not entry.get("is_removed"),
        )
