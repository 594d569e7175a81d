"""A pool of workers, for callers in threads and in an event loop."""

from __future__ import annotations

import asyncio
import sys
import threading
from collections import deque
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from haloforge.core.cpus import count_cpus
from haloforge.judge.workers.process import Worker

Request = tuple[Any, ...]
"""The arguments of the function that answers in the worker."""

START_TIMEOUT_S = 600.0
"""The time that a worker has to import a user's code."""


class WorkerPool:
    """Up to `size` workers that run the function `serve` of `module`. They are started when none is idle.

    A start takes longer than most calls, so a caller gets the first worker that is idle, new or not.

    Args:
        first_request: what a new worker must answer before it is handed out.
    """

    def __init__(
        self, module: str, first_request: Request, size: int = sys.maxsize, start_timeout_s: float = START_TIMEOUT_S
    ) -> None:
        self._module = module
        self._first_request = first_request
        self._size = size
        self._start_timeout_s = start_timeout_s
        self._threads = ThreadPoolExecutor(size)

        self._lock = threading.RLock()
        self._alive: set[Worker] = set()
        self._starting: set[Worker] = set()
        self._idle: list[Worker] = []
        self._waiting: deque[Future[Worker]] = deque()

    def take(self) -> Worker:
        """Wait for a worker, which the caller must give back or kill. Raises the error of a start that fails."""
        turn = self._queue_up()
        try:
            return turn.result()
        except BaseException:
            self._withdraw(turn)
            raise

    async def take_async(self) -> Worker:
        turn = self._queue_up()
        try:
            return await asyncio.wrap_future(turn)
        except BaseException:
            self._withdraw(turn)
            raise

    def take_idle(self) -> list[Worker]:
        """Take all workers that are idle, and start none."""
        with self._lock:
            idle, self._idle = self._idle, []
        return idle

    def call(self, worker: Worker, request: Request, timeout_s: float) -> Any:
        """Return the worker's reply. After any error, or a cancellation, its state is unknown, so it is killed."""
        try:
            return worker.call(request, timeout_s)
        except BaseException:
            self.kill(worker)
            raise

    async def call_async(self, worker: Worker, request: Request, timeout_s: float) -> Any:
        try:
            return await asyncio.get_running_loop().run_in_executor(self._threads, worker.call, request, timeout_s)
        except BaseException:
            self.kill(worker)
            raise

    def give_back(self, worker: Worker) -> None:
        """Make the worker available, unless it has been killed."""
        with self._lock:
            if worker in self._alive:
                self._idle.append(worker)
                self._hand_out()

    def kill(self, worker: Worker) -> None:
        worker.kill()
        with self._lock:
            self._alive.discard(worker)
            self._hand_out()

    def close(self) -> None:
        """Kill all workers, also the busy ones."""
        with self._lock:
            while self._waiting:
                self._waiting.pop().cancel()
            self._idle.clear()
            while self._alive:
                self._alive.pop().kill()
        self._threads.shutdown(cancel_futures=True)

    def _queue_up(self) -> Future[Worker]:
        turn: Future[Worker] = Future()
        with self._lock:
            self._waiting.append(turn)
            self._hand_out()
        return turn

    def _withdraw(self, turn: Future[Worker]) -> None:
        """Leave the queue, and return a worker that has come too late."""
        if not turn.cancel() and not turn.exception():
            self.give_back(turn.result())

    def _pop_turn(self) -> Future[Worker] | None:
        """Return the turn of the caller who has waited longest and is still there."""
        while self._waiting:
            turn = self._waiting.popleft()
            if turn.set_running_or_notify_cancel():
                return turn
        return None

    def _hand_out(self) -> None:
        """Give the idle workers to the callers who wait, and start workers for the others. Needs the lock."""
        while self._idle and self._waiting:
            if self._idle[-1].has_ended():
                self._alive.discard(self._idle[-1])
                self._idle.pop().kill()  # its children may be left
            elif turn := self._pop_turn():
                turn.set_result(self._idle.pop())

        while len(self._starting) < min(len(self._waiting), count_cpus()) and len(self._alive) < self._size:
            worker = Worker(self._module)
            self._alive.add(worker)
            self._starting.add(worker)
            threading.Thread(target=self._start, args=(worker,), daemon=True).start()

    def _start(self, worker: Worker) -> None:
        try:
            worker.call(self._first_request, self._start_timeout_s)
        except Exception as e:
            with self._lock:
                self._starting.discard(worker)
                if worker in self._alive and (turn := self._pop_turn()):
                    turn.set_exception(e)
                self.kill(worker)
        else:
            with self._lock:
                self._starting.discard(worker)
                self.give_back(worker)
