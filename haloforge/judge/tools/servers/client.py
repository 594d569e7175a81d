"""Starts an MCP server, and lists and calls its tools through the official client. It recovers from nothing."""

from __future__ import annotations

import logging
import os
import tempfile
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, suppress
from functools import cache, partial
from http import HTTPStatus
from typing import Any, TextIO

from pydantic import ValidationError

from haloforge.core.errors import MissingTool, RunStopped, find_first_error
from haloforge.core.secrecy import hide_secrets
from haloforge.judge.tools.servers.settings import Server

try:
    import mcp
    from anyio.from_thread import start_blocking_portal
    from mcp.client.sse import sse_client
    from mcp.client.stdio import get_default_environment
    from mcp.client.streamable_http import streamable_http_client
    from mcp.types import CallToolResult, TextContent

    from haloforge.judge.tools.servers.http import BUSY_STATUSES, HttpClient, Refused
except ImportError as e:
    raise MissingTool("the tools of an MCP server need its client: pip install 'haloforge[mcp]'") from e

log = logging.getLogger("haloforge")

COMMAND_START_S = 120.0
"""A server may first have to be downloaded, as by npx or uvx."""
URL_START_S = 60.0
MAX_TOOLS = 1000
MAX_PAGES = 1000
_SHOWN_ERROR_BYTES = 500
_ACCOUNT_STATUSES = (HTTPStatus.UNAUTHORIZED, HTTPStatus.PAYMENT_REQUIRED)
_ONLY_SSE_STATUSES = (400, 404, 405)
"""By these a server refuses a handshake if it speaks only SSE, the earlier transport over HTTP."""

# The client logs a traceback, with the server's text and any key in it, for faults that are reported here in one line.
for _name in ("mcp.client", "client"):
    logging.getLogger(_name).setLevel(logging.CRITICAL)


class Unavailable(RunStopped):
    """The server takes no request now, whichever it is."""

    def __init__(self, message: str, wait_s: float = 0.0) -> None:
        super().__init__(message)
        self.wait_s = wait_s
        """How long the server asks to be left alone."""


class CallLost(Exception):
    """A call got no answer. It may have broken the server itself, or only have been under way."""


class CallTimedOut(CallLost):
    pass


