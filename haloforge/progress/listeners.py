"""Shows a running command's progress as a live line in a terminal, as log lines, and in `progress.json`."""

from __future__ import annotations

import asyncio
import logging
import os
import socket
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import asynccontextmanager, contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from haloforge import migrations
from haloforge.core.errors import find_first_error
from haloforge.core.escapes import format_json
from haloforge.core.files import write_text
from haloforge.progress.stages import ListenerGroup, ProgressListener, Stage
from haloforge.progress.terminal import PlainFormatter, cancel_on_sigterm, summarise_error

if TYPE_CHECKING:
    from rich.console import Console, RenderableType
    from rich.live import Live

log = logging.getLogger("haloforge")

LOG_FILE = "raft.log"
RESTART_NOTICE = "starting the run again"
PROGRESS_FILE = "progress.json"
LINE_EVERY_S = 9.0
"""A stage logs a line this often, even if its counts stand still. With a late tick, that is within ten seconds."""
FILE_EVERY_S = 2.0
"""progress.json is rewritten about this often. If it is much older, the driver hangs."""
TICK_S = 0.5
BAR_WIDTH = 12
MIN_BAR_COLUMNS = 100
"""The live line has a progress bar only in a terminal with at least this many columns."""


def format_title(stage: Mapping[str, Any]) -> str:
    """Format the title of a `Stage.record()`, such as "cycle 2/3 · train"."""
    if stage["cycle"] is None:
        return str(stage["name"])
    total_suffix = f"/{stage['cycles']}" if stage["cycles"] else ""
    return f"cycle {stage['cycle']}{total_suffix} · {stage['name']}"


def format_counts(stage: Mapping[str, Any]) -> str:
    """Format the counts of a `Stage.record()`, with the least important last, where a narrow terminal cuts them."""
    total_suffix = "" if stage["total"] is None else f"/{stage['total']}"
    counts_samples = stage["unit"] in ("samples", "answers")

    parts = [f"trained {stage['trained']}{total_suffix}"] if "trained" in stage else []
    if stage["total"] is not None or stage["done"]:
        label = "verified" if counts_samples else stage["unit"].removesuffix("s")
        parts.append(f"{label} {stage['done']}{total_suffix}")
    if "found" in stage:
        parts.append(f"tasks {stage['found']}")

    if stage["eta_s"]:
        parts.append(f"ETA {format_duration(stage['eta_s'])}")
    if "mean_reward" in stage:
        parts.append(f"mean reward {stage['mean_reward']:.3f}")
    elif counts_samples and stage["done"]:
        compiled = stage.get("compiled", 0)
        solved = stage["solved"] - compiled
        if solved or not compiled:
            parts.append(f"solved {solved} ({solved / stage['done']:.0%})")
        if compiled:
            parts.append(f"compile {compiled} ({compiled / stage['done']:.0%})")
    if stage["loss"] is not None:
        parts.append(f"loss {stage['loss']:.4f}")

    if counts_samples and stage["total"] is not None and stage["cycle"] is not None:
        parts.append(f"generated {stage['drawn']}")
    rate = stage["rate"]
    if rate is not None:
        precision = ".1f" if rate >= 0.1 else ".1g"
        parts.append(f"{rate:{precision}} {stage['unit']}/s")
    if stage["tokens_per_s"] is not None:
        parts.append(f"{stage['tokens_per_s']:.0f} tokens/s")
    return ", ".join([*parts, format_duration(stage["seconds"])])


def format_duration(seconds: float) -> str:
    """m:ss, or h:mm:ss from an hour on."""
    minutes, second = divmod(round(seconds), 60)
    hours, minute = divmod(minutes, 60)
    return f"{hours}:{minute:02}:{second:02}" if hours else f"{minute}:{second:02}"


class LiveLine(ProgressListener):
    """One line at the bottom of a terminal that is rewritten in place and removed when its stage ends."""

    def __init__(self, console: Console) -> None:
        self._console = console
        self._live: Live | None = None

    def begin(self, stage: Stage) -> None:
        from rich.live import Live

        self._stop()
        line = partial(self._render, stage)
        self._live = Live(get_renderable=line, console=self._console, auto_refresh=False, transient=True)
        self._live.start(refresh=True)

    def tick(self) -> None:
        if self._live is not None:
            self._live.refresh()

    def end(self, stage: Stage) -> None:
        self._stop()

    def close(self, how: str) -> None:
        self._stop()

    def _stop(self) -> None:
        if self._live is not None:
            self._live.stop()
            self._live = None

    def _render(self, stage: Stage) -> RenderableType:
        from rich.progress_bar import ProgressBar
        from rich.table import Table
        from rich.text import Text

        record = stage.record()
        grid = Table.grid(padding=(0, 1))
        cells: list[RenderableType] = [Text(format_title(record), style="bold")]
        grid.add_column(width=len(format_title(record)), no_wrap=True)
        if record["total"] and self._console.width >= MIN_BAR_COLUMNS:
            cells.append(ProgressBar(total=record["total"], completed=stage.reached, width=BAR_WIDTH))
            grid.add_column(width=BAR_WIDTH)
        cells.append(Text(format_counts(record), no_wrap=True, overflow="ellipsis"))
        grid.add_column()  # this column shrinks in a narrow terminal
        grid.add_row(*cells)
        return grid


