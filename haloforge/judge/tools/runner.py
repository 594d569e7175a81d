"""Runs the tool calls of many episodes on this machine. A slow call holds up only its own episode.

A user's tools run in processes that are killed at the time limit. An episode with an environment keeps its process
from the reset to the end, so that killing it costs no other episode its state.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Protocol, TypeVar

from haloforge.core.cpus import count_cpus
from haloforge.core.errors import HaloforgeError, RunStopped
from haloforge.core.escapes import quote_text
from haloforge.core.records import Task, ToolCall
from haloforge.judge.tasks.prompts import format_prompt_row
from haloforge.judge.tools import worker
from haloforge.judge.tools.built_in import BuiltInTools
from haloforge.judge.tools.definitions import ToolSettings
from haloforge.judge.tools.results import ERROR, TIMEOUT, ToolResult, call_tool, report_failure
from haloforge.judge.tools.worker import EnvironmentReport
from haloforge.judge.verifiers import custom
from haloforge.judge.verifiers.own_process import CALL_TIMEOUT_S, ChildProcess, ProcessFailed, ProcessTimedOut

_T = TypeVar("_T")


class Session(Protocol):
    """The tools of one episode. `reset` comes first, and `aclose` last, whatever happens."""

    async def reset(self) -> EnvironmentReport: ...
    async def call(self, call: ToolCall) -> ToolResult: ...
    async def get_reward(self) -> EnvironmentReport: ...
    async def aclose(self) -> None: ...


class Tools(Protocol):
    """Runs tools: `ToolRunner` on this machine, and haloforge.actors.tools on a cluster."""

    def open(self, task: Task) -> Session: ...


class ToolRunner:
    def __init__(self, settings: ToolSettings) -> None:
        self.settings = settings
        self.built_in = BuiltInTools(settings.limits)
        self.processes = _ProcessPool(settings)
        self._sandbox_threads = ThreadPoolExecutor(count_cpus())

    def open(self, task: Task) -> Session:
        return _Session(self, task)

    async def call_built_in(self, call: ToolCall, task: Task) -> ToolResult:
        result = await _run_in(self._sandbox_threads, call_tool, self.built_in.bind(call.name, task), call)
        return result.shorten(self.settings.max_result_characters)

    def close(self) -> None:
        self.processes.close()
        self._sandbox_threads.shutdown(cancel_futures=True)
        self.built_in.close()


class _Session:
    def __init__(self, runner: ToolRunner, task: Task) -> None:
        self._runner = runner
        self._settings = runner.settings
        self._pool = runner.processes
        self._task = task
        self._process: ChildProcess | None = None
        """The process that holds the episode's environment."""

    async def reset(self) -> EnvironmentReport:
        if not self._settings.environment:
            return EnvironmentReport()
        self._process = await self._pool.take()
        return await self._ask_environment("reset", _make_row(self._task), self._task.is_scored)

    async def call(self, call: ToolCall) -> ToolResult:
        if call.name in self._settings.built_in_names:
            return await self._runner.call_built_in(call, self._task)

        process = self._process or await self._pool.take()
        try:
            result: ToolResult = await self._pool.ask(process, ("call", call), self._settings.timeout_s)
            return result
        except ProcessTimedOut:
            result = report_failure(TIMEOUT, f"{call.name} did not return within {self._settings.timeout_s:g} s")
        except ProcessFailed as e:
            result = report_failure(ERROR, f"{call.name} crashed: {e}")
        finally:
            if process is not self._process:
                self._pool.give_back(process)
        return result._replace(ends_episode=process is self._process)

    async def get_reward(self) -> EnvironmentReport:
        if not self._process:
            return EnvironmentReport()
        return await self._ask_environment("get_reward", self._task.is_scored)

    async def aclose(self) -> None:
        if self._process:
            self._pool.give_back(self._process)
            self._process = None

    async def _ask_environment(self, method: str, *arguments: Any) -> EnvironmentReport:
        """Raises RunStopped. The model has not called this method, so its failure is nothing to tell the model."""
        assert self._process is not None
        try:
            report: EnvironmentReport = await self._pool.ask(
                self._process, (method, *arguments), self._settings.timeout_s
            )
            return report
        except ProcessTimedOut:
            reason = f"it did not return within {self._settings.timeout_s:g} s (episodes.timeout_s)"
        except (ProcessFailed, HaloforgeError) as e:
            reason = str(e)
        raise RunStopped(f"the environment's {method} failed on task {quote_text(self._task.id)}: {reason}")


def _make_row(task: Task) -> dict[str, Any]:
    """Return the keywords of an environment's `reset`. Only a reward function's task has kept its row as it was."""
    if task.is_scored:
        return task.metadata
    answer = {"answer": task.solution.answers[0]} if task.solution else {}
    return answer | format_prompt_row(task)


class _ProcessPool:
    """Up to `settings.processes` workers, which are started when none is idle."""

    def __init__(self, settings: ToolSettings) -> None:
        self._settings = settings
        self._threads = ThreadPoolExecutor(settings.processes)
        self._slots = asyncio.Semaphore(settings.processes)
        self._starting: dict[ChildProcess, asyncio.Task[None]] = {}
        self._waiting: list[asyncio.Future[None]] = []
        self._idle: list[ChildProcess] = []
        self._alive: set[ChildProcess] = set()

    async def take(self) -> ChildProcess:
        """Return the first worker that is idle. A start takes longer than most calls, so it is not awaited."""
        await self._slots.acquire()
        try:
            while not self._idle:
                self._grow()
                change = asyncio.get_running_loop().create_future()
                self._waiting.append(change)
                await change
            return self._idle.pop()
        except BaseException:
            self._slots.release()
            raise

    def give_back(self, process: ChildProcess) -> None:
        if process in self._alive:
            self._idle.append(process)
        self._slots.release()
        self._wake_waiting()

    async def ask(self, process: ChildProcess, request: tuple[Any, ...], timeout_s: float) -> Any:
        """Return the worker's reply. After any error, or a cancellation, its state is unknown, so it is killed."""
        try:
            return await _run_in(self._threads, process.call, request, timeout_s)
        except BaseException:
            self._alive.discard(process)
            process.kill(grace_s=0)
            raise

    def close(self) -> None:
        while self._alive:
            self._alive.pop().kill(grace_s=0)
        self._threads.shutdown(cancel_futures=True)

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


async def _run_in(threads: ThreadPoolExecutor, function: Callable[..., _T], *arguments: Any) -> _T:
    return await asyncio.get_running_loop().run_in_executor(threads, function, *arguments)