class Client:
    """One start of a server, or one session with it. Any thread may use it. Raises Unavailable.

    The official client must be opened and closed by one task, so it has a thread and an event loop of its own.
    """

    def __init__(self, server: Server) -> None:
        self.is_unused = True
        self.is_broken = False
        self._server = server
        self._http: HttpClient | None = None
        self._opened = ExitStack()

        # The server's messages may show its keys, so they reach no log.
        messages = self._opened.enter_context(tempfile.TemporaryFile("a+", encoding="utf-8"))  # noqa: SIM115
        self._portal = self._opened.enter_context(start_blocking_portal())
        try:
            self._client = self._opened.enter_context(self._portal.wrap_async_context_manager(self._open(messages)))
        except Exception as e:
            refused = self._http.last_refusal if self._http else None
            reason = f"did not start: {_explain(refused or e)}\n{_read_end(messages)}"
            self.close()
            raise Unavailable(self._word(reason), refused.wait_s if refused else 0.0) from None

    def list_tools(self) -> list[mcp.Tool]:
        """Return the tools that the server has, whether or not its entry leaves them out. Raises RunStopped."""
        tools: dict[str, mcp.Tool] = {}
        asked_cursors: set[str | None] = set()
        cursor = None

        # The empty text is a cursor too. A server that means the end by it starts again, and so repeats a cursor.
        while cursor not in asked_cursors:
            asked_cursors.add(cursor)
            page = self._fetch_page(cursor)
            tools |= {tool.name: tool for tool in page.tools}
            cursor = page.next_cursor

            if sum(map(self._server.offers, tools)) > MAX_TOOLS:
                raise RunStopped(self._word(f'has more than {MAX_TOOLS} tools; choose some with "includeTools"'))
            if len(asked_cursors) > MAX_PAGES:
                raise RunStopped(self._word(f"lists its tools on more than {MAX_PAGES} pages"))
        return list(tools.values())

    def call(self, name: str, arguments: dict[str, Any], timeout_s: float) -> CallToolResult:
        """Return the server's answer, which may be an error. Raises CallLost, Unavailable or RunStopped."""
        self.is_unused = False
        try:
            return self._portal.call(self._client.call_tool, name, arguments, timeout_s)
        except ValidationError as e:
            return _make_error_result(f"{name} gave a result that MCP does not allow: {_explain(e)}")
        except mcp.RequestTimeoutError:
            self.is_broken = True
            raise CallTimedOut(f"{name} did not return within {timeout_s:g} s") from None
        except Refused as e:
            raise self._interpret_refusal(name, e) from None
        except Exception as e:  # the transports have errors of their own
            if isinstance(e, mcp.MCPError) and e.code in BUSY_STATUSES:  # servers without HTTP borrow its numbers
                raise Unavailable(self._word(f"is busy: {e}")) from None
            if isinstance(e, mcp.MCPError) and not isinstance(e, mcp.ConnectionClosedError):
                return _make_error_result(str(e))
            self.is_broken = True
            raise CallLost(f"{name} failed: {_explain(e)}") from None

    def close(self) -> None:
        with suppress(Exception):  # a server that has died cannot say goodbye
            self._opened.close()

    def _interpret_refusal(self, name: str, refusal: Refused) -> Exception:
        if refusal.status in BUSY_STATUSES:
            return Unavailable(self._word(f"is busy: {refusal}"), refusal.wait_s)
        if refusal.status in _ACCOUNT_STATUSES:
            return RunStopped(self._word(f"refuses calls: {refusal}; check its key and your account"))

        self.is_broken = True
        if refusal.status == HTTPStatus.NOT_FOUND:
            return Unavailable(self._word(f"has forgotten its client: {refusal}"))
        return CallLost(f"{name} failed: {refusal}")

    def _fetch_page(self, cursor: str | None) -> mcp.ListToolsResult:
        try:
            return self._portal.call(partial(self._client.list_tools, cursor=cursor))
        except ValidationError as e:
            raise RunStopped(self._word(f"lists its tools in a form that MCP does not allow: {_explain(e)}")) from None
        except Exception as e:
            raise RunStopped(self._word(f"lists no tools: {_explain(e)}")) from None

    @asynccontextmanager
    async def _open(self, messages: TextIO) -> AsyncIterator[mcp.Client]:
        server = self._server
        async with AsyncExitStack() as stack:
            if server.command:
                transport = mcp.stdio_client(_describe_launch(server), messages)
                yield await stack.enter_async_context(self._make_client(transport, COMMAND_START_S))
            else:
                yield await self._connect_to_url(stack)

    async def _connect_to_url(self, stack: AsyncExitStack) -> mcp.Client:
        """Try the present transport and then the earlier one, as MCP's specification asks."""
        server = self._server
        if server.transport != "sse":
            http = self._http = await stack.enter_async_context(HttpClient(server.headers, URL_START_S))
            transport = streamable_http_client(
                server.url, http_client=http, max_sse_event_size=None, keep_open_on_network_error=True
            )
            try:
                return await stack.enter_async_context(self._make_client(transport, URL_START_S))
            except Exception:
                if not (http.last_refusal and http.last_refusal.status in _ONLY_SSE_STATUSES):
                    raise

        sse_http = self._http = HttpClient(server.headers, URL_START_S)
        transport = sse_client(server.url, httpx_client_factory=lambda *_, **__: sse_http, max_sse_event_size=None)
        return await stack.enter_async_context(self._make_client(transport, URL_START_S))

    def _make_client(self, transport: Any, start_s: float) -> mcp.Client:
        async def notice(message: object) -> None:
            if isinstance(message, ValueError):
                _warn_of_stray_lines(self._server.name)

        # A model gets a result as text, so one that breaks its tool's output schema is as good as any.
        return mcp.Client(transport, read_timeout_seconds=start_s, message_handler=notice, validate_tool_results=False)

    def _word(self, reason: str) -> str:
        reason = hide_secrets(reason, known=self._server.keys, wary=True)
        return f"the MCP server {self._server.name} {reason.strip()}"


def _describe_launch(server: Server) -> mcp.StdioServerParameters:
    # The official client always passes a few variables on, such as HOME, so these can only be emptied.
    inherited = get_default_environment()
    env = {name: value or "" for name, value in server.env.items() if value is not None or name in inherited}
    return mcp.StdioServerParameters(command=server.command, args=server.args, env=env, cwd=server.cwd)


@cache
def _warn_of_stray_lines(server_name: str) -> None:
    log.warning("the MCP server %s prints lines that are no messages; they are skipped", server_name)


def _make_error_result(reason: str) -> CallToolResult:
    return CallToolResult(content=[TextContent(text=reason)], is_error=True)


def _explain(error: BaseException) -> str:
    error = find_first_error(error)
    if isinstance(error, ValidationError):
        problem = error.errors()[0]
        return f"{'.'.join(map(str, problem['loc']))}: {problem['msg']}"
    return str(error) or type(error).__name__


def _read_end(file: TextIO) -> str:
    """Return the last whole lines. A line that was cut could begin within a key, which would then not be hidden."""
    start = max(0, os.fstat(file.fileno()).st_size - _SHOWN_ERROR_BYTES)
    end = os.pread(file.fileno(), _SHOWN_ERROR_BYTES, start).decode(errors="backslashreplace")
    return end.partition("\n")[2] if start else end