class LogLines(ProgressListener):
    """Logs a line when a stage begins, every few seconds while it runs, and at its end if it has a total."""

    def __init__(self, level: int = logging.INFO, clock: Callable[[], float] = time.monotonic) -> None:
        """Use the level DEBUG next to a live line, so that only the log file gets these lines."""
        self._level = level
        self._clock = clock
        self._stage: Stage | None = None
        self._logged_at = 0.0

    def begin(self, stage: Stage) -> None:
        self._stage = stage
        self._logged_at = self._clock()
        unit = stage.unit.removesuffix("s") if stage.total == 1 else stage.unit
        total = f": {stage.total} {unit}" if stage.total is not None else ""
        cached = f", {stage.cached} done already" if stage.cached else ""
        log.log(self._level, "%s%s%s", format_title(stage.record()), total, cached)

    def tick(self) -> None:
        if self._stage is not None and self._clock() - self._logged_at >= LINE_EVERY_S:
            self._log_counts(self._stage)

    def end(self, stage: Stage) -> None:
        if stage.total is not None:
            self._log_counts(stage)
        self._stage = None

    def close(self, how: str) -> None:
        self._stage = None

    def _log_counts(self, stage: Stage) -> None:
        self._logged_at = self._clock()
        record = stage.record()
        log.log(self._level, "%s: %s", format_title(record), format_counts(record))


class ProgressFile(ProgressListener):
    """Atomically rewrites `<run>/progress.json`, for `haloforge status` in another terminal.

    Holds {"schema", "state": "running" | "finished" | "stopped", "how", "pid", "host", "started_at", "updated_at"
    (Unix seconds), "stage": the record of the current or last stage, and what `facts` adds}.
    """

    def __init__(self, folder: Path, clock: Callable[[], float] = time.time) -> None:
        self._file = folder / PROGRESS_FILE
        self._clock = clock
        self._stage: Stage | None = None
        self._written = 0.0
        now = clock()
        self.facts: dict[str, Any] = {"pid": os.getpid(), "host": socket.gethostname(), "started_at": now}
        """Entries added here, such as the dashboard's address, are written with the next tick."""
        self._write("running")

    def begin(self, stage: Stage) -> None:
        self._stage = stage
        self._write("running")

    def tick(self) -> None:
        if abs(self._clock() - self._written) >= FILE_EVERY_S:  # the clock may be set back
            self._write("running")

    def end(self, stage: Stage) -> None:
        self._write("running")

    def close(self, how: str) -> None:
        self._write("finished" if how == "finished" else "stopped", how)

    def _write(self, state: str, how: str | None = None) -> None:
        self._written = self._clock()
        stage = self._stage.record() if self._stage is not None else None
        record = {"state": state, "how": how, **self.facts, "updated_at": self._written, "stage": stage}
        text = format_json(migrations.PROGRESS.stamp(record), indent=1, default=list) + "\n"
        write_text(self._file, text, sync=False)


def make_terminal_listeners(quiet: bool) -> list[ProgressListener]:
    """Listeners that show stages on standard error: a live line in a terminal, otherwise log lines.

    The log file always gets the lines.
    """
    from rich.console import Console

    console = Console(stderr=True)
    if quiet or sys.stderr is None:
        return [LogLines(logging.DEBUG)]
    if sys.stderr.isatty() and not console.is_dumb_terminal:
        return [LiveLine(console), LogLines(logging.DEBUG)]
    return [LogLines()]


@asynccontextmanager
async def ticking(progress: ProgressListener) -> AsyncIterator[None]:
    """Call `progress.tick` every TICK_S seconds while the block runs."""

    async def tick() -> None:
        warned = False
        while True:
            try:
                progress.tick()
            except OSError as e:  # only warn: the run stops by itself if it cannot write its results
                log.log(logging.DEBUG if warned else logging.WARNING, "cannot write the run's progress: %s", e)
                warned = True
            await asyncio.sleep(TICK_S)

    task = asyncio.create_task(tick())
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])


@contextmanager
def closing_progress(progress: ProgressListener) -> Iterator[ProgressListener]:
    """Close `progress` when the block ends, with "finished" or with the reason why it stopped, in one line."""
    try:
        yield progress
    except BaseException as e:
        progress.close(summarise_error(find_first_error(e)))
        raise
    progress.close("finished")


@asynccontextmanager
async def show_progress(quiet: bool = False, stage: Stage | None = None) -> AsyncIterator[ListenerGroup]:
    """Show stages in the terminal while the block runs, and let SIGTERM cancel it. `stage` spans the whole block."""
    progress = ListenerGroup(*make_terminal_listeners(quiet))
    with closing_progress(progress), cancel_on_sigterm(), progress.during(stage) if stage else nullcontext():
        async with ticking(progress):
            yield progress


def work_with_progress[T](work: Callable[[ListenerGroup], T]) -> T:
    """Run `work` in a daemon thread and show its progress, so that Ctrl-C need not wait for a test or a compiler."""
    result = Future[T]()

    def run(listeners: ListenerGroup) -> None:
        result.set_running_or_notify_cancel()
        try:
            result.set_result(work(listeners))
        except BaseException as e:  # re-raised in the awaiting coroutine
            result.set_exception(e)

    async def wait() -> T:
        async with show_progress() as listeners:
            threading.Thread(target=run, args=(listeners,), daemon=True).start()
            return await asyncio.wrap_future(result)

    return asyncio.run(wait())


class _LogFile(logging.FileHandler):
    def handleError(self, record: logging.LogRecord) -> None:
        """Print no traceback per line on a full disk, since the run ends with one message about it."""
        if not isinstance(sys.exception(), OSError):
            super().handleError(record)


@contextmanager
def log_to_file(file: Path) -> Iterator[None]:
    """Append everything that the block logs to a file, DEBUG included, and the error that ended it."""
    handler = _LogFile(file, encoding="utf-8")
    handler.setFormatter(PlainFormatter("%(asctime)s %(levelname)s %(message)s"))
    log.addHandler(handler)
    try:
        yield
    except BaseException as e:
        log.debug("ended by %s", type(e).__name__, exc_info=True)
        raise
    finally:
        log.removeHandler(handler)
        handler.close()
