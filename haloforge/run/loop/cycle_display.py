"""What the user sees of a cycle: its progress line, the trainer's log rows, and its lines in the log."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager

from haloforge.run.folders.statistics import CycleEntry
from haloforge.run.loop.cycle import Cycle
from haloforge.run.loop.diagnostics import warn_of_empty_updates, warn_of_unfinished_answers
from haloforge.run.loop.monitor import Monitor
from haloforge.run.reports import skip_reasons

log = logging.getLogger("haloforge")


class CycleDisplay:
    """Shows a cycle. It reads the cycle's record, and changes nothing in it."""

    def __init__(self, cycle: Cycle, monitor: Monitor) -> None:
        self._cycle = cycle
        self._monitor = monitor
        self._shown_stage = ExitStack()
        self._is_open = False

        samples = sum(sum(update.counts.values()) for update in cycle.plan)
        self.stage = monitor.make_stage(cycle.source.stage_name, cycle.number, total=samples, updates=len(cycle.plan))
        self._count_updates()
        self.show_trained(0.0)

    @contextmanager
    def open(self) -> Iterator[None]:
        """Show the cycle's progress while its updates run, beginning with what earlier commands have done."""
        rows = self._cycle.rows
        rows.count_into(self.stage, self._cycle.tasks)
        if rows.samples:
            log.info("Loading cached samples... (%d generated, %d verified)", len(rows.samples), self.stage.done)

        with self._shown_stage:
            self._show_stage()
            for entry in self._cycle.done:
                self.show_log_rows(entry["report"].get("log", []))
            self._is_open = True
            yield
            self._is_open = False

    @contextmanager
    def pause(self) -> Iterator[None]:
        """Suspend the cycle's progress line while another stage runs."""
        self._shown_stage.close()
        yield
        if self._is_open:
            self.stage.ended = None
            self._show_stage()

    def show_training_stage(self) -> None:
        """Replace the progress line of the samples by one that counts optimizer steps."""
        self._shown_stage.close()
        self.stage = self._monitor.make_stage("train", self._cycle.number, unit="steps")
        self._show_stage()

    def end_training_stage(self) -> None:
        self._shown_stage.close()

    def show_trained(self, share_of_update: float) -> None:
        """Show the progress of training, if nothing is generated. Verifying alone takes next to no time."""
        if not self._cycle.source.uses_generator:
            sizes = [len(update.counts) for update in self._cycle.plan]
            sizes.append(0)  # after the last update, none is under way
            finished = len(self._cycle.done)
            self.stage.trained = sum(sizes[:finished]) + int(share_of_update * sizes[finished])

    def show_log_rows(self, rows: Iterable[Mapping[str, float]]) -> None:
        for row in rows:
            self.stage.loss = row.get("train_loss", self.stage.loss)
            self._monitor.progress.row(self._cycle.number, row)

    def show_update(self) -> None:
        """Count the update that was just recorded, and warn if the updates so far give little to learn from."""
        cycle = self._cycle
        entry = cycle.done[-1]
        self._count_updates()
        log.debug(
            "cycle %d, update %d of %d: %d of %d samples solved, %d kept",
            cycle.number,
            entry["update"],
            len(cycle.plan),
            sum(entry["solved"].values()),
            entry["kept"] + sum(entry["left_out"].values()),
            entry["kept"],
        )

        if cycle.source.needs_correct_samples:
            warn_of_empty_updates(cycle.number, cycle.config, cycle.done)
        if cycle.source.number_in_stage == 1:
            warn_of_unfinished_answers(cycle.number, cycle.config, cycle.done)

    def _show_stage(self) -> None:
        self._shown_stage.enter_context(self._monitor.progress.during(self.stage))

    def _count_updates(self) -> None:
        self.stage.update = min(len(self._cycle.done) + 1, len(self._cycle.plan))


def log_samples(cycle: Cycle, entry: CycleEntry) -> None:
    """Log how a finished cycle's samples fared, and how many of them were trained on."""
    cycle.source.log_rates(entry)

    kept = entry["kept"]
    min_samples = cycle.config.raft.min_samples
    if kept < min_samples:
        log.warning(
            "Cycle %d: only %d samples are good enough to train on, fewer than raft.min_samples %d; training on these",
            cycle.number,
            kept,
            min_samples,
        )

    reasons = skip_reasons.join_skip_reasons(entry, cycle.config.model_dump()) or "none"
    if kept:
        total_text = f"{entry['samples']} {cycle.source.unit}"
        log.info("cycle %d: training on %d of %s; left out: %s", cycle.number, kept, total_text, reasons)
    else:
        log.warning(
            "Cycle %d: no sample can be trained on, so the model stays as it is; left out: %s", cycle.number, reasons
        )
