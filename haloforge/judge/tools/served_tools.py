"""The tools that JSON files name: what a model is shown of them, whether they may run, and their calls.

An mcp.json has the paths and keys of the user's machine, so its servers run there and not on the other nodes.
"""

from __future__ import annotations

import asyncio
import fnmatch
import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, NamedTuple

from haloforge.core.errors import BadInput, RunStopped
from haloforge.core.masking.mask import Mask
from haloforge.core.records import Task, ToolCall
from haloforge.judge.provenance import digest_values
from haloforge.judge.tools.json_files import make_schema, read_tool_file
from haloforge.judge.tools.parameters import Schema
from haloforge.judge.tools.results import ToolResult
from haloforge.judge.tools.servers.dependencies import ServerFiles, digest_settings
from haloforge.judge.tools.servers.history import History
from haloforge.judge.tools.servers.settings import Server

if TYPE_CHECKING:
    from haloforge.judge.tools.definitions import ToolSettings
    from haloforge.judge.tools.runner import Session, Tools
    from haloforge.judge.tools.servers.connection import Connection
    from haloforge.judge.tools.worker import EnvironmentReport

MAX_NAME_CHARACTERS = 64
"""The longest name of a function that model servers accept."""


@dataclass(frozen=True)
class ListedTool:
    schema: Schema
    server: Server | None = None
    """None: the file has only its schema."""
    servers_name: str = ""
    """What its server calls it."""
    is_read_only: bool = False

    @property
    def name(self) -> str:
        """What the model calls it."""
        return str(self.schema["function"]["name"])


_tools_by_server: dict[str, list[ListedTool]] = {}
"""A job asks several times, and a server takes seconds to start."""


def list_tools(file_names: Sequence[str]) -> list[ListedTool]:
    """Raises BadInput or MissingTool."""
    tools = []
    for name in file_names:
        file = read_tool_file(name)
        listed = [*map(ListedTool, file.schemas), *(tool for server in file.servers for tool in _ask_server(server))]
        if not listed:
            raise BadInput(f"{name} leaves out every tool of its servers")
        tools += listed

    counts = Counter(tool.name for tool in tools)
    return [_add_servers_name(tool) if counts[tool.name] > 1 else tool for tool in tools]


def digest_servers(file_names: Sequence[str]) -> dict[str, str]:
    """Return a digest of each server's settings, by its name. No server is started. Raises BadInput."""
    return {server.name: digest_settings(server) for name in file_names for server in read_tool_file(name).servers}


def _ask_server(server: Server) -> list[ListedTool]:
    key = server.model_dump_json()
    if key not in _tools_by_server:
        _tools_by_server[key] = _fetch_tools(server)
    return _tools_by_server[key]


def _fetch_tools(server: Server) -> list[ListedTool]:
    from haloforge.judge.tools.servers.client import Client

    try:
        with closing(Client(server)) as client:
            tools = client.list_tools()
    except RunStopped as e:
        raise BadInput(str(e)) from None

    names = [tool.name for tool in tools]
    if not names:
        raise BadInput(f"the MCP server {server.name} has no tools")
    for pattern in server.included_tools:
        if not fnmatch.filter(names, pattern):
            raise BadInput(f"the MCP server {server.name} has no tool {pattern} to include; it has {', '.join(names)}")

    mask = Mask(server.keys)
    listed = []
    for tool in tools:
        if server.offers(tool.name):
            schema = make_schema(tool.name, tool.description or "", tool.input_schema)
            is_read_only = bool(tool.annotations and tool.annotations.read_only_hint)
            listed.append(ListedTool(mask.hide(schema, f"the schema of {tool.name}"), server, tool.name, is_read_only))
    return listed


def _add_servers_name(tool: ListedTool) -> ListedTool:
    """Tell a tool from another server's of the same name, as assistants do: `sales__run_query`."""
    if tool.server is None:
        return tool
    prefix = re.sub(r"[^\w-]", "_", tool.server.name, flags=re.ASCII)
    name = f"{prefix}__{tool.name}"
    if not tool.server.name.isascii() or len(name) > MAX_NAME_CHARACTERS:
        # What is left of two names may be the same.
        name = f"{name[: MAX_NAME_CHARACTERS - 7]}_{digest_values(tool.server.name, tool.name)[:6]}"
    return replace(tool, schema=tool.schema | {"function": tool.schema["function"] | {"name": name}})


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
            f"them: --set 'episodes.allowed_tools=[{', '.join(unsafe)}]'. Otherwise name them under \"excludeTools\" "
            "in their server's entry"
        )


@contextmanager
def add_servers(others: Tools, settings: ToolSettings) -> Iterator[Tools]:
    """Yield tools that send a server's calls to it, and all others to `others`. A server starts at its first call."""
    served = [(tool, tool.server) for tool in list_tools(settings.file_names) if tool.server]
    if not served:
        yield others
        return

    from haloforge.judge.tools.servers.connection import Connection

    with ExitStack() as stack:
        threads = stack.enter_context(ThreadPoolExecutor(settings.processes))
        by_server: dict[int, tuple[Connection, ServerFiles]] = {}
        routes = {}
        for tool, server in served:
            if id(server) not in by_server:
                connection = Connection(server, settings.timeout_s, settings.max_result_characters)
                stack.callback(connection.close)  # this ends the calls that the threads still wait for
                by_server[id(server)] = (connection, ServerFiles(server))
            routes[tool.name] = _Route(tool.servers_name, *by_server[id(server)])
        yield _ToolsWithServers(others, routes, threads)


class _Route(NamedTuple):
    servers_name: str
    connection: Connection
    files: ServerFiles


@dataclass(frozen=True)
class _ToolsWithServers:
    others: Tools
    routes: dict[str, _Route]
    """By the name that the model calls."""
    threads: ThreadPoolExecutor

    def open(self, task: Task) -> Session:
        return _Session(self, self.others.open(task))


@dataclass(frozen=True)
class _Session:
    tools: _ToolsWithServers
    others: Session
    histories: defaultdict[Connection, History] = field(default_factory=lambda: defaultdict(History))

    async def call(self, call: ToolCall) -> ToolResult:
        route = self.tools.routes.get(call.name)
        if route is None:
            return await self.others.call(call)

        call = replace(call, name=route.servers_name)
        history = self.histories[route.connection]
        route.files.announce()
        try:
            loop = asyncio.get_running_loop()
            return await loop.run_in_executor(self.tools.threads, route.connection.call, call, history)
        finally:
            route.files.announce()  # the call may have written to one

    async def reset(self) -> EnvironmentReport:
        return await self.others.reset()

    async def get_reward(self) -> EnvironmentReport:
        return await self.others.get_reward()

    async def aclose(self) -> None:
        await self.others.aclose()
