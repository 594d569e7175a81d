"""Restarts a run, an SFT or a benchmark if a process dies or hangs, or a GPU fails. Each resumes from its folder.

The driver restarts the job after losing an engine, a trainer or a Ray worker. The driver itself dies with Ray's head
node; with `--keep-going`, a small parent process restarts it.

The whole run restarts, not only the lost actor. That costs a start of all actors, but it reuses the resume path, which
is already exact, and plans again with the remaining nodes.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping, Sequence
from contextlib import asynccontextmanager, nullcontext, suppress
from pathlib import Path
from typing import Any

from haloforge.core import errors
from haloforge.model.metadata import read_json_object
from haloforge.processes.children import run_child
from haloforge.progress.listeners import LOG_FILE, PROGRESS_FILE, RESTART_NOTICE, format_duration, log_to_file
from haloforge.progress.stages import ENGINE_START, ProgressListener, Stage

log = logging.getLogger("haloforge")

FINAL_EXITS = (
    errors.EXIT_DONE,
    errors.EXIT_BAD_INPUT,
    errors.EXIT_STOPPED,
    errors.EXIT_INTERRUPTED,
    errors.EXIT_TERMINATED,
)
"""The exit codes after which the driver is not restarted."""
MAX_FAILURES = 3
"""A run is given up after this many failures in a row without new results in between."""
PAUSE_FACTOR = 10
"""A run counts as hung once it has made no progress for this many times its longest pause so far."""
MIN_PAUSE_S = 120.0
"""A shorter pause never counts as a hang, because the machine may be busy with something else for a moment."""
FIRST_PAUSE_S = 1800.0
"""Replaces MIN_PAUSE_S until a whole cycle has been observed."""
SLOW_PAUSE_S = 6 * 3600.0
"""Replaces FIRST_PAUSE_S for a benchmark on a CPU."""
START_PAUSE_S = 4500.0
"""The limit for a stage that starts Ray or actors. An engine that hangs tries twice, for half an hour each."""
PATIENCE_GROWTH = 3
"""The limit grows by this factor after each hang, in case the work is merely slow, until a whole cycle has passed."""
PARENT_PATIENCE = 4
"""The parent waits this many times as long as the driver, because a responsive driver handles a hang itself."""
CLEANUP_S = 3.0
"""The pause before a restart, in which the last attempt's processes end and free their memory."""


def run_with_restarts[T](attempt: Callable[[RunWatch], Coroutine[Any, Any, T]], folder: Path) -> T:
    """Run `attempt`, and again whenever it raises ProcessLost. Raises RunStopped after too many failures."""
    watch = RunWatch(folder)
    failures = FailureCount(folder)
    while True:
        try:
            return asyncio.run(attempt(watch))
        except (errors.ProcessLost, ExceptionGroup) as e:
            lost = errors.find_first_error(e)
            if not isinstance(lost, errors.ProcessLost):
                raise
        failures.add(str(lost))


def keep_going(
    build_command: Callable[[bool], Sequence[str]], folder: Path, run: Callable[..., int] = run_child
) -> int:
    """Run a command, restart it if it crashes or hangs, and return its final exit code.

    Args:
        build_command: returns the command, given whether an earlier attempt has begun to write the run folder.
        run: runs one attempt, as `run_child` does.

    Raises:
        RunStopped: it has failed MAX_FAILURES times without progress.
    """
    watch = RunWatch(folder, patience=PARENT_PATIENCE)
    failures = FailureCount(folder)
    while True:
        code = run(build_command(watch.has_begun()), watch.hangs)
        if code in FINAL_EXITS:
            return code

        # The child creates the log once it has found that it may write into the folder.
        log_file = folder / LOG_FILE
        with log_to_file(log_file) if log_file.exists() else nullcontext():
            failures.add(watch.take_cause(code))


