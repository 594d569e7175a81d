"""The parent's end of one worker."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
from contextlib import closing, suppress
from multiprocessing.connection import Pipe
from pathlib import Path
from typing import Any

import haloforge
from haloforge.core import leash
from haloforge.judge.provenance.watching import announce
from haloforge.judge.sandbox.waiting import wait_for_reply

_START = "import sys; sys.path.insert(0, sys.argv[1]); from {module} import serve; serve(int(sys.argv[2]))"


class ProcessFailed(Exception):
    """The process hangs, or is gone."""


class ProcessTimedOut(ProcessFailed):
    """The process hangs."""


class Worker:
    """A process that runs the function `serve` of `module`."""

    def __init__(self, module: str) -> None:
        self._connection, childs_end = Pipe()
        root = Path(haloforge.__file__).parents[1]
        with closing(childs_end):
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-c", _START.format(module=module), str(root), str(childs_end.fileno())],
                stdin=subprocess.PIPE,  # see `_end_with_parent` in serving.py
                stdout=2,  # standard output may be for verdicts
                pass_fds=[childs_end.fileno()],
                start_new_session=True,
                env={**os.environ, leash.hold_children(): "1"},  # for descendants that leave the session
            )

    def has_ended(self) -> bool:
        return self._process.poll() is not None

    def call(self, request: object, timeout_s: float) -> Any:
        """Return the reply, or raise it if it is an exception. Raises ProcessFailed."""
        try:
            self._connection.send(request)
            if not wait_for_reply([self._connection.fileno()], self._process.pid, timeout_s):
                raise ProcessTimedOut(f"it did not return within {timeout_s:g} s")
            reply = self._receive()
        except (EOFError, OSError) as e:
            self._wait(0.1)  # let a process that is already exiting keep its exit code
            raise ProcessFailed(f"its process ended with exit code {self.kill()}") from e

        if isinstance(reply, Exception):
            raise reply
        return reply

    def finish(self, timeout_s: float) -> None:
        """Ask the process to exit, and give the exit handlers of a user's code this long."""
        with suppress(EOFError, OSError):
            self._connection.send(None)
            self._wait(timeout_s)
            if self._connection.poll():
                self._receive()  # the files that they have written

    def kill(self) -> int:
        """Kill the process and its descendants, and return its exit code."""
        assert self._process.stdin is not None
        if not self._process.stdin.closed:
            with suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGKILL)
            self._process.stdin.close()
            # Closing would free the descriptor's number for the next worker, while a thread may still wait on it.
            with socket.socket(fileno=os.dup(self._connection.fileno())) as own_end:
                own_end.shutdown(socket.SHUT_RDWR)
        return self._process.wait()

    def _wait(self, timeout_s: float) -> None:
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(timeout_s)

    def _receive(self) -> Any:
        reply, accesses = self._connection.recv()
        announce(accesses)
        return reply
