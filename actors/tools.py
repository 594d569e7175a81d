"""Runs tools on the nodes that have verifiers: an actor on each, and the driver's handle to all of them.

If one is lost, the run restarts, and with it the episodes that were under way.
"""

from __future__ import annotations

import asyncio
import itertools
import os
from collections import Counter
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from functools import cached_property
from typing import Any

import ray

from haloforge.actors.calls import CALL_TIMEOUT_S, await_result
from haloforge.actors.cluster import Node, pin_to_node
from haloforge.actors.planning import ClusterPlan
from haloforge.actors.task_data import send_data
from haloforge.actors.verifier import NICENESS
from haloforge.core.records import Task, ToolCall
from haloforge.generators.episodes import build_tool_settings
from haloforge.judge.api.provenance import Access, Relay, announce
from haloforge.judge.api.tasks import get_kind
from haloforge.judge.api.tools import (
    EnvironmentReport,
    Session,
    ToolResult,
    ToolRunner,
    Tools,
    ToolSettings,
    add_servers,
)
from haloforge.judge.api.verifiers import CustomCode, install_code


class ToolActor:
    """Keeps the sessions of a node's episodes, by number."""

    def __init__(self, settings: ToolSettings, code: Mapping[str, CustomCode]) -> None:
        os.nice(NICENESS)
        self._settings = settings
        self._code = code
        self._sessions: dict[int, tuple[Session, asyncio.Lock]] = {}
        self._relay = Relay()

    @cached_property
    def _runner(self) -> ToolRunner:
        """Built on first use, because Ray would wrap an error that the constructor raises."""
        install_code(self._code)
        return ToolRunner(self._settings)

    async def reset(self, number: int, task: Task) -> tuple[Any, list[Access]]:
        self._sessions[number] = (self._runner.open(task), asyncio.Lock())
        return await self.ask(number, "reset")

    async def ask(self, number: int, method: str, *arguments: Any) -> tuple[Any, list[Access]]:
        """Return the session's reply, and the files that the user's code has opened."""
        session, lock = self._sessions[number]
        async with lock:
            reply = await getattr(session, method)(*arguments)
        # Nobody receives the reply to `aclose`.
        return reply, [] if method == "aclose" else self._relay.take()

    async def release(self, number: int) -> None:
        """The driver may have given up on a call that is still running, so this waits for it."""
        if number in self._sessions:
            await self.ask(number, "aclose")
            del self._sessions[number]

    async def close(self) -> None:
        self._runner.close()


class ToolPool:
    """Implements `Tools`. An episode stays on one node: that with the fewest episodes for each of its verifiers."""

    def __init__(self, plan: ClusterPlan) -> None:
        self._settings = build_tool_settings(plan.config)
        self._verifiers = Counter(plan.verifiers)
        self.episodes = Counter[Node]()
        self._numbers = itertools.count()
        self._transfers: dict[tuple[Node, str], asyncio.Task[str]] = {}

        # The tools share the verifiers' cores, so their actors reserve none.
        code = self._settings.collect_code()
        actor_class = ray.remote(num_cpus=0, max_concurrency=10_000)(ToolActor)
        self.actors = {
            node: actor_class.options(**pin_to_node(node)).remote(self._settings, code) for node in self._verifiers
        }

    def open(self, task: Task) -> Session:
        node = min(self.actors, key=lambda node: self.episodes[node] / self._verifiers[node])
        self.episodes[node] += 1
        return _RemoteSession(self, node, next(self._numbers), task)

    async def provide_database(self, node: Node, task: Task) -> None:
        data_key = get_kind(task).identify_data(task)
        if data_key and "sql" in self._settings.tools:
            key = (node, data_key)
            if key not in self._transfers:
                self._transfers[key] = asyncio.create_task(send_data(node, task))
            await asyncio.shield(self._transfers[key])  # other episodes wait for it too


class _RemoteSession:
    def __init__(self, pool: ToolPool, node: Node, number: int, task: Task) -> None:
        self._pool = pool
        self._node = node
        self._actor = pool.actors[node]
        self._number = number
        self._task = task

    async def reset(self) -> EnvironmentReport:
        await self._pool.provide_database(self._node, self._task)
        return await self._await(self._actor.reset.options(name="begin episode").remote(self._number, self._task))

    async def call(self, call: ToolCall) -> ToolResult:
        return await self._await(self._actor.ask.options(name="call tool").remote(self._number, "call", call))

    async def get_reward(self) -> EnvironmentReport:
        return await self._await(self._actor.ask.options(name="end episode").remote(self._number, "get_reward"))

    async def aclose(self) -> None:
        """Nobody waits for the actor, because the episode may be ending for its loss or for a deadline."""
        self._pool.episodes[self._node] -= 1
        self._actor.release.options(name="release tools").remote(self._number)

    async def _await(self, call: Any) -> Any:
        reply, accesses = await await_result(call, "the tools' actor", CALL_TIMEOUT_S)
        announce(accesses)
        return reply


@asynccontextmanager
async def start_tools(plan: ClusterPlan) -> AsyncIterator[Tools | None]:
    """Yield the job's tools, or None if it has none. After an error, their processes end with their actors."""
    if not plan.config.episodes.has_tools:
        yield None
        return

    pool = ToolPool(plan)
    with add_servers(pool, build_tool_settings(plan.config)) as tools:
        yield tools
    for actor in pool.actors.values():
        await await_result(actor.close.options(name="close tools").remote(), "the tools' actor", CALL_TIMEOUT_S)
