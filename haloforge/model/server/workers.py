"""Concurrent requests that lose no reply when one of them fails."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable

from haloforge.core.errors import HaloforgeError


async def run_workers[Item](items: Iterable[Item], work: Callable[[Item], Awaitable[None]], at_once: int) -> None:
    """Await `work` for each item, `at_once` at a time.

    After an error no further item is started. Running ones are finished, because their replies are already paid for,
    and then the first error is raised.
    """
    remaining = iter(items)
    errors: list[HaloforgeError] = []

    async def take_items() -> None:
        for item in remaining:
            if errors:
                return
            try:
                await work(item)
            except HaloforgeError as e:
                errors.append(e)

    async with asyncio.TaskGroup() as workers:
        for _ in range(at_once):
            workers.create_task(take_items())
    if errors:
        raise errors[0]
