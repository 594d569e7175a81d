"""Lists and calls the tools of one MCP server, through the official client. Nothing that it returns has a key."""

from __future__ import annotations

import json
import os
import tempfile
import threading
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, suppress
from functools import partial
from typing import NamedTuple, TextIO

from haloforge.core.errors import MissingTool, RunStopped, find_first_error
from haloforge.core.masking.mask import Mask
from haloforge.core.records import ToolCall
from haloforge.core.secrecy import hide_secrets
from haloforge.judge.tools.json_files import Server, make_schema
from haloforge.judge.tools.parameters import Schema
from haloforge.judge.tools.results import ERROR, TIMEOUT, ToolResult, report_failure

try:
    import httpx2
    import mcp
    from anyio.from_thread import BlockingPortal, start_blocking_portal
    from mcp.client.sse import sse_client
    from mcp.client.streamable_http import streamable_http_client
    from mcp.types import CONNECTION_CLOSED, REQUEST_TIMEOUT, TextContent
except ImportError as e:
    raise MissingTool("the tools of an MCP server need its client: pip install 'haloforge[mcp]'") from e

START_S = 120.0
"""A server may first have to be downloaded, as by npx or uvx."""
MAX_TOOLS = 1000
_SHOWN_ERROR_BYTES = 500


class ServerTool(NamedTuple):
    name: str
    schema: Schema
    is_read_only: bool


class _Link(NamedTuple):
    portal: BlockingPortal
    client: mcp.Client


class Connection:
    """Starts its server at the first request, and again after that has died. Any thread may use it.

    The client must be opened and closed by one task, so it has a thread and an event loop of its own.
    """

    def __init__(self, server: Server) -> None:
        self._server = server
        self._mask = Mask(server.keys)
        self._lock = threading.RLock()
        self._opened = ExitStack()
        self._link: _Link | None = None

    def list_tools(self) -> list[ServerTool]:
        """Raises RunStopped."""
        portal, client = self._connect()
        tools: list[mcp.Tool] = []
        cursor = None
        for _ in range(MAX_TOOLS):
            try:
                page = portal.call(partial(client.list_tools, cursor=cursor))
            except mcp.MCPError as e:
                raise self._make_error(f"lists no tools: {e}") from None
            tools += page.tools
            cursor = page.next_cursor
            if not cursor and len(tools) <= MAX_TOOLS:
                return [self._describe(tool) for tool in tools]
        raise self._make_error(f"has more than {MAX_TOOLS} tools")

    def call(self, call: ToolCall, timeout_s: float) -> ToolResult:
        """Raises RunStopped if the server cannot be started."""
        link = self._connect()
        try:
            result = link.portal.call(link.client.call_tool, call.name, json.loads(call.arguments), timeout_s)
        except mcp.MCPError as e:
            if e.code == REQUEST_TIMEOUT:
                return report_failure(TIMEOUT, f"{call.name} did not return within {timeout_s:g} s")
            if e.code == CONNECTION_CLOSED:
                self._disconnect(link)
            return report_failure(ERROR, self._hide(str(e), call))
        except Exception as e:  # the transports have errors of their own, and a result may break its schema
            self._disconnect(link)
            return report_failure(ERROR, self._hide(f"{call.name} failed: {e}", call))

        parts = [part.text if isinstance(part, TextContent) else f"[{part.type}]" for part in result.content]
        text = self._hide("\n".join(parts) or json.dumps(result.structured_content, ensure_ascii=False), call)
        return report_failure(ERROR, text) if result.is_error else ToolResult(text)

    def close(self) -> None:
        with self._lock, suppress(Exception):  # a server that has died cannot say goodbye
            self._link = None
            self._opened.close()

    def _hide(self, result: str, call: ToolCall) -> str:
        return str(self._mask.hide(result, f"the results of {call.name}"))

    def _describe(self, tool: mcp.Tool) -> ServerTool:
        schema = make_schema(tool.name, tool.description or "", tool.input_schema)
        is_read_only = bool(tool.annotations and tool.annotations.read_only_hint)
        return ServerTool(tool.name, self._mask.hide(schema, f"the schema of {tool.name}"), is_read_only)

    def _disconnect(self, link: _Link) -> None:
        with self._lock:
            if self._link is link:  # another call may have started the server again already
                self.close()

    def _connect(self) -> _Link:
        with self._lock:
            if self._link is None:
                self._link = self._start()
            return self._link

    def _start(self) -> _Link:
        # The server's messages may show its keys, so they reach no log.
        messages = self._opened.enter_context(tempfile.TemporaryFile("a+", encoding="utf-8"))  # noqa: SIM115
        portal = self._opened.enter_context(start_blocking_portal())
        try:
            client = self._opened.enter_context(portal.wrap_async_context_manager(_open_client(self._server, messages)))
        except Exception as e:
            cause = find_first_error(e) if isinstance(e, ExceptionGroup) else e
            reason = f"did not start: {str(cause) or type(cause).__name__}\n{_read_end(messages)}"
            self.close()
            raise self._make_error(reason) from None
        return _Link(portal, client)

    def _make_error(self, reason: str) -> RunStopped:
        reason = hide_secrets(reason, known=self._server.keys, wary=True)
        return RunStopped(f"the MCP server {self._server.name} {reason.strip()}")


@asynccontextmanager
async def _open_client(server: Server, messages: TextIO) -> AsyncIterator[mcp.Client]:
    async with AsyncExitStack() as stack:
        if server.command:
            launch = mcp.StdioServerParameters(command=server.command, args=server.args, env=server.env, cwd=server.cwd)
            transport = mcp.stdio_client(launch, messages)
        elif server.type == "sse":
            transport = sse_client(server.url, server.headers)
        else:
            http = httpx2.AsyncClient(headers=server.headers, timeout=httpx2.Timeout(START_S, read=None))
            transport = streamable_http_client(server.url, http_client=await stack.enter_async_context(http))
        yield await stack.enter_async_context(mcp.Client(transport, read_timeout_seconds=START_S))


def _read_end(file: TextIO) -> str:
    """Return the last whole lines. A line that was cut could begin within a key, which would then not be hidden."""
    start = max(0, os.fstat(file.fileno()).st_size - _SHOWN_ERROR_BYTES)
    end = os.pread(file.fileno(), _SHOWN_ERROR_BYTES, start).decode(errors="backslashreplace")
    return end.partition("\n")[2] if start else end
