"""Batches sample requests into few Ray calls, because each call costs the driver about a millisecond.

Requests made in the same turn of the event loop, such as those for one prompt, share a call. A second, long-polling
call returns samples as they finish. Ray's streaming calls would stall the actor until the driver acknowledges each one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from typing import Any

from haloforge.actors.calls import await_result, format_call_name
from haloforge.core.records import Sample, SampleRequest


class BatchedSampling:
    """The actor's half: it runs batches of requests and queues the finished samples."""

    def __init__(self, generate: Callable[[SampleRequest], Awaitable[Sample]]) -> None:
        self._generate_one = generate
        self._finished: asyncio.Queue[Sample] = asyncio.Queue()

    async def sample(self, requests: Sequence[SampleRequest]) -> None:
        """Generate all requests concurrently. The samples are returned by `collect`."""

        async def generate(request: SampleRequest) -> None:
            self._finished.put_nowait(await self._generate_one(request))

        await asyncio.gather(*map(generate, requests))

    async def collect(self) -> list[Sample]:
        """Wait for a finished sample, and return all that have finished by then."""
        return [await self._finished.get(), *(self._finished.get_nowait() for _ in range(self._finished.qsize()))]


class RequestBatcher:
    """The driver's half: it takes single requests and sends them in batches to a `BatchedSampling` actor."""

    def __init__(self, actor: Any, name: str) -> None:
        self._actor = actor
        self._name = name
        self._unsent: list[SampleRequest] = []
        self._futures: dict[str, asyncio.Future[Sample]] = {}
        self._is_collecting = False
        self._calls: set[asyncio.Task[None]] = set()

    async def sample(self, request: SampleRequest) -> Sample:
        """Return the request's sample. Errors are those of `await_result`."""
        if not self._unsent:
            self._start(self._send())
        if not self._is_collecting:
            self._is_collecting = True
            self._start(self._collect())
        self._unsent.append(request)
        self._futures[request.id] = future = asyncio.get_running_loop().create_future()
        return await future

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        call = asyncio.create_task(work)
        self._calls.add(call)
        call.add_done_callback(self._calls.discard)

    async def _send(self) -> None:
        requests = self._unsent
        self._unsent = []
        name = format_call_name("generate", requests[0].id, requests[0].cycle)
        try:
            await await_result(self._actor.sample.options(name=name).remote(requests), self._name)
        except Exception as e:  # pass every error on, or the callers would wait forever
            self._fail([request.id for request in requests], e)

    async def _collect(self) -> None:
        try:
            while self._futures:
                call = self._actor.collect.options(name="collect samples").remote()
                for sample in await await_result(call, self._name):
                    future = self._futures.pop(sample.id, None)
                    if future and not future.done():
                        future.set_result(sample)
        except Exception as e:
            self._fail(list(self._futures), e)
        finally:
            self._is_collecting = False

    def _fail(self, ids: Iterable[str], error: Exception) -> None:
        for id_ in ids:
            future = self._futures.pop(id_, None)
            if future and not future.done():
                future.set_exception(error)
