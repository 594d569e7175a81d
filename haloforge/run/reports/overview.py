"""A run's overall progress, as a fraction and as one line that stays at the top of a job's log."""

from __future__ import annotations

import os
import stat
import time
from collections.abc import Callable
from contextlib import suppress
from statistics import fmean

from haloforge.config.deadline import Deadline
from haloforge.core.escapes import escape_control_characters
from haloforge.core.paths import is_in_job
from haloforge.progress.listeners import FILE_EVERY_S, format_title
from haloforge.progress.stages import ProgressListener, Stage
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import (
    Checkpoint,
    find_checkpoint_entry,
    find_test_figures,
    get_whole_figures,
    has_reward_function,
)
from haloforge.run.reports.wording import Wording, word_tests, word_validation

LINE_BYTES = 160
"""The pinned line always has this length, so that it can be overwritten in place."""


class Overview(ProgressListener):
    """Follows the stages of a run, and calls `publish(fraction_done, line)` every few seconds."""

    def __init__(
        self, folder: RunFolder, samples: int, deadline: Deadline | None, publish: Callable[[float, str], None]
    ) -> None:
        """`samples` is the number of samples in a cycle."""
        self._folder = folder
        self._samples = samples
        self._deadline = deadline
        self._publish = publish
        self._allowed_s = deadline.seconds_left if deadline else 0.0
        self._stages: dict[str, Stage] = {}
        """The latest stage of each name."""
        self._stage: Stage | None = None
        self._cycles_done = 0.0
        self._published_at = 0.0

    def begin(self, stage: Stage) -> None:
        self._stage = stage
        self._stages[stage.name] = stage

    def tick(self) -> None:
        stage = self._stage
        if stage is None or time.monotonic() - self._published_at < FILE_EVERY_S:
            return
        self._published_at = time.monotonic()

        title = format_title(stage.record())
        if stage.updates:
            title += f", update {stage.update}/{stage.updates}"
        share = self._measure_progress(stage)
        self._publish(share, " · ".join([title, self._format_time_left(stage), format_rates(self._folder)]))

    def _measure_progress(self, stage: Stage) -> float:
        """Return the share of the run that is done: of its cycles or of its time, whichever is further."""
        sampled = stage.reached / stage.total if stage.updates and stage.total else 0.0
        self._cycles_done = max(self._cycles_done, (stage.cycle or 0) - 1 + sampled)
        share = self._cycles_done / stage.cycles if stage.cycles else 0.0

        if self._deadline and self._allowed_s > 0:
            share = max(share, 1 - self._deadline.seconds_left / self._allowed_s)
        return share

    def _format_time_left(self, stage: Stage) -> str:
        seconds = self._estimate_seconds_left(stage)
        if self._deadline and (seconds is None or self._deadline.seconds_left < seconds):
            seconds = self._deadline.seconds_left
        if seconds is None:
            return "time left not known yet"

        hours, minutes = divmod(max(1, round(seconds / 60)), 60)
        return f"about {hours} h {minutes} min left" if hours else f"about {minutes} min left"

    def _estimate_seconds_left(self, stage: Stage) -> float | None:
        """Estimate the time left from the latest cycle's speed, or before the first cycle from the evaluation's."""
        rates = {name: latest.rate for name, latest in self._stages.items() if latest.rate and latest.eta_s is not None}
        rate = next((rates[name] for name in ("learn", "generate & verify", "evaluate") if name in rates), None)
        if rate is None or stage.cycles is None or stage.cycle is None:
            return None

        # These stages follow a cycle's samples.
        closing_stages = rates.keys() & {"train", "validate", "evaluate"}
        closing_s = sum((self._stages[name].total or 0) / rates[name] for name in closing_stages)

        this_cycle_s = stage.eta_s
        if this_cycle_s is None:
            this_cycle_s = ((stage.total or 0) - stage.reached) / rate
        if stage.updates:
            this_cycle_s += closing_s

        later_cycles = stage.cycles - stage.cycle
        return this_cycle_s + later_cycles * (self._samples / rate + closing_s)


def format_rates(folder: RunFolder) -> str:
    """Format the greedy rates before and after training: on all held-out tasks, or else in validation."""
    statistics = folder.statistics
    checkpoints = [folder.best, Checkpoint(0)] if folder.best.cycle else [Checkpoint(0)]

    is_reward = has_reward_function(statistics)
    number_format = ".3f" if is_reward else ".0%"

    def label(words: Wording) -> str:
        return "tasks, mean reward" if is_reward else f"tasks {words.label}"

    test_rates = []
    validation_rates = []
    for checkpoint in checkpoints:
        figures = get_whole_figures(find_test_figures(statistics, checkpoint))
        sets = [set_figures for set_figures in figures.values() if "greedy" in set_figures]
        if sets:
            set_rates = [set_figures["greedy"] for set_figures in sets]
            set_sizes = [set_figures["prompts"] for set_figures in sets]
            rate = fmean(set_rates, weights=set_sizes)
            test_rates.append(f"{rate:{number_format}} {checkpoint.moment}")

        entry = find_checkpoint_entry(statistics, checkpoint)
        if entry and "validation" in entry:
            validation_rates.append(f"{entry['validation']:{number_format}} {checkpoint.moment}")

    if len(validation_rates) > len(test_rates):
        return f"validation {label(word_validation(statistics))}: {', '.join(validation_rates)}"
    return f"held-out {label(word_tests(statistics))}: {', '.join(test_rates) or 'not measured'}"


class PinnedLine:
    """A line that is overwritten in place at the top of a job's log, where Ray's dashboard opens the log."""

    def __init__(self) -> None:
        """Print the line, if this is a job whose standard output is its log."""
        self._offset: int | None = None
        if is_in_job() and stat.S_ISREG(os.fstat(1).st_mode):
            os.write(1, self._fit("starting; Ray's dashboard keeps this line up to date") + b"\n")
            self._offset = os.lseek(1, 0, os.SEEK_CUR) - LINE_BYTES - 1

    def write(self, text: str) -> None:
        if self._offset is not None:  # reopen the file, because standard output can only append
            with suppress(OSError), open("/proc/self/fd/1", "r+b") as log:
                log.seek(self._offset)
                log.write(self._fit(text))

    @staticmethod
    def _fit(text: str) -> bytes:
        line = escape_control_characters(f"{time.strftime('%H:%M:%S')} progress: {text}").encode()
        return line[:LINE_BYTES].decode(errors="ignore").encode().ljust(LINE_BYTES)
