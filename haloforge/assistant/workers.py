"""Runs tool calls in worker processes, because only a process can be killed reliably when a call times out.

A worker is reused, so its sandbox is already running for the next call. A worker's sandboxes exit with the worker, and
workers exit with the server.
"""

from __future__ import annotations

import asyncio
import logging
import os
import pickle
import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from multiprocessing.connection import Connection, Pipe
from typing import Any

from haloforge.core.errors import HaloforgeError, RunStopped
from haloforge.judge.sandbox import kernel
from haloforge.progress.terminal import summarise_error

log = logging.getLogger("haloforge")

Reply = dict[str, Any]


def build_module_command(module: str) -> list[str]:
    """Return the command that runs a module, with -P so that no file of the working directory is imported for it."""
    return [sys.executable, "-P", "-m", module]


class _Worker:
    def __init__(self) -> None:
        self._connection, worker_end = Pipe()
        with worker_end:
            self.process = subprocess.Popen(
                [*build_module_command(__name__), str(worker_end.fileno())],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                pass_fds=[worker_end.fileno()],
                start_new_session=True,
            )

    def ask(self, call: Callable[[], Reply]) -> Reply | HaloforgeError:
        try:
            self._connection.send(call)
            return self._connection.recv()
        except (EOFError, OSError):
            raise RunStopped("the process that worked on the call has ended; call again") from None

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


class Workers:
    """A pool that runs up to `count` calls at once. `timeout_s` limits each call, including its time in the queue."""

    def __init__(self, count: int, timeout_s: float, reuse: bool = True) -> None:
        self._slots = asyncio.Semaphore(count)
        self._timeout_s = timeout_s
        self._reuse = reuse
        self._idle: list[_Worker] = []

    async def run(self, function: Callable[..., Reply], *arguments: Any) -> Reply:
        """Call the function in a worker. The function and its arguments must be picklable. Raises HaloforgeError."""
        try:
            async with asyncio.timeout(self._timeout_s), self._slots:
                reply = await self._ask_worker(partial(function, *arguments))
        except TimeoutError:
            raise RunStopped(
                f"no result within {self._timeout_s:g} s, so the call was ended: ask for less at once, or have the "
                "user raise `haloforge mcp --timeout`"
            ) from None
        if isinstance(reply, HaloforgeError):
            raise reply
        return reply

    async def _ask_worker(self, call: Callable[[], Reply]) -> Reply | HaloforgeError:
        self._idle = [worker for worker in self._idle if worker.process.poll() is None]
        worker = self._idle.pop() if self._idle else _Worker()
        try:
            reply = await asyncio.to_thread(worker.ask, call)
            if self._reuse:
                self._idle.append(worker)
            return reply
        finally:
            if worker not in self._idle:
                worker.kill()

    def close(self) -> None:
        while self._idle:
            self._idle.pop().kill()


def _work_on(message: bytes) -> Reply | HaloforgeError:
    try:
        return pickle.loads(message)()
    except HaloforgeError as e:
        return e
    except Exception as e:  # a damaged run folder, for example: fail this call and keep the worker
        log.exception("a call failed")
        return RunStopped(summarise_error(e))


def _serve(connection: Connection) -> None:
    kernel.prctl(kernel.PR_SET_PDEATHSIG, signal.SIGKILL)
    os.set_inheritable(connection.fileno(), False)
    with suppress(EOFError, ConnectionError):
        while True:
            connection.send(_work_on(connection.recv_bytes()))


if __name__ == "__main__":
    _serve(Connection(int(sys.argv[1])))
