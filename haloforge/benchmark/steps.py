"""Runs haloforge commands as the named steps of a longer command, and prints each as a user would type it."""

from __future__ import annotations

import json
import logging
import os
import shlex
import signal
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from haloforge.config.deadline import Deadline
from haloforge.core.errors import EXIT_BAD_INPUT, EXIT_INTERRUPTED, EXIT_TERMINATED, RunStopped
from haloforge.core.files import write_text
from haloforge.core.paths import format_path
from haloforge.core.secrecy import hide_secrets
from haloforge.model.metadata import read_json_object
from haloforge.processes.children import HALOFORGE, run_child
from haloforge.progress.terminal import ERROR_FILE_VARIABLE, show

log = logging.getLogger("haloforge")

STEPS_FILE = "steps.json"
OUT_OF_TIME = "its time was up"
TERMINATION_S = 20.0
"""The grace period between SIGTERM and SIGKILL for a step that is out of time."""


class StepFailed(RunStopped):
    """A step's command failed or was killed."""


@contextmanager
def allow_failure() -> Iterator[None]:
    """Turn the failure of a step in this block into a warning."""
    try:
        yield
    except StepFailed as e:
        log.warning("%s; going on without it", e)


@dataclass
class _Timeout:
    limit: Deadline | None
    is_over: bool = False

    def enforce(self, pid: int) -> bool:
        """Terminate the process once it is late, and return whether it must be killed."""
        late_s = -self.limit.seconds_left if self.limit else 0.0
        if late_s > 0 and not self.is_over:
            self.is_over = True
            os.kill(pid, signal.SIGTERM)
        return late_s > TERMINATION_S


class Steps:
    """Runs each step in a child process, so that the caller survives a step's failure.

    Args:
        folder: where finished steps are recorded, so that they are skipped later. With None, every step always runs.
        quiet: do not print the commands.
    """

    def __init__(self, folder: Path | None = None, quiet: bool = False) -> None:
        self._file = folder / STEPS_FILE if folder else None
        self._quiet = quiet
        self.seconds: dict[str, float] = {}
        """The duration of each finished step, by name."""
        self.failures: dict[str, str] = {}
        """The reason of each step that failed in this process, by name."""
        self._limit: Deadline | None = None

        if self._file and self._file.exists():
            self.seconds = read_json_object(self._file)

    @contextmanager
    def limit_time(self, limit: Deadline | None) -> Iterator[None]:
        """Fail the steps of this block that have not finished at `limit`. It replaces the limit of an outer block."""
        outer_limit = self._limit
        self._limit = limit
        try:
            yield
        finally:
            self._limit = outer_limit

    def is_done(self, name: str) -> bool:
        return name in self.seconds

    def run(self, name: str, *arguments: str | Path) -> None:
        """Run `haloforge ARGUMENTS` unless this step is done. Raises StepFailed if the command fails."""
        if self.is_done(name):
            return
        if self._limit and self._limit.seconds_left <= 0:
            raise self._fail(name, OUT_OF_TIME)

        command_line = [format_path(word) if isinstance(word, Path) else word for word in arguments]
        if not self._quiet:
            show("", f"# {name}", f"$ haloforge {shlex.join(hide_secrets(command_line))}")

        start_time = time.monotonic()
        timeout = _Timeout(self._limit)
        with tempfile.NamedTemporaryFile("r", encoding="utf-8", prefix="haloforge-error-") as error_file:
            exit_code = run_child(
                [*HALOFORGE, *command_line], hangs=timeout.enforce, variables={ERROR_FILE_VARIABLE: error_file.name}
            )
            reason = error_file.read()

        if exit_code and timeout.is_over:
            raise self._fail(name, OUT_OF_TIME)
        if exit_code in (EXIT_INTERRUPTED, EXIT_TERMINATED):
            raise SystemExit(exit_code)
        if exit_code:
            ending = f"killed by signal {-exit_code}" if exit_code < 0 else f"exit code {exit_code}"
            error = self._fail(name, reason or ending)
            if exit_code == EXIT_BAD_INPUT:
                error.exit_code = exit_code
            raise error

        self.failures.pop(name, None)
        self.seconds[name] = round(time.monotonic() - start_time, 1)
        self._save()

    def forget(self, name: str) -> None:
        """Make a finished step run again."""
        self.seconds.pop(name, None)
        self._save()

    def _fail(self, name: str, reason: str) -> StepFailed:
        self.failures[name] = reason
        return StepFailed(f"the step {name!r} failed: {reason}")

    def _save(self) -> None:
        if self._file:
            write_text(self._file, json.dumps(self.seconds, indent=1) + "\n")
