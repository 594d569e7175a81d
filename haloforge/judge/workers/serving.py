"""The inside of a worker: it answers requests in its main thread, and ends with its parent."""

from __future__ import annotations

import atexit
import os
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from multiprocessing.connection import Connection
from typing import Any

from haloforge.core.errors import HaloforgeError
from haloforge.judge.provenance.watching import Watcher


def answer_requests(descriptor: int, answer: Callable[..., Any], part: str | None = None) -> None:
    """Reply to each request with `answer(*request)`, or with its HaloforgeError, until the parent has no more.

    Args:
        part: what a user's code is in a measurement's record: "tools" or "reward". With it, each reply also says
            which files the code has opened meanwhile.
    """
    _end_with_parent(descriptor)
    sys.stdout = sys.stderr  # stderr is flushed at once, so no output is lost if the process is killed

    parent = _Parent(descriptor, Watcher(part) if part else None)
    with suppress(EOFError, ConnectionError):
        for request in iter(parent.receive, None):
            try:
                reply = answer(*request)
            except HaloforgeError as e:
                reply = e
            parent.send(reply)


class _Parent:
    """The worker's end of the connection."""

    def __init__(self, descriptor: int, watcher: Watcher | None) -> None:
        self._connection = Connection(descriptor)
        self._watcher = watcher
        self._owes_reply = False
        atexit.register(self._report_exit)  # registered before the user's exit handlers, so it runs after them

        # If a child of this process kept the connection open, the parent would not notice a crash.
        os.set_inheritable(descriptor, False)
        os.register_at_fork(after_in_child=self._connection.close)

    def receive(self) -> Any:
        request = self._connection.recv()
        if self._watcher:
            self._watcher.begin()
        self._owes_reply = request is not None
        return request

    def send(self, reply: object) -> None:
        self._connection.send((reply, self._watcher.take() if self._watcher else []))
        self._owes_reply = False

    def _report_exit(self) -> None:
        if not self._owes_reply:  # the parent would take this for the reply, and not notice the crash
            with suppress(OSError):  # it may be gone
                self.send(None)


def _end_with_parent(descriptor: int) -> None:
    """Fork a guard that kills this process and its children when the parent ends, which closes standard input.

    A thread would not work: code that is stuck in a regular expression holds the GIL.
    """
    if os.fork() == 0:
        os.close(descriptor)
        os.read(0, 1)
        os.killpg(0, signal.SIGKILL)

    with open(os.devnull) as devnull:
        os.dup2(devnull.fileno(), 0)
