"""Keeps the HTTP statuses of an MCP server, which the official client turns into errors like those of a tool."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import anyio
import httpx2
from mcp.types import HEADER_MISMATCH, INVALID_PARAMS, METHOD_NOT_FOUND

from haloforge.judge.tools.servers.mcp_internals import PerRequestError

BUSY_STATUSES = (429, 503)
WAITS_S = (0.5, 1, 2, 4, 8, 16, 32)
"""The pauses between tries. Together they outlast a limit per minute."""
_CODES_ABOUT_THE_CALL = (INVALID_PARAMS, METHOD_NOT_FOUND, HEADER_MISMATCH)
"""Errors of JSON-RPC that are a sound server's answer, although they may come with a status such as 400."""


class Refused(PerRequestError):
    """A request got an error status. Both transports pass an error of this class on to the caller, and stay open."""

    def __init__(self, response: httpx2.Response) -> None:
        super().__init__(f"HTTP {response.status_code} {response.reason_phrase}")
        self.status = response.status_code
        retry_after = response.headers.get("Retry-After", "")
        self.wait_s = float(retry_after) if retry_after.isdecimal() else 0.0


class HttpClient(httpx2.AsyncClient):
    """Waits for a busy server. A tool call has no time for that within its limit, so it raises Refused."""

    def __init__(self, headers: Mapping[str, str], connect_s: float) -> None:
        super().__init__(headers=headers, timeout=httpx2.Timeout(connect_s, read=None))
        self.last_refusal: Refused | None = None
        """None if the last request was accepted."""

    async def send(self, request: httpx2.Request, **options: Any) -> httpx2.Response:
        waits_s = list(WAITS_S)
        while True:
            response = await super().send(request, **options)
            refusal = self.last_refusal = Refused(response) if response.is_error else None
            if refusal is None:
                return response

            await response.aread()
            if _is_tool_call(request) and not _is_about_the_call(response):
                raise refusal
            if refusal.status not in BUSY_STATUSES or not waits_s or request.method == "DELETE":
                return response
            await anyio.sleep(max(waits_s.pop(0), refusal.wait_s))


def _is_tool_call(request: httpx2.Request) -> bool:
    return request.method == "POST" and json.loads(request.content).get("method") == "tools/call"


def _is_about_the_call(response: httpx2.Response) -> bool:
    with suppress(ValueError, LookupError, TypeError):
        return response.status_code == 400 and response.json()["error"]["code"] in _CODES_ABOUT_THE_CALL
    return False
