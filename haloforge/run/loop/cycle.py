"""The record of one cycle's progress: which of its updates are done, and their files.

Each update adds a row to cycle_N_updates.jsonl. The newest adapters (cycle_N_update_K) stay until the cycle's final
adapter is written. An interrupted cycle continues from them, on a CPU with exactly the same result.
"""

from __future__ import annotations

import itertools
import json
import math
import os
import shutil
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from statistics import fmean
from typing import Any

from haloforge.core.files import make_folder, sync_paths
from haloforge.core.records import Sample, TrainingExample
from haloforge.evaluation.rows import RolloutRows, make_verdict_row, parse_sample_row
from haloforge.evaluation.sampling import Rollout
from haloforge.model.prompt_format import record_prompt_format
from haloforge.run.folders.run import TRAINING_FILES
from haloforge.run.folders.statistics import UpdateEntry
from haloforge.run.loop.partial_rollouts import PartialRollouts
from haloforge.run.loop.protocols import UPDATE_REPORT_FILE
from haloforge.run.loop.resuming import is_adapter_whole
from haloforge.run.loop.sources.base import SampleSource
from haloforge.run.loop.training_tasks import format_sample_id, make_training_example
from haloforge.run.objectives import Selection
from haloforge.trainer.model_trainer import TRAINING_STATE


