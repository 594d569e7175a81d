"""Runs the tool calls of many episodes on this machine. A slow call holds up only its own episode.

A user's tools run in processes that are killed at the time limit. An episode with an environment keeps its process
from the reset to the end, so that killing it costs no other episode its state.
"""

from __future__ import annotations

import asyncio
import logging
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Protocol

from haloforge.core.cpus import count_cpus
from haloforge.core.errors import HaloforgeError, RunStopped
from haloforge.core.escapes import quote_text
from haloforge.core.records import Task, ToolCall
from haloforge.judge.kinds import get_kind
from haloforge.judge.tasks.writing import format_prompt_row
from haloforge.judge.tools.built_in import BuiltInTools
from haloforge.judge.tools.definitions import ToolSettings
from haloforge.judge.tools.results import ERROR, TIMEOUT, ToolResult, call_tool, report_failure
from haloforge.judge.tools.worker import EnvironmentReport
from haloforge.judge.verifiers import custom
from haloforge.judge.workers.pool import Request, WorkerPool
from haloforge.judge.workers.process import ProcessFailed, ProcessTimedOut, Worker

log = logging.getLogger("haloforge")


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
        start = ("start", settings, sys.path, custom.installed_code)
        self.processes = WorkerPool("haloforge.judge.tools.worker", start, settings.processes)
        self._has_named_leak = False
        self._sandbox_threads = ThreadPoolExecutor(count_cpus())

    def open(self, task: Task) -> Session:
        return _Session(self, task)

    async def call_built_in(self, call: ToolCall, task: Task) -> ToolResult:
        tool = self.built_in.bind(call.name, task)
        result = await asyncio.get_running_loop().run_in_executor(self._sandbox_threads, call_tool, tool, call)
        return result.shorten(self.settings.max_result_characters)

    async def take_process(self) -> Worker:
        """Return a sound process, which the caller must give back. Raises RunStopped.

        A process serves many episodes, so it is examined before each: one that has died or keeps growing is replaced.
        """
        while True:
            try:
                process = await self.processes.take_async()
            except (ProcessFailed, HaloforgeError) as e:
                raise RunStopped(f"a process for the tools did not start: {e}") from e

            if await self._is_sound(process):
                return process
            self.processes.kill(process)

    async def _is_sound(self, process: Worker) -> bool:
        try:
            is_leaking = await self.processes.call_async(process, ("is_leaking",), self.settings.timeout_s)
        except ProcessFailed:
            return False

        if is_leaking and not self._has_named_leak:
            self._has_named_leak = True
            log.info("your tools hold ever more memory or open files, so their processes are renewed as they grow")
        return not is_leaking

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
        self._process: Worker | None = None
        """The process that holds the episode's environment."""
        self._history: list[tuple[Request, Any]] = []
        """The requests that have led to the environment's state, each with its reply."""

    async def reset(self) -> EnvironmentReport:
        if not self._settings.environment:
            return EnvironmentReport()
        self._process = await self._runner.take_process()
        try:
            return await self._run_method("reset", _make_row(self._task), get_kind(self._task).is_scored)
        except ProcessFailed as e:
            raise self._make_error("reset", str(e)) from e

    async def call(self, call: ToolCall) -> ToolResult:
        if call.name in self._settings.built_in_names:
            return await self._runner.call_built_in(call, self._task)

        ask = self._ask_environment if self._settings.environment else self._ask_any_process
        try:
            result: ToolResult = await ask(("call", call))
            return result
        except ProcessTimedOut:
            result = report_failure(TIMEOUT, f"{call.name} did not return within {self._settings.timeout_s:g} s")
        except ProcessFailed as e:
            result = report_failure(ERROR, f"{call.name} crashed: {e}")
        return result._replace(ends_episode=bool(self._settings.environment))

    async def get_reward(self) -> EnvironmentReport:
        if not self._process:
            return EnvironmentReport()
        try:
            return await self._run_method("get_reward", get_kind(self._task).is_scored)
        except ProcessFailed:
            # A verifier needs only the model's answer, so for it nothing is lost.
            return EnvironmentReport(is_lost=get_kind(self._task).is_scored)

    async def aclose(self) -> None:
        if self._process:
            self._pool.give_back(self._process)
            self._process = None

    async def _ask_any_process(self, request: Request) -> Any:
        process = await self._runner.take_process()
        try:
            return await self._pool.call_async(process, request, self._settings.timeout_s)
        finally:
            self._pool.give_back(process)

    async def _ask_environment(self, request: Request) -> Any:
        """Raises ProcessFailed. The process may have died of something earlier, so a request gets a second try."""
        try:
            reply = await self._ask_own_process(request)
        except ProcessFailed as e:
            if isinstance(e, ProcessTimedOut) or not await self._restore_environment():
                raise
            reply = await self._ask_own_process(request)
        self._history.append((request, reply))
        return reply

    async def _restore_environment(self) -> bool:
        """Repeat the episode's requests in another process. Return whether each gets the same reply as before."""
        await self.aclose()
        self._process = await self._runner.take_process()
        for request, reply in self._history:
            if await self._ask_own_process(request) != reply:
                return False
        return True

    async def _ask_own_process(self, request: Request) -> Any:
        assert self._process is not None
        return await self._pool.call_async(self._process, request, self._settings.timeout_s)

    async def _run_method(self, method: str, *arguments: Any) -> EnvironmentReport:
        """The model has not called this method of the environment, so its failure is nothing to tell the model.

        Raises:
            RunStopped: the method has raised an exception, or hangs.
            ProcessFailed: the process is gone.
        """
        try:
            report: EnvironmentReport = await self._ask_environment((method, *arguments))
            return report
        except ProcessTimedOut:
            reason = f"it did not return within {self._settings.timeout_s:g} s (episodes.timeout_s)"
        except HaloforgeError as e:
            reason = str(e)
        raise self._make_error(method, reason)

    def _make_error(self, method: str, reason: str) -> RunStopped:
        return RunStopped(f"the environment's {method} failed on task {quote_text(self._task.id)}: {reason}")


def _make_row(task: Task) -> dict[str, Any]:
    """Return the keywords of an environment's `reset`. Only a reward function's task has kept its row as it was."""
    if get_kind(task).is_scored:
        return task.metadata
    answers = get_kind(task).list_answers(task)
    answer = {"answer": answers[0]} if answers else {}
    return answer | format_prompt_row(task)
