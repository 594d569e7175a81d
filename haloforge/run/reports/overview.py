"""How far a whole run is, as a share and as one line that stays at the top of a job's log."""

from __future__ import annotations

import os
import stat
import time
from collections.abc import Callable
from contextlib import suppress
from statistics import fmean

from haloforge.config.deadline import Deadline
from haloforge.core.paths import is_in_job
from haloforge.progress.listeners import FILE_EVERY_S, format_title
from haloforge.progress.stages import ProgressListener, Stage
from haloforge.progress.terminal import escape_control_characters
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import (
    Checkpoint,
    find_checkpoint_entry,
    find_test_figures,
    get_whole_figures,
    has_reward_function,
)

LINE_BYTES = 160


class Overview(ProgressListener):
    """Follows the stages of a run, and passes its share and its line to `publish` every few seconds."""

    def __init__(
        self, folder: RunFolder, samples: int, deadline: Deadline | None, publish: Callable[[float, str], None]
    ) -> None:
        """Args: samples: the number of samples in a cycle."""
        self._folder = folder
        self._samples = samples
        self._deadline = deadline
        self._publish = publish
        self._allowed_s = deadline.seconds_left if deadline else 0.0
        self._stages: dict[str, Stage] = {}
        """The latest stage of each name."""
        self._stage: Stage | None = None
        self._cycles_done = 0.0
        self._published = 0.0

    def begin(self, stage: Stage) -> None:
        self._stage = stage
        self._stages[stage.name] = stage

    def tick(self) -> None:
        stage = self._stage
        if stage is None or time.monotonic() - self._published < FILE_EVERY_S:
            return
        self._published = time.monotonic()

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
        """Expect the coming cycles at the pace of the latest, or before the first at that of the evaluation."""
        rates = {name: seen.rate for name, seen in self._stages.items() if seen.rate and seen.eta_s is not None}
        rate = next((rates[name] for name in ("learn", "generate & verify", "evaluate") if name in rates), None)
        if rate is None or stage.cycles is None or stage.cycle is None:
            return None

        # These stages follow a cycle's samples.
        closing = rates.keys() & {"train", "validate", "evaluate"}
        closing_s = sum((self._stages[name].total or 0) / rates[name] for name in closing)

        this_cycle_s = stage.eta_s
        if this_cycle_s is None:
            this_cycle_s = ((stage.total or 0) - stage.reached) / rate
        if stage.updates:
            this_cycle_s += closing_s

        later_cycles = stage.cycles - stage.cycle
        return this_cycle_s + later_cycles * (self._samples / rate + closing_s)


def format_rates(folder: RunFolder) -> str:
    """Format the greedy rates of the selected model and the start: on all held-out tasks, or else in validation."""
    statistics = folder.statistics
    shown = [folder.best, Checkpoint(0)] if folder.best.cycle else [Checkpoint(0)]

    is_reward = has_reward_function(statistics)
    style = ".3f" if is_reward else ".0%"
    what = "tasks, mean reward" if is_reward else "tasks solved"

    tested = []
    validated = []
    for checkpoint in shown:
        figures = get_whole_figures(find_test_figures(statistics, checkpoint))
        sets = [of_set for of_set in figures.values() if "greedy" in of_set]
        if sets:
            rate = fmean([of_set["greedy"] for of_set in sets], [of_set["prompts"] for of_set in sets])
            tested.append(f"{rate:{style}} {checkpoint.moment}")

        entry = find_checkpoint_entry(statistics, checkpoint)
        if entry and "validation" in entry:
            validated.append(f"{entry['validation']:{style}} {checkpoint.moment}")

    if len(validated) > len(tested):
        return f"validation {what}: {', '.join(validated)}"
    return f"held-out {what}: {', '.join(tested) or 'not measured'}"


class PinnedLine:
    """A line that is rewritten in its place in a job's log. Ray's dashboard opens a log at its beginning."""

    def __init__(self) -> None:
        """Print the line, if this is a job whose standard output is its log."""
        self._offset: int | None = None
        if is_in_job() and stat.S_ISREG(os.fstat(1).st_mode):
            os.write(1, self._fit("starting; Ray's dashboard shows this line up to date") + b"\n")
            self._offset = os.lseek(1, 0, os.SEEK_CUR) - LINE_BYTES - 1

    def write(self, text: str) -> None:
        if self._offset is not None:  # opened anew, because standard output can only append
            with suppress(OSError), open("/proc/self/fd/1", "r+b") as log:
                log.seek(self._offset)
                log.write(self._fit(text))

    @staticmethod
    def _fit(text: str) -> bytes:
        line = escape_control_characters(f"{time.strftime('%H:%M:%S')} progress: {text}").encode()
        return line[:LINE_BYTES].decode(errors="ignore").encode().ljust(LINE_BYTES)
