"""The processes that run a user's tools (worker.py).

A process serves many episodes, so it is examined before each: one that has died or keeps growing is replaced.
"""

from __future__ import annotations

import asyncio
import logging
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from haloforge.core.cpus import count_cpus
from haloforge.core.errors import RunStopped
from haloforge.judge.tools import worker
from haloforge.judge.tools.definitions import ToolSettings
from haloforge.judge.verifiers import custom
from haloforge.judge.verifiers.own_process import CALL_TIMEOUT_S, ChildProcess, ProcessFailed

log = logging.getLogger("haloforge")

Request = tuple[Any, ...]
"""The name of one of the worker's methods, and its arguments."""


class ProcessPool:
    """Up to `settings.processes` workers, which are started when none is idle."""

    def __init__(self, settings: ToolSettings) -> None:
        self._settings = settings
        self._threads = ThreadPoolExecutor(settings.processes)
        self._slots = asyncio.Semaphore(settings.processes)
        self._starting: dict[ChildProcess, asyncio.Task[None]] = {}
        self._waiting: list[asyncio.Future[None]] = []
        self._idle: list[ChildProcess] = []
        self._alive: set[ChildProcess] = set()
        self._has_named_leak = False

    async def take(self) -> ChildProcess:
        """Return a sound worker, which the caller must give back."""
        await self._slots.acquire()
        try:
            while True:
                process = await self._wait_for_idle()
                if await self._is_sound(process):
                    return process
                self._kill(process)
        except BaseException:
            self._slots.release()
            self._wake_waiting()  # a worker may have been killed, which leaves room for a new one
            raise

    def give_back(self, process: ChildProcess) -> None:
        if process in self._alive:
            self._idle.append(process)
        self._slots.release()
        self._wake_waiting()

    async def ask(self, process: ChildProcess, request: Request, timeout_s: float) -> Any:
        """Return the worker's reply. After any error, or a cancellation, its state is unknown, so it is killed."""
        try:
            return await asyncio.get_running_loop().run_in_executor(self._threads, process.call, request, timeout_s)
        except BaseException:
            self._kill(process)
            raise

    def close(self) -> None:
        while self._alive:
            self._alive.pop().kill(grace_s=0)
        self._threads.shutdown(cancel_futures=True)

    async def _wait_for_idle(self) -> ChildProcess:
        """Return the first worker that is idle. A start takes longer than most calls, so it is not awaited."""
        while not self._idle:
            self._grow()
            change = asyncio.get_running_loop().create_future()
            self._waiting.append(change)
            await change
        return self._idle.pop()

    async def _is_sound(self, process: ChildProcess) -> bool:
        try:
            is_leaking = await self.ask(process, ("is_leaking",), self._settings.timeout_s)
        except ProcessFailed:
            return False

        if is_leaking and not self._has_named_leak:
            self._has_named_leak = True
            log.info("your tools hold ever more memory or open files, so their processes are renewed as they grow")
        return not is_leaking

    def _kill(self, process: ChildProcess) -> None:
        self._alive.discard(process)
        process.kill(grace_s=0)

    def _grow(self) -> None:
        if len(self._starting) < count_cpus() and len(self._alive) < self._settings.processes:
            process = ChildProcess(worker.__name__)
            self._alive.add(process)
            self._starting[process] = asyncio.create_task(self._start(process))

    async def _start(self, process: ChildProcess) -> None:
        try:
            await self.ask(process, ("start", self._settings, sys.path, custom.installed_code), CALL_TIMEOUT_S)
        except Exception as e:
            self._wake_waiting(RunStopped(f"a process for the tools did not start: {e}"))
        else:
            self._idle.append(process)
            self._wake_waiting()
        finally:
            del self._starting[process]

    def _wake_waiting(self, error: Exception | None = None) -> None:
        waiting, self._waiting = self._waiting, []
        for change in waiting:
            if change.cancelled():
                continue
            if error:
                change.set_exception(error)
            else:
                change.set_result(None)
