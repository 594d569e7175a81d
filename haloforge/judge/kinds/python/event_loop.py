"""Run async tests and fixtures under asyncio, which pytest leaves to plugins such as anyio's and pytest-asyncio.

Those cannot be loaded: pytest's session starts outside the sandbox, where no code of a user's environment may run.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import inspect
import types
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from typing import Any


class SharedLoop:
    """One event loop for a test and its fixtures. It is closed when nothing uses it, which cancels leftover tasks."""

    def __init__(self) -> None:
        self._runner: asyncio.Runner | None = None
        self._context = contextvars.Context()
        self._users = 0

    def run(self, coroutine: Coroutine[Any, Any, Any]) -> Any:
        with self._use() as runner:
            return runner.run(coroutine, context=self._context)

    def make_synchronous(self, fixture: Callable[..., Any]) -> Callable[..., Any]:
        """Return an async fixture as a generator function, and any other unchanged."""
        if not inspect.iscoroutinefunction(fixture) and not inspect.isasyncgenfunction(fixture):
            return fixture
        if isinstance(fixture, types.MethodType):  # pytest binds it again, to the instance of each test
            return types.MethodType(self.make_synchronous(fixture.__func__), fixture.__self__)

        def synchronous(*arguments: Any, **keywords: Any) -> Iterator[Any]:
            made = fixture(*arguments, **keywords)
            yield from self._hold(made if inspect.isasyncgen(made) else _yield_result(made))

        return synchronous

    def _hold(self, steps: AsyncIterator[Any]) -> Iterator[Any]:
        """Yield a fixture's value, and then tear it down. One task does both, as task groups and timeouts require."""
        with self._use() as runner:
            loop = runner.get_loop()
            value = loop.create_future()
            released = asyncio.Event()

            async def set_up_and_tear_down() -> None:
                value.set_result(await anext(steps))
                await released.wait()
                await anext(steps, None)

            task = loop.create_task(set_up_and_tear_down(), context=self._context)
            loop.run_until_complete(asyncio.wait([value, task], return_when=asyncio.FIRST_COMPLETED))
            if not value.done():
                task.result()  # raises the error of the set-up
            yield value.result()

            released.set()
            loop.run_until_complete(task)

    @contextlib.contextmanager
    def _use(self) -> Iterator[asyncio.Runner]:
        if self._runner is None:
            self._runner = asyncio.Runner()
            self._context = contextvars.copy_context()
        runner = self._runner

        self._users += 1
        try:
            yield runner
        finally:
            self._users -= 1
            if not self._users:
                self._runner = None
                runner.close()


async def _yield_result(coroutine: Coroutine[Any, Any, Any]) -> AsyncIterator[Any]:
    yield await coroutine
