"""The tools that JSON files name: what a model is shown of them, whether they may run, and their calls.

An mcp.json has the paths and keys of the user's machine, so its servers run there and not on the other nodes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING

from haloforge.core.errors import BadInput, RunStopped
from haloforge.core.records import Task, ToolCall
from haloforge.judge.tools.json_files import Server, read_tool_file
from haloforge.judge.tools.parameters import Schema
from haloforge.judge.tools.results import ToolResult

if TYPE_CHECKING:
    from haloforge.judge.tools.definitions import ToolSettings
    from haloforge.judge.tools.mcp_client import Connection
    from haloforge.judge.tools.runner import Session, Tools
    from haloforge.judge.tools.worker import EnvironmentReport


@dataclass(frozen=True)
class ListedTool:
    name: str
    schema: Schema
    server: Server | None = None
    """None: the file has only its schema."""
    is_read_only: bool = False


_tools_by_server: dict[str, list[ListedTool]] = {}
"""A job asks several times, and a server takes seconds to start."""


def list_tools(file_names: Sequence[str]) -> list[ListedTool]:
    """Raises BadInput or MissingTool."""
    tools = []
    for file in map(read_tool_file, file_names):
        tools += [ListedTool(schema["function"]["name"], schema) for schema in file.schemas]
        tools += [tool for server in file.servers for tool in _ask_server(server)]
    return tools


def _ask_server(server: Server) -> list[ListedTool]:
    from haloforge.judge.tools.mcp_client import Connection

    key = server.model_dump_json()
    if key not in _tools_by_server:
        try:
            with closing(Connection(server)) as connection:
                listed = connection.list_tools()
        except RunStopped as e:
            raise BadInput(str(e)) from None
        if not listed:
            raise BadInput(f"the MCP server {server.name} has no tools")
        _tools_by_server[key] = [ListedTool(tool.name, tool.schema, server, tool.is_read_only) for tool in listed]
    return _tools_by_server[key]


def require_runnable(settings: ToolSettings, task: Task) -> None:
    """Raise BadInput unless every listed tool may run, as it would thousands of times for tasks such as this."""
    tools = list_tools(settings.file_names)
    if unrunnable := [tool.name for tool in tools if tool.server is None]:
        raise BadInput(
            f"task {task.id} has no expected_calls, so the model's calls would run, but there are only schemas of "
            f"{', '.join(unrunnable)}; give --tools the functions themselves, or an mcp.json"
        )

    if unsafe := [tool.name for tool in tools if not (tool.is_read_only or tool.name in settings.allowed)]:
        raise BadInput(
            f"task {task.id} has no expected_calls, so the model's calls would run, thousands of times and with any "
            f"arguments. These tools are not marked as read-only: {', '.join(unsafe)}. If they can do no harm, allow "
            f"them: --set 'episodes.allowed_tools=[{', '.join(unsafe)}]'"
        )


@contextmanager
def add_servers(others: Tools, settings: ToolSettings) -> Iterator[Tools]:
    """Yield tools that send a server's calls to it, and all others to `others`. A server starts at its first call."""
    served = {tool.name: tool.server for tool in list_tools(settings.file_names) if tool.server}
    if not served:
        yield others
        return

    from haloforge.judge.tools.mcp_client import Connection

    with ExitStack() as stack:
        threads = stack.enter_context(ThreadPoolExecutor(settings.processes))
        by_server = {id(server): Connection(server) for server in served.values()}
        for connection in by_server.values():
            stack.callback(connection.close)  # this ends the calls that the threads still wait for
        yield _ToolsWithServers(others, {name: by_server[id(one)] for name, one in served.items()}, settings, threads)


@dataclass(frozen=True)
class _ToolsWithServers:
    others: Tools
    connections: dict[str, Connection]
    """By the name of the tool."""
    settings: ToolSettings
    threads: ThreadPoolExecutor

    def open(self, task: Task) -> Session:
        return _Session(self, self.others.open(task))


@dataclass(frozen=True)
class _Session:
    tools: _ToolsWithServers
    others: Session

    async def call(self, call: ToolCall) -> ToolResult:
        connection = self.tools.connections.get(call.name)
        if connection is None:
            return await self.others.call(call)

        settings = self.tools.settings
        loop = asyncio.get_running_loop()
        result = await loop.run_in_executor(self.tools.threads, connection.call, call, settings.timeout_s)
        return result.shorten(settings.max_result_characters)

    async def reset(self) -> EnvironmentReport:
        return await self.others.reset()

    async def get_reward(self) -> EnvironmentReport:
        return await self.others.get_reward()

    async def aclose(self) -> None:
        await self.others.aclose()
