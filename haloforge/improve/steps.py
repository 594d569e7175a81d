"""Calls the costly steps of `haloforge improve` in child processes, so that it survives their crashes and hangs."""

from __future__ import annotations

import json
import logging
import os
import signal
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from haloforge.config.deadline import Deadline
from haloforge.core.errors import EXIT_INTERRUPTED, EXIT_TERMINATED, BadInput, HaloforgeError, RunStopped
from haloforge.core.files import write_text
from haloforge.jobs.child import call_in_child
from haloforge.jobs.restarts import keep_going
from haloforge.model.metadata import read_json_object
from haloforge.processes.children import run_child
from haloforge.progress.terminal import ERROR_FILE_VARIABLE, show, summarise_error

log = logging.getLogger("haloforge")

TRAIN_STEP = "train"
EXPORT_STEP = "export"
OUT_OF_TIME = "its time was up"
TERMINATION_S = 20.0
"""The grace period between SIGTERM and SIGKILL for a step that is out of time."""


class StepFailed(RunStopped):
    """A step raised an error, was killed, or was out of time."""


@contextmanager
def allow_failure() -> Iterator[None]:
    """Turn the failure of a step in this block into a warning."""
    try:
        yield
    except StepFailed as e:
        log.warning("%s; going on without it", e)


class Steps:
    """Records in a file which steps have finished, and how long they took."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._seconds: dict[str, float] = read_json_object(file)
        self.failures: dict[str, str] = {}
        """The reason of each step that failed in this command, by name."""

    def is_done(self, name: str) -> bool:
        return name in self._seconds

    def get_seconds(self, name: str) -> float:
        return self._seconds.get(name, 0.0)

    def run(self, name: str, work: Callable[[], Any], limit: Deadline | None, run_folder: Path | None = None) -> None:
        """Call `work` in a child process, unless this step is done. Raises StepFailed.

        Args:
            limit: when the child is stopped.
            run_folder: that of the run which `work` is. It is then restarted after a crash, as with --keep-going.
        """
        if self.is_done(name):
            return

        start_time = time.monotonic()
        try:
            if limit and limit.seconds_left <= 0:
                raise RunStopped(OUT_OF_TIME)
            show("", f"# {name}")
            call_in_child(work, quiet=False, run=partial(_supervise, limit=limit, run_folder=run_folder))
        except HaloforgeError as e:
            self.failures[name] = summarise_error(e)
            failure = StepFailed(f"the step {name!r} failed: {e}")
            if isinstance(e, BadInput):
                failure.exit_code = e.exit_code
            raise failure from e

        self.failures.pop(name, None)
        self._seconds[name] = round(time.monotonic() - start_time, 1)
        self._save()

    def run_until(self, name: str, work: Callable[[], Any], end: Deadline) -> None:
        """Like `run`, for work that stores its results as it goes. Being stopped at `end` is then no failure."""
        try:
            self.run(name, work, end)
        except StepFailed:
            if self.failures.pop(name) != OUT_OF_TIME:
                raise

    def forget(self, name: str) -> None:
        """Make a finished step run again."""
        self._seconds.pop(name, None)
        self._save()

    def _save(self) -> None:
        write_text(self._file, json.dumps(self._seconds, indent=1) + "\n")


def _supervise(command: Sequence[str], limit: Deadline | None, run_folder: Path | None) -> int:
    """Run a step's process. Raises RunStopped, with the cause, unless it ends in order."""
    with tempfile.NamedTemporaryFile("r", encoding="utf-8", prefix="haloforge-error-") as error_file:
        child = _LimitedChild(limit, {ERROR_FILE_VARIABLE: error_file.name})
        exit_code = keep_going(lambda _: command, run_folder, child.run) if run_folder else child.run(command)
        reason = error_file.read()

    if exit_code in (EXIT_INTERRUPTED, EXIT_TERMINATED):
        raise SystemExit(exit_code)
    if exit_code:
        raise RunStopped(reason or (f"killed by signal {-exit_code}" if exit_code < 0 else f"exit code {exit_code}"))
    return exit_code


@dataclass
class _LimitedChild:
    limit: Deadline | None
    variables: dict[str, str]
    is_late: bool = False

    def run(self, command: Sequence[str], hangs: Callable[[int], bool] = lambda pid: False) -> int:
        exit_code = run_child(command, lambda pid: self._must_be_killed(pid) or hangs(pid), self.variables)
        if exit_code and self.is_late:
            raise RunStopped(OUT_OF_TIME)
        return exit_code

    def _must_be_killed(self, pid: int) -> bool:
        """Terminate the process once it is late, and return whether its grace period is over."""
        late_s = -self.limit.seconds_left if self.limit else 0.0
        if late_s > 0 and not self.is_late:
            self.is_late = True
            os.kill(pid, signal.SIGTERM)
        return late_s > TERMINATION_S
