"""The `train` stage: gives an update's kept samples to the trainer, and stores the cycle's final adapter."""

from __future__ import annotations

import json
import logging
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, cast

from haloforge.config import RaftConfig
from haloforge.config.deadline import Deadline, keep_deadline
from haloforge.core.errors import LossNotFinite
from haloforge.core.records import TrainingExample
from haloforge.engine.seeds import derive_seed
from haloforge.model.project_form import record_form
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import Checkpoint, CycleEntry, Rollback, UpdateEntry
from haloforge.run.loop.cycle import Cycle
from haloforge.run.loop.cycle_display import CycleDisplay, log_samples
from haloforge.run.loop.cycle_statistics import record_statistics
from haloforge.run.loop.monitor import Monitor
from haloforge.run.loop.protocols import UPDATE_REPORT_FILE, Trainer
from haloforge.run.loop.replay import take_in_turn
from haloforge.run.loop.resuming import find_average
from haloforge.run.loop.training_tasks import parse_prompt_id
from haloforge.run.loop.weight_sync import WeightSync
from haloforge.run.objectives import Selection
from haloforge.run.reports import skip_reasons
from haloforge.trainer.plan import CyclePart

log = logging.getLogger("haloforge")

REPORTED_KEYS = (
    "trained",
    "optimizer_steps",
    "epochs",
    "loss_before",
    "loss_after",
    "entropy",
    "weight_change",
    "learning_rate",
    "notices",
    "updates",
)
"""The keys that are copied from the trainer's report to raft_statistics.json."""


