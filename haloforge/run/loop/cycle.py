"""The bookkeeping of one cycle: which of its updates are done, their files, and the cycle's statistics.

Each update adds a row to cycle_N_updates.jsonl. The newest adapters (cycle_N_update_K) stay until the cycle's final
adapter is written. An interrupted cycle continues from them, on a CPU with exactly the same result.
"""

from __future__ import annotations

import itertools
import json
import logging
import math
import os
import shutil
import time
from collections import Counter, deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from statistics import fmean
from typing import Any, cast

from haloforge.core.files import make_folder, sync_paths
from haloforge.core.records import Sample, TrainingExample
from haloforge.model.prompt_format import record_prompt_format
from haloforge.progress.stages import Stage
from haloforge.run.eligibility import count_unfinished, list_rewards
from haloforge.run.folders.run import (
    FORECAST_FILES,
    TRAINING_FILES,
    RolloutFiles,
    RunFolder,
    make_verdict_row,
    parse_sample_row,
)
from haloforge.run.folders.statistics import REWARD, StageSeconds, UpdateEntry, list_reward_changes
from haloforge.run.loop.diagnostics import warn_of_empty_updates, warn_of_unfinished_answers
from haloforge.run.loop.monitor import Monitor
from haloforge.run.loop.partial_rollouts import PartialRollouts
from haloforge.run.loop.policy import DECIDED, SamplingPolicy, observe_answers
from haloforge.run.loop.protocols import UPDATE_REPORT_FILE
from haloforge.run.loop.resuming import is_adapter_whole
from haloforge.run.loop.selection import mark_overlong
from haloforge.run.loop.training_prompts import TrainingPrompts, format_sample_id, make_training_example
from haloforge.run.loop.update_planning import Update
from haloforge.run.objectives import Selection
from haloforge.run.reports import skip_reasons
from haloforge.run.reports.tables import format_share
from haloforge.run.rollout import metrics
from haloforge.run.rollout.rows import RolloutRows
from haloforge.run.rollout.sampling import Rollout
from haloforge.run.rollout.verified import find_good
from haloforge.trainer.model_trainer import TRAINING_STATE

log = logging.getLogger("haloforge")


