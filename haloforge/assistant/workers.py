"""Runs the server's calls in worker processes, each within a time limit.

A worker is reused, so its sandbox is already running for the next call.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable
from typing import Any

from haloforge.core.errors import HaloforgeError, RunStopped
from haloforge.judge.api.workers import ProcessFailed, WorkerPool, answer_requests
from haloforge.progress.terminal import summarise_error

log = logging.getLogger("haloforge")

Reply = dict[str, Any]


class Workers:
    """Runs up to `count` calls at once. `timeout_s` limits each call, including its time in the queue."""

    def __init__(self, count: int, timeout_s: float, reuse: bool = True) -> None:
        self._pool = WorkerPool(__name__, first_request=(dict,), size=count)  # there is nothing to set up
        self._timeout_s = timeout_s
        self._reuse = reuse

    async def run(self, function: Callable[..., Reply], *arguments: Any) -> Reply:
        """Call the function in a worker. The function and its arguments must be picklable. Raises HaloforgeError."""
        try:
            async with asyncio.timeout(self._timeout_s):
                worker = await self._pool.take_async()
                reply, error = await self._pool.call_async(worker, (function, *arguments), math.inf)
        except TimeoutError:
            raise RunStopped(
                f"no result within {self._timeout_s:g} s, so the call was ended: ask for less at once, or have the "
                "user raise `haloforge mcp --timeout`"
            ) from None
        except ProcessFailed:
            raise RunStopped("the process that worked on the call has ended; call again") from None

        if self._reuse:
            self._pool.give_back(worker)
        else:
            self._pool.kill(worker)

        if error:
            raise error
        return reply

    def close(self) -> None:
        self._pool.close()


def serve(descriptor: int) -> None:
    answer_requests(descriptor, _try_call)


def _try_call(function: Callable[..., Reply], *arguments: Any) -> tuple[Reply, HaloforgeError | None]:
    """Return the reply and the error. If the error were raised, the worker and its sandbox would be lost."""
    try:
        return function(*arguments), None
    except HaloforgeError as e:
        return {}, e
    except Exception as e:  # a damaged run folder, for example
        log.exception("a call failed")
        return {}, RunStopped(summarise_error(e))