@dataclass(frozen=True)
class Training:
    trainer: Trainer
    weights: WeightSync
    config: RaftConfig
    folder: RunFolder
    monitor: Monitor
    replay: Sequence[TrainingExample] = ()
    deadline: Deadline | None = None
    """Interrupts an update's training with TimeIsUp. A cycle that is one single update is not interrupted, because it
    might never fit into a command's time."""

    async def resume(self, cycle: Cycle) -> None:
        """Give the trainer the newest adapter of an interrupted cycle, or the weights that a new stage starts from."""
        begins_stage = cycle.number > 1 and cycle.source.number_in_stage == 1
        if cycle.newest_adapter or begins_stage:
            async with self.weights.trainers_turn():
                await self.trainer.restore(cycle.newest_adapter or cycle.initial_adapter, cycle.initial_adapter)

    async def train(self, cycle: Cycle, display: CycleDisplay, entry: UpdateEntry, selection: Selection) -> UpdateEntry:
        """Train on the kept samples once they cover enough prompts, and return the update's row with the report."""
        cycle.keep(selection)
        is_last = entry["update"] == len(cycle.plan)

        waiting_prompts = {parse_prompt_id(example.id) for example in cycle.waiting}
        needed_prompts = 1 if is_last else self.config.raft.min_prompts
        if len(waiting_prompts) < needed_prompts:
            return entry

        replay = self._choose_replay(cycle, entry)
        deadline = self.deadline if self.config.raft.update_size else None
        keeps_gpu = not cycle.source.uses_generator

        async with keep_deadline(deadline), self.weights.training_step(cycle.number, is_last, keeps_gpu):
            start_time = time.monotonic()
            with self.monitor.sheet.spend("train"):
                report = await self._run_trainer(cycle, display, entry, [*cycle.waiting, *replay])
            return entry | {"report": report, "seconds": entry["seconds"] | {"train": time.monotonic() - start_time}}

    async def roll_back(self, cycle: Cycle, entry: UpdateEntry, rollback: Rollback) -> UpdateEntry:
        """Save the best checkpoint as this update's adapter, and return the update's row. The optimizer is reset."""
        best = Checkpoint(rollback["to_cycle"], rollback["to_update"])
        into = self.folder.update_adapter(cycle.number, entry["update"])
        async with self.weights.trainers_turn():
            await self.trainer.restore(self.weights.locate(best), cycle.initial_adapter)
            await self._save_unchanged(cycle, into)
        log.warning(
            "Cycle %d, update %d: %s. The run rolls back to the model %s, and halves the learning rate",
            cycle.number,
            entry["update"],
            rollback["reason"],
            best.moment,
        )

        left_out = dict(Counter(entry["left_out"]) + Counter({skip_reasons.ROLLED_BACK: entry["kept"]}))
        return entry | {
            "undone": rollback["reason"],
            "report": _read_report(into),
            "kept": 0,
            "kept_distinct": 0,
            "left_out": left_out,
        }

    async def _save_unchanged(self, cycle: Cycle, into: Path) -> None:
        """Save the trainer's current weights, by running an update without examples."""
        await self.trainer.update([], 0.0, 0, cycle.number, into, lambda _: None)

    def _choose_replay(self, cycle: Cycle, entry: UpdateEntry) -> list[TrainingExample]:
        """Return the answers to replay with the waiting samples. The samples kept so far say whose turn it is."""
        earlier_cycles = [earlier for earlier in self.folder.statistics["cycles"] if earlier["cycle"] < cycle.number]
        kept = sum(earlier.get("kept", 0) for earlier in earlier_cycles)
        kept += sum(update["kept"] for update in (*cycle.done, entry))
        rows = len(cycle.waiting)
        return take_in_turn(self.replay, self.config.replay.ratio, kept - rows, rows)

    async def _run_trainer(
        self, cycle: Cycle, display: CycleDisplay, entry: UpdateEntry, examples: list[TrainingExample]
    ) -> dict[str, Any]:
        """Return the trainer's report. Its log has the update's rewards, and counts steps from the cycle's start."""
        raft = self.config.raft
        update = entry["update"]
        into = self.folder.update_adapter(cycle.number, update)
        earlier_steps = sum(earlier_entry["report"]["optimizer_steps"] for earlier_entry in cycle.trained)

        if raft.update_size:
            part = CyclePart(number=len(cycle.trained) + 1, count=len(cycle.plan), min_steps=cycle.source.min_steps)
            seed = derive_seed(self.config.seed, "train", cycle.number, update)
        else:
            part = None
            seed = derive_seed(self.config.seed, "train", cycle.number)
            display.show_training_stage()  # a whole cycle's training is long enough for a progress line of its own

        def renumber(row: Mapping[str, float]) -> dict[str, float]:
            return {**row, **entry["reward_figures"], "step": earlier_steps + row["step"]}

        def show(row: Mapping[str, float]) -> None:
            if part:
                display.show_trained(row["step"] / row["steps"])
            else:
                display.stage.take_row(row)
            display.show_log_rows([renumber(row)])

        if raft.restart_each_cycle:
            raft_start = self.weights.get_model_after(cycle.number - cycle.source.number_in_stage)
            await self.trainer.restore(raft_start, None)

        try:
            rate = cycle.source.choose_learning_rate()
            await self.trainer.update(examples, rate, seed, cycle.number, into, show, part)
        except LossNotFinite as e:
            self.folder.statistics["run"]["broken_by"] = "the loss is not finite"
            self.folder.save()
            raise LossNotFinite(f"{e}. {cycle.describe_fallback(cycle.newest_adapter)}") from e
        if not part:
            display.end_training_stage()

        if raft.restart_each_cycle:  # the sync check compares the new adapter with the one that was served until now
            await self.trainer.restore(into, cycle.initial_adapter)

        report = _read_report(into)
        return {**report, "log": [renumber(row) for row in report["log"]]}

    async def save_final_adapter(self, cycle: Cycle) -> None:
        """Write the cycle's statistics and its final adapter, whose presence marks the cycle as trained."""
        log_samples(cycle, record_statistics(cycle))
        await self._write_final_adapter(cycle)
        self.record_report(cycle.number)

        entry = self.folder.cycle(cycle.number)
        if not entry.get("optimizer_steps"):
            return
        log.info("cycle %d: trained on %d samples, %d steps", cycle.number, entry["kept"], entry["optimizer_steps"])
        if not self.config.raft.update_size:  # small updates adjust their batches all the time
            for notice in entry["notices"]:
                log.info("cycle %d: %s", cycle.number, notice)

    async def _write_final_adapter(self, cycle: Cycle) -> None:
        final = self.folder.final(cycle.number)
        newest = cycle.newest_adapter
        if newest:
            # The cycle's model is the weight average, but training continues from the last step's weights.
            average = find_average(newest)
            keeps_optimizer = self.config.training.keep_optimizer and self.config.raft.update_size
            if keeps_optimizer or average != newest:
                cycle.write_adapter(newest, self.folder.training_state(cycle.number), leave_out=())
            cycle.write_adapter(average, final)
            return

        # Nothing was trained, so the cycle ends with the model that it began with.
        previous_adapter = (
            self.weights.get_model_after(cycle.number) if self.folder.last_trained(cycle.number) else None
        )
        if previous_adapter:
            cycle.write_adapter(previous_adapter, final)
        else:
            await self._save_unchanged(cycle, final)

    def record_report(self, cycle: int) -> None:
        """Copy the report of the cycle's final adapter into the statistics, and remove its updates' adapters."""
        report = _read_report(self.folder.final(cycle))
        entry = self.folder.cycle(cycle)
        entry.setdefault("seconds", {}).setdefault("train", report.get("seconds", 0.0))
        report.setdefault("updates", int(report["trained"]))
        entry.update(cast(CycleEntry, {name: report[name] for name in REPORTED_KEYS if name in report}))

        # The starting model's entropy is first measured at the beginning of the first training.
        if "entropy_before" in report and "entropy" not in self.folder.cycle(0):
            self.folder.cycle(0)["entropy"] = report["entropy_before"]
            self.monitor.progress.cycle(self.folder.cycle(0))

        record_form(self.folder.final(cycle), self.config.generation.project_form)
        self.folder.save()

        self.folder.remove_update_adapters(cycle)
        # Keep the previous cycle's state, to retrain this cycle from if its adapter turns out to be damaged.
        self.folder.remove_training_states(range(self.folder.last_trained(cycle - 1)))
        self.monitor.progress.trained(cycle, report.get("log", []))


def _read_report(adapter: Path) -> dict[str, Any]:
    return dict(json.loads((adapter / UPDATE_REPORT_FILE).read_text(encoding="utf-8")))