class Cycle:
    """The state of one cycle, restored from its files in the run folder."""

    def __init__(
        self, prompts: TrainingPrompts, policy: SamplingPolicy, monitor: Monitor, initial_adapter: Path | None
    ) -> None:
        folder = prompts.folder
        self._prompts = prompts.by_id
        self._config = prompts.config
        self._folder = folder
        self._monitor = monitor

        self.policy = policy
        self.number = policy.cycle
        self.plan = policy.updates
        self.staleness = policy.staleness
        self.is_sft = policy.is_sft
        self.number_in_stage = policy.number_in_stage
        self.initial_adapter = initial_adapter
        """The adapter that the cycle began with. None: the base model."""

        # Load the updates that an earlier command finished.
        self._updates_file = folder.rows(self.number, "updates")
        self._kept_file = folder.rows(self.number, "kept")
        self.done = folder.read_updates([self.number])
        self._drop_unfinished_updates()
        for entry in self.done:
            policy.observe(entry, is_new=False)

        # Load the samples that the earlier command left on disk.
        self.waiting = self._read_waiting()
        """The kept samples that have not been trained on yet."""
        self.paused = PartialRollouts(folder.rows(self.number, "paused"), since=len(self.done) - self.staleness)
        finished = {id_ for entry in self.done for id_ in entry["prompts"]} - self.paused.list_prompts()
        self.rows = RolloutRows(*(folder.rows(self.number, name) for name in TRAINING_FILES), released=finished)
        self.reuse_first_samples(folder, FORECAST_FILES)

        self.stage = self._make_stage()
        self.show_trained(0.0)
        self._progress_stack = ExitStack()
        self._is_open = False
        self._recorded_at = time.monotonic()

    def _make_stage(self) -> Stage:
        name = "learn" if self._config.raft.update_size else "generate & verify"
        if self.is_sft:
            name = "learn references"

        samples = sum(sum(update.counts.values()) for update in self.plan)
        stage = self._monitor.make_stage(name, self.number, total=samples)
        stage.update = min(len(self.done) + 1, len(self.plan))
        stage.updates = len(self.plan)
        return stage

    @property
    def is_finished(self) -> bool:
        return len(self.done) >= len(self.plan)

    def end_early(self) -> None:
        """Give up the updates that are not done yet."""
        del self.plan[len(self.done) :]

    def list_continued(self, update: int) -> list[Sample]:
        """List the partial rollouts that resume in this update: those paused `1 + staleness` updates earlier."""
        return sorted(self.paused.of_update(update - 1 - self.staleness), key=lambda sample: sample.id)

    @contextmanager
    def pause(self) -> Iterator[None]:
        """Suspend the cycle's progress line while another stage runs. That time is not charged to any update."""
        was_shown = self._is_open
        self._progress_stack.close()
        yield
        if was_shown:
            self.stage.ended = None
            self._progress_stack.enter_context(self._monitor.progress.during(self.stage))
        self._recorded_at = time.monotonic()

    @property
    def trained(self) -> list[UpdateEntry]:
        """The finished updates that wrote an adapter."""
        return [entry for entry in self.done if entry["report"]]

    @property
    def newest_adapter(self) -> Path | None:
        return self.find_adapter(len(self.done))

    def find_adapter(self, update: int) -> Path | None:
        """The newest adapter that this update or an earlier one wrote. None: none of them has trained."""
        numbers = [entry["update"] for entry in self.trained if entry["update"] <= update]
        return self._folder.update_adapter(self.number, numbers[-1]) if numbers else None

    def find_sampled_adapter(self, update: int) -> Path | None:
        """The adapter that generates this update's samples. None: the weights that the cycle began with."""
        return self.find_adapter(update - 1 - self.staleness)

    def describe_fallback(self, adapter: Path | None) -> str:
        """Return a sentence for an error message that names `adapter`, or the cycle's initial adapter if it is gone."""
        adapter = adapter if adapter and adapter.exists() else self.initial_adapter
        return f"The model before that is kept: {adapter}" if adapter else "The starting model is unchanged"

    @contextmanager
    def open(self) -> Iterator[None]:
        """Show the cycle's progress while its updates run, and close its files afterwards."""
        self.rows.count_into(self.stage, self._prompts)
        if self.rows.samples:
            log.info("Loading cached samples... (%d generated, %d verified)", len(self.rows.samples), self.stage.done)
        with (
            closing(self.rows),
            closing(self._updates_file),
            closing(self._kept_file),
            closing(self.paused),
            self._progress_stack,
        ):
            self._progress_stack.enter_context(self._monitor.progress.during(self.stage))
            for entry in self.done:
                self.show_log_rows(entry["report"].get("log", []))
            self._is_open = True
            yield
            self._is_open = False

    def show_training_stage(self) -> None:
        """Replace the progress line of the samples by one that counts optimizer steps."""
        self._progress_stack.close()
        stage = self._monitor.make_stage("train", self.number, unit="steps")
        self.stage = self._progress_stack.enter_context(self._monitor.progress.during(stage))

    def end_training_stage(self) -> None:
        self._progress_stack.close()

    def show_trained(self, share_of_update: float) -> None:
        """In an SFT epoch, show the progress of training, because the references are verified almost at once."""
        if self.is_sft:
            sizes = [*(len(update.counts) for update in self.plan), 0]  # after the last update, none is under way
            finished = len(self.done)
            self.stage.trained = sum(sizes[:finished]) + int(share_of_update * sizes[finished])

    def show_log_rows(self, rows: Iterable[Mapping[str, float]]) -> None:
        for row in rows:
            self.stage.loss = row.get("train_loss", self.stage.loss)
            self._monitor.progress.row(self.number, row)

    def keep(self, selection: Selection) -> None:
        """Queue the kept samples for training, and append them to cycle_N_kept.jsonl, with their weights if any."""
        for judged in selection.kept:
            row = make_verdict_row(judged.sample, self._prompts[judged.sample.prompt_id].text, judged.result)
            weight = selection.weights.get(judged.sample.id, 1.0)
            self._kept_file.append(row | {"weight": weight} if selection.weights else row)
            self.waiting.append(make_training_example(judged.sample, weight))

    def _read_waiting(self) -> list[TrainingExample]:
        """Read the samples that were kept since the last update that trained."""
        last_trained = max((entry["update"] for entry in self.trained), default=0)
        waiting_count = sum(entry["kept"] for entry in self.done[last_trained:])
        if not waiting_count:
            return []

        # They are the last rows of the kept file, but only the samples file has their tokens.
        weights = {row["id"]: row.get("weight", 1.0) for row in deque(self._kept_file.read(), maxlen=waiting_count)}
        sample_rows = self._folder.rows(self.number, TRAINING_FILES.samples).read()
        samples = {row["id"]: parse_sample_row(row) for row in sample_rows if row["id"] in weights}
        return [make_training_example(samples[id_], weight) for id_, weight in weights.items()]

    def describe(self, update: Update, rollout: Rollout, selection: Selection) -> UpdateEntry:
        """Return the update's row, as far as it is known before training."""
        good_ids = find_good(rollout.verified, self._prompts)
        solved = [judged for judged in rollout.verified if judged.sample.id in good_ids]
        answers = (*self.paused.of_update(update.number), *(judged.sample for judged in rollout.verified))
        new_samples = [sample for sample in answers if sample.prompt_id in update.counts]
        should_observe = self._config.raft.adaptive and not self.is_sft

        unfinished = count_unfinished(rollout.verified, self._prompts)
        mark_overlong(unfinished, update)

        entry: UpdateEntry = {
            "update": update.number,
            "prompts": update.counts,
            "openings": update.prefills,
            "solved": dict(Counter(judged.sample.prompt_id for judged in solved)),
            "rewards": metrics.list_prompt_rewards(rollout.verified, self._prompts, update.counts),
            "reward_figures": {} if self.is_sft else self._summarise_rewards(rollout),
            "kept": len(selection.kept),
            "kept_distinct": len({(judged.sample.prompt_id, judged.result.code) for judged in selection.kept}),
            "left_out": dict(selection.left_out.most_common()),
            "unfinished": dict(sorted(unfinished.items())),
            "tokens": rollout.tokens,
            "seconds": {**rollout.seconds, "train": 0.0},
            "report": {},
            "observed": observe_answers(rollout.verified, new_samples, self._prompts) if should_observe else {},
            "decided": {name: getattr(update, name) for name in DECIDED},
        }
        reward_changes = list_reward_changes(self._folder.statistics)
        if reward_changes:
            entry["reward_changes"] = len(reward_changes)
        return entry

    def _summarise_rewards(self, rollout: Rollout) -> dict[str, float]:
        by_prompt = list_rewards(rollout.verified, self._prompts, self._config.raft)
        groups = [list(rewards.values()) for rewards in by_prompt]
        if not groups:
            return {}
        return {
            "reward": fmean(itertools.chain(*groups)),
            "equal_reward_share": fmean(len(set(rewards)) == 1 for rewards in groups),
        }

    def record(self, entry: UpdateEntry, rollout: Rollout) -> None:
        """Write the update's row. From here on, a resumed run does not repeat the update."""
        start_time = self._recorded_at
        self._recorded_at = time.monotonic()
        entry["seconds"]["updates"] = self._recorded_at - start_time
        if entry["report"]:
            self.waiting = []

        # Everything that the row refers to must reach the disk before the row does.
        self.rows.release(rollout.verified)
        self.paused.release(before=entry["update"] - self.staleness)
        sync_paths(self._kept_file.path)
        self._updates_file.append(entry)
        sync_paths(self._updates_file.path, self._folder.path)
        self.done.append(entry)
        if self._folder.statistics["run"].pop("broken_by", None):  # it has passed the update that had stopped it
            self._folder.save()

        self.stage.update = min(len(self.done) + 1, len(self.plan))
        log.debug(
            "cycle %d, update %d of %d: %d of %d samples solved, %d kept",
            self.number,
            entry["update"],
            len(self.plan),
            sum(entry["solved"].values()),
            len(rollout.verified),
            entry["kept"],
        )

        # The newest adapters stay: one may still be sampled from, and one is the fallback if the last is damaged.
        for old_entry in self.trained[: -2 - self.staleness]:
            shutil.rmtree(self._folder.update_adapter(self.number, old_entry["update"]), ignore_errors=True)

        warn_of_empty_updates(self.number, self._config, self.done)
        if self.number_in_stage == 1:
            warn_of_unfinished_answers(self.number, self._config, self.done)
        self.policy.observe(entry, is_new=True)

    def record_statistics(self) -> None:
        """Add up the updates' rows into the cycle's entry of raft_statistics.json, and log the result."""
        totals = Counter[str]()
        left_out = Counter[str]()
        for update in self.done:
            totals.update(cast(dict[str, int], {**update["seconds"], "updates": measure_update(update)}))
            left_out.update(update["left_out"])
        seconds = cast(StageSeconds, dict(totals))

        verified = self.rows.select()

        entry = self._folder.cycle(self.number)
        entry |= metrics.summarise_samples(verified, self._prompts)
        entry.setdefault("seconds", {}).update(seconds)
        entry["overlap"] = metrics.ratio(seconds["generate_and_verify"], max(seconds["generate"], seconds["verify"]))
        entry["tokens_per_s"] = metrics.ratio(sum(update["tokens"] for update in self.done), seconds["generate"])

        entry["kept"] = sum(update["kept"] for update in self.done)
        entry["kept_distinct"] = sum(update["kept_distinct"] for update in self.done)
        entry["left_out"] = dict(left_out.most_common())
        entry["selection"] = self._config.raft.selection
        if self.is_sft:  # these rates would say nothing of the model
            entry |= {"pass_rate": None, "compile_rate": None, "outcomes": {}, "selection": "references"}

        self._folder.save()
        self._log_statistics()

    def _log_statistics(self) -> None:
        entry = self._folder.cycle(self.number)
        rates = f"pass rate {format_share(entry['pass_rate'])}, compile rate {format_share(entry['compile_rate'])}"
        if entry["criterion"] == REWARD:
            rates = f"mean reward {format_share(entry['mean_reward'])}"
        if not self.is_sft:
            seconds = entry["seconds"]["generate_and_verify"]
            log.info("cycle %d: %d samples in %.1f s, %s", self.number, entry["samples"], seconds, rates)

        kept = entry["kept"]
        min_samples = self._config.raft.min_samples
        if kept < min_samples:
            log.warning(
                "Cycle %d: only %d samples are good enough to train on, fewer than raft.min_samples %d; training on "
                "these",
                self.number,
                kept,
                min_samples,
            )

        reasons = skip_reasons.join_skip_reasons(entry, self._config.model_dump()) or "none"
        if kept:
            total_text = f"{entry['samples']} {'references' if self.is_sft else 'samples'}"
            log.info("cycle %d: training on %d of %s; left out: %s", self.number, kept, total_text, reasons)
        else:
            log.warning(
                "Cycle %d: no sample can be trained on, so the model stays as it is; left out: %s", self.number, reasons
            )

    def write_adapter(self, weights: Path, into: Path, leave_out: Sequence[str] = TRAINING_STATE) -> None:
        """Save these weights permanently in `into`, with a report that covers all updates so far."""
        with make_folder(into) as stored:
            ignored = shutil.ignore_patterns(*leave_out, UPDATE_REPORT_FILE)
            shutil.copytree(weights, stored, ignore=ignored, copy_function=_link_or_copy)
            (stored / UPDATE_REPORT_FILE).write_text(json.dumps(self._add_up_reports()), encoding="utf-8")
            record_prompt_format(stored, self._config)

    def _add_up_reports(self) -> dict[str, Any]:
        reports = [entry["report"] for entry in self.trained if "undone" not in entry]
        if not reports:
            return {"trained": bool(self.trained), "optimizer_steps": 0, "log": []}

        report: dict[str, Any] = {
            **reports[-1],
            "updates": len(reports),
            "optimizer_steps": sum(report["optimizer_steps"] for report in reports),
            **{loss: fmean(report[loss] for report in reports) for loss in ("loss_before", "loss_after")},
            "notices": list(dict.fromkeys(notice for report in reports for notice in report["notices"])),
            "seconds": sum(entry["seconds"]["train"] for entry in self.done),
            "log": [row for report in reports for row in report["log"]],
        }

        # Earlier releases did not measure the entropy.
        with_entropy = [update_report for update_report in reports if "entropy" in update_report]
        if with_entropy:
            report["entropy_before"] = with_entropy[0]["entropy_before"]
            report["entropy"] = fmean(update_report["entropy"] for update_report in with_entropy)
        return report

    def _drop_unfinished_updates(self) -> None:
        """Drop the updates after the last one whose adapter was written completely."""
        while self.newest_adapter and not is_adapter_whole(self.newest_adapter):
            self.done.pop()

        # Truncate both files to the remaining updates.
        self._updates_file.open(keep_while=lambda row: row["update"] <= len(self.done))
        kept_count = sum(entry["kept"] for entry in self.done)
        row_numbers = itertools.count()
        self._kept_file.open(keep_while=lambda _: next(row_numbers) < kept_count)

    def reuse_first_samples(self, folder: RunFolder, files: RolloutFiles) -> None:
        """Reuse samples of the same starting model from other files (a forecast's or another run's) in update 1."""
        if self.number > 1 or self.done or self.is_sft:
            return

        # Skip answers beyond the update's token budget: they would have paused, and resumed under newer weights.
        stored = RolloutRows(*(folder.rows(1, name) for name in files))
        budget = self.policy.plan(1).budget or math.inf
        for prompt_id, count in self.plan[0].counts.items():
            for id_ in (format_sample_id(1, prompt_id, index) for index in range(count)):
                is_new = id_ in stored.results and id_ not in self.rows.samples
                if is_new and len(stored.samples[id_].token_ids) < budget:
                    self.rows.add_sample(stored.samples[id_], self._prompts[prompt_id])
                    self.rows.add_result(stored.samples[id_], self._prompts[prompt_id], stored.results[id_])


def measure_update(update: UpdateEntry) -> float:
    """Return an update's wall-clock seconds. Rows of earlier releases have only the times of its stages."""
    seconds = update["seconds"]
    return seconds.get("updates", seconds["generate_and_verify"] + seconds["train"])


def _link_or_copy(file: str, to: str) -> None:
    try:
        os.link(file, to)
    except OSError:  # not every file system has hard links
        shutil.copy(file, to)