class Cycle:
    """How far a cycle has come, as its files in the run folder tell. Only an open cycle changes them."""

    def __init__(self, source: SampleSource, initial_adapter: Path | None) -> None:
        self.source = source
        self.tasks = source.tasks.by_id
        self.config = source.config
        self.folder = source.tasks.folder
        self.number = source.cycle
        self.plan = source.updates
        self.staleness = source.staleness
        self.initial_adapter = initial_adapter
        """The adapter that the cycle began with. None: the base model."""

        # Load the updates that an earlier command finished, up to the last whose adapter was written completely.
        self._updates_file = self.folder.rows(self.number, "updates")
        self._kept_file = self.folder.rows(self.number, "kept")
        self.done = self.folder.read_updates([self.number])
        while self.newest_adapter and not is_adapter_whole(self.newest_adapter):
            self.done.pop()
        for entry in self.done:
            source.observe(entry, is_new=False)

        # Load the samples that the earlier command left on disk.
        self.waiting = self._read_waiting()
        """The kept samples that have not been trained on yet."""
        self.paused = PartialRollouts(self.folder.rows(self.number, "paused"), since=len(self.done) - self.staleness)
        finished = {id_ for entry in self.done for id_ in entry["prompts"]} - self.paused.list_prompts()
        self.rows = RolloutRows(*(self.folder.rows(self.number, name) for name in TRAINING_FILES), released=finished)
        self._recorded_at = time.monotonic()

    @contextmanager
    def open(self) -> Iterator[None]:
        """Keep the cycle's files open for its remaining updates. The rows of unfinished updates are cut off first."""
        with closing(self.rows), closing(self._updates_file), closing(self._kept_file), closing(self.paused):
            self._updates_file.open(keep_while=lambda row: row["update"] <= len(self.done))
            kept_count = self._count_kept()
            row_numbers = itertools.count()
            self._kept_file.open(keep_while=lambda _: next(row_numbers) < kept_count)

            if not self.done:
                for earlier in self.source.find_earlier_samples():
                    self._reuse_in_first_update(earlier)
            yield

    def _reuse_in_first_update(self, earlier: RolloutRows) -> None:
        # Skip answers beyond the update's token budget: they would have paused, and resumed under newer weights.
        budget = self.source.plan(1).budget or math.inf
        for prompt_id, count in self.plan[0].counts.items():
            for id_ in (format_sample_id(self.number, prompt_id, index) for index in range(count)):
                is_new = id_ in earlier.results and id_ not in self.rows.samples
                if is_new and len(earlier.samples[id_].token_ids) < budget:
                    self.rows.add_sample(earlier.samples[id_], self.tasks[prompt_id])
                    self.rows.add_result(earlier.samples[id_], self.tasks[prompt_id], earlier.results[id_])

    @property
    def is_finished(self) -> bool:
        return len(self.done) >= len(self.plan)

    def end_early(self) -> None:
        """Give up the updates that are not done yet."""
        del self.plan[len(self.done) :]

    def list_continued(self, update: int) -> list[Sample]:
        """List the partial rollouts that resume in this update: those paused `1 + staleness` updates earlier."""
        return sorted(self.paused.of_update(update - 1 - self.staleness), key=lambda sample: sample.id)

    def restart_clock(self) -> None:
        """Charge the time since the last update to no update."""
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
        return self.folder.update_adapter(self.number, numbers[-1]) if numbers else None

    def find_sampled_adapter(self, update: int) -> Path | None:
        """The adapter that generates this update's samples. None: the weights that the cycle began with."""
        return self.find_adapter(update - 1 - self.staleness)

    def describe_fallback(self, adapter: Path | None) -> str:
        """Return a sentence for an error message that names `adapter`, or the cycle's initial adapter if it is gone."""
        adapter = adapter if adapter and adapter.exists() else self.initial_adapter
        return f"The model before that is kept: {adapter}" if adapter else "The starting model is unchanged"

    def keep(self, selection: Selection) -> None:
        """Queue the kept samples for training, and append them to cycle_N_kept.jsonl, with their weights if any."""
        for judged in selection.kept:
            row = make_verdict_row(judged.sample, self.tasks[judged.sample.prompt_id].text, judged.result)
            weight = selection.weights.get(judged.sample.id, 1.0)
            self._kept_file.append(row | {"weight": weight} if selection.weights else row)
            self.waiting.append(make_training_example(judged.sample, weight))

    def _count_kept(self) -> int:
        return sum(entry["kept"] for entry in self.done)

    def _read_waiting(self) -> list[TrainingExample]:
        """Read the samples that were kept since the last update that trained."""
        last_trained = max((entry["update"] for entry in self.trained), default=0)
        waiting_count = sum(entry["kept"] for entry in self.done[last_trained:])
        if not waiting_count:
            return []

        # They are the last kept rows of the finished updates, but only the samples file has their tokens.
        kept_count = self._count_kept()
        waiting_rows = itertools.islice(self._kept_file.read(), kept_count - waiting_count, kept_count)
        weights = {row["id"]: row.get("weight", 1.0) for row in waiting_rows}
        sample_rows = self.folder.rows(self.number, TRAINING_FILES.samples).read()
        samples = {row["id"]: parse_sample_row(row) for row in sample_rows if row["id"] in weights}
        return [make_training_example(samples[id_], weight) for id_, weight in weights.items()]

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
        sync_paths(self._updates_file.path, self.folder.path)
        self.done.append(entry)
        self.source.observe(entry, is_new=True)
        if self.folder.statistics["run"].pop("broken_by", None):  # it has passed the update that had stopped it
            self.folder.save()

        # The newest adapters stay: one may still be sampled from, and one is the fallback if the last is damaged.
        for old_entry in self.trained[: -2 - self.staleness]:
            shutil.rmtree(self.folder.update_adapter(self.number, old_entry["update"]), ignore_errors=True)

    def write_adapter(self, weights: Path, into: Path, leave_out: Sequence[str] = TRAINING_STATE) -> None:
        """Save these weights permanently in `into`, with a report that covers all updates so far."""
        with make_folder(into) as stored:
            ignored = shutil.ignore_patterns(*leave_out, UPDATE_REPORT_FILE)
            shutil.copytree(weights, stored, ignore=ignored, copy_function=_link_or_copy)
            (stored / UPDATE_REPORT_FILE).write_text(json.dumps(self._add_up_reports()), encoding="utf-8")
            record_prompt_format(stored, self.config, hidden=self.folder.statistics["run"]["hidden_fields"])

    def _add_up_reports(self) -> dict[str, Any]:
        reports = [entry["report"] for entry in self.trained if "undone" not in entry]
        if not reports:
            return {"trained": bool(self.trained), "optimizer_steps": 0, "log": []}

        report: dict[str, Any] = {
            **reports[-1],
            "updates": len(reports),
            "optimizer_steps": sum(report["optimizer_steps"] for report in reports),
            "loss_before": reports[0]["loss_before"],
            "notices": list(dict.fromkeys(notice for report in reports for notice in report["notices"])),
            "seconds": sum(entry["seconds"]["train"] for entry in self.done),
            "log": [row for report in reports for row in report["log"]],
        }

        with_entropy = [update_report for update_report in reports if "entropy" in update_report]
        if with_entropy:
            report["entropy_before"] = with_entropy[0]["entropy_before"]
            report["entropy"] = fmean(update_report["entropy"] for update_report in with_entropy)
        return report


def _link_or_copy(file: str, to: str) -> None:
    try:
        os.link(file, to)
    except OSError:  # not every file system has hard links
        shutil.copy(file, to)