class FailureCount:
    """Counts the consecutive failures between which the folder gained no new results."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._count = 0
        self._work: dict[str, int] | None = None

    def add(self, cause: str) -> None:
        """Count a failure and wait until the run may restart. Raises RunStopped after too many without progress."""
        previous_work = self._work
        self._work = measure_results(self._folder)
        self._count = self._count + 1 if self._work == previous_work else 1
        if self._count == MAX_FAILURES:
            raise errors.RunStopped(f"the run failed {self._count} times without progress, and is given up: {cause}")
        log.warning("%s: %s", RESTART_NOTICE, cause)
        time.sleep(CLEANUP_S)


def measure_results(folder: Path) -> dict[str, int]:
    """Return the sizes of the result files and the names of the checkpoints. Only real progress changes these."""
    sizes = {path.name: 0 for pattern in ("cycle_*_final", "checkpoint-*[0-9]") for path in folder.glob(pattern)}
    for file in (*folder.glob("cycle_*.jsonl"), *folder.glob("*samples.jsonl"), *folder.glob("*verified.jsonl")):
        with suppress(FileNotFoundError):
            sizes[file.name] = file.stat().st_size
    return sizes


class RunWatch(ProgressListener):
    """Detects a hung job. The driver uses it as a progress listener; the driver's parent polls progress.json."""

    def __init__(self, folder: Path, clock: Callable[[], float] = time.monotonic, patience: int = 1) -> None:
        self._patience = self._usual_patience = patience
        self._file = folder / PROGRESS_FILE
        self._clock = clock
        self._earlier_start = read_json_object(self._file).get("started_at")
        self._longest_pause_s = 0.0
        self._first_pause_s = FIRST_PAUSE_S
        self._work = 0
        self._stall: str | None = None
        self._timeout: asyncio.Timeout | None = None
        self._begin_attempt()

    def _begin_attempt(self) -> None:
        self._stage: Stage | None = None
        self._position: object = None
        self._moved_at = self._clock()
        self._is_starting = True
        self._cycles: set[int] = set()
        """The cycles that this attempt has been seen in. With three, the middle one was observed from start to end."""

    def expect_slow_work(self) -> None:
        """Allow for hours without a sign of life, which a benchmark's first answer may take on a CPU."""
        self._first_pause_s = SLOW_PAUSE_S

    def note_work(self, count: int) -> None:
        """Report a count of work that the stage does not show. Any change of it counts as progress."""
        self._work = count

    @asynccontextmanager
    async def end_if_hung(self) -> AsyncIterator[None]:
        """Cancel the block and raise ProcessLost if the stages that this watch listens to stop moving."""
        self._begin_attempt()
        try:
            async with asyncio.timeout(None) as self._timeout:
                yield
        except TimeoutError:
            stall = self.take_stall()
            if stall:
                raise errors.ProcessLost(stall) from None
            raise
        finally:
            self._timeout = None

    def begin(self, stage: Stage) -> None:
        self._stage = stage

    def tick(self) -> None:
        if not self._timeout or self._stall:
            return
        record = self._stage.record() if self._stage else {}
        if self._stands_still(record):
            self._timeout.reschedule(0)

    def has_stalled(self) -> bool:
        """Whether this watch has found the running attempt hung."""
        return self._stall is not None

    def has_begun(self) -> bool:
        return read_json_object(self._file).get("started_at") not in (None, self._earlier_start)

    def hangs(self, pid: int) -> bool:
        """Whether driver `pid` is hung. Never true before its first report, when it may be downloading a model."""
        progress = read_json_object(self._file)
        if progress.get("pid") != pid:
            self._begin_attempt()
            return False
        return self._stands_still(progress.get("stage") or {})

    def _stands_still(self, stage: Mapping[str, Any]) -> bool:
        """Record the stage's current position, and return whether it has been unchanged for too long."""
        name = stage.get("name", "start Ray")
        now = self._clock()
        position = [name, self._work, *(stage.get(key) for key in ("cycle", "done", "drawn", "loss"))]
        pause = now - self._moved_at

        if position != self._position:
            if not self._is_starting:  # start-up time says nothing about the normal pauses of the work
                self._longest_pause_s = max(self._longest_pause_s, pause)
            self._position = position
            self._moved_at = now
            self._is_starting = name.startswith("start ")
            if self._is_starting and name != ENGINE_START:  # new actors, whose pauses are yet to be observed
                self._cycles.clear()
            elif stage.get("cycle") is not None:
                self._cycles.add(stage["cycle"])
        elif pause > self._compute_limit():
            self._stall = f"no progress for {format_duration(pause)} in stage {name!r}"
        return self._stall is not None

    def _compute_limit(self) -> float:
        usual_s = PAUSE_FACTOR * self._longest_pause_s
        if self._is_starting:
            return self._patience * START_PAUSE_S
        if len(self._cycles) < 3:
            return self._patience * max(self._first_pause_s, usual_s)
        return self._usual_patience * max(MIN_PAUSE_S, usual_s)

    def take_stall(self) -> str | None:
        """Return and forget the description of the hang that ended the last attempt, if one did."""
        stall = self._stall
        self._stall = None
        self._begin_attempt()
        if stall:
            self._patience *= PATIENCE_GROWTH
        return stall

    def take_cause(self, code: int) -> str:
        """Describe why the driver ended with this exit code, and start watching the next attempt."""
        stall = self.take_stall()
        if code < 0:
            return stall or f"the driver was killed by signal {-code}"
        reported = read_json_object(self._file).get("how") if self.has_begun() else None
        return reported or f"the driver ended with exit code {code}"
