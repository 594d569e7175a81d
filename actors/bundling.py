"""Many samples in one Ray call. A call costs the driver a millisecond, which is several times all else of a sample."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from typing import Any

from haloforge.actors.calls import await_result, format_call_name
from haloforge.judge.records import Sample, SampleRequest


class RequestBundler:
    """The driver's side: requests that are made together, as those of a prompt are, go in one call."""

    def __init__(self, method: Any, actor: str) -> None:
        """Args: method: an actor's, which yields as `draw_together` does. actor: its name."""
        self._method, self._actor = method, actor
        self._unsent: list[tuple[SampleRequest, asyncio.Future[Sample]]] = []
        self._calls: set[asyncio.Task[None]] = set()

    async def sample(self, request: SampleRequest) -> Sample:
        """Raises as `await_result`."""
        if not self._unsent:
            call = asyncio.create_task(self._send())
            self._calls.add(call)
            call.add_done_callback(self._calls.discard)
        answer = asyncio.get_running_loop().create_future()
        self._unsent.append((request, answer))
        return await answer

    async def _send(self) -> None:
        bundle, self._unsent = self._unsent, []
        requests, answers = [request for request, _ in bundle], {request.id: answer for request, answer in bundle}
        name = format_call_name("generate", requests[0].id, requests[0].cycle)
        try:
            async for piece in self._method.options(name=name, num_returns="streaming").remote(requests):
                for sample in await await_result(piece, self._actor):
                    if not (answer := answers.pop(sample.id)).done():
                        answer.set_result(sample)
            assert not answers, f"{self._actor} has not answered {', '.join(answers)}"
        except Exception as e:  # whoever waits must hear of it
            for answer in answers.values():
                if not answer.done():
                    answer.set_exception(e)


async def draw_together(
    draw: Callable[[SampleRequest], Coroutine[Any, Any, Sample]], requests: Sequence[SampleRequest]
) -> AsyncIterator[list[Sample]]:
    """The actor's side: draws all at once, and yields those that are finished. An error comes after their samples."""
    finished: asyncio.Queue[asyncio.Task[Sample]] = asyncio.Queue()
    running = {asyncio.create_task(draw(request)) for request in requests}
    for task in running:
        task.add_done_callback(finished.put_nowait)
    try:
        while running:
            done = [await finished.get(), *(finished.get_nowait() for _ in range(finished.qsize()))]
            running.difference_update(done)
            errors = [error for task in done if (error := task.exception())]
            if samples := [task.result() for task in done if not task.exception()]:
                yield samples
            if errors:
                raise errors[0]
    finally:
        for task in running:
            task.cancel()
