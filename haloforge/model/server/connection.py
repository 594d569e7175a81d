"""Sends JSON over HTTP to one server, with retries. Every failure is a `RequestFailed` with no API key in its message.

The `openai` package is not used, because it retries llama.cpp's "not supported" (501) and an exhausted quota, waits
silently, and mistakes an error that comes with status 200 (LM Studio, OpenRouter) for a reply.
"""

from __future__ import annotations

import email.utils
import json
import logging
import random
import re
import time
from asyncio import sleep
from collections.abc import Callable, Mapping
from typing import Any

import httpx2

from haloforge.core.escapes import CONTROL_CHARACTER
from haloforge.core.secrecy import hide_secrets
from haloforge.model.server.address import Address
from haloforge.model.server.replies import CUT_OFF, UNPARSED

log = logging.getLogger("haloforge")

RETRIES = 5
RATE_LIMIT_RETRIES = 8
"""Enough retries to outlast a per-minute rate limit, if the server does not say how long to wait."""
FIRST_WAIT_S = 0.5
"""Doubled for each further retry."""
MAX_WAIT_S = 600.0
"""If a server asks for a longer wait, the command ends. It can be resumed."""
CONNECT_TIMEOUT_S = 10.0
MAX_MESSAGE_CHARS = 400

# These take the place of an HTTP status.
UNREACHABLE = 0
"""There was no connection."""
BROKEN = 1
"""The connection broke, or gave no JSON object."""
TIMED_OUT = 2
"""The server did not reply in time."""

_JSON = {"Content-Type": "application/json"}
_NO_QUOTA = re.compile(r"insufficient_quota|spend_limit|PerDay|limit: 0\b")
"""Matches a 429 error that means an exhausted quota, a daily one or a spending cap, for which a retry does not help."""
_RETRY_DELAY = re.compile(r"""(?:retryDelay\W+|(?:retry|try again) in )(\d+(?:\.\d+)?)(m?s)\b""", re.I)
"""Matches a delay in an error's text, such as "try again in 250ms", and captures its number and unit."""
_MODELS_FAULTS = {
    CUT_OFF: re.compile(r"higher max_\w*tokens|token repeat limit"),  # OpenAI, Ollama
    UNPARSED: re.compile(
        r"Failed to parse input|does not match the expected \S+ format|Unexpected content at end of input"  # llama.cpp
        r"|error parsing tool call|failed to parse XML"  # Ollama
        r"|remaining in message header|while expecting start token|no channel value found"  # vLLM
        r"|output_parse_failed|tool_use_failed"  # Groq
    ),
}
"""Matches server errors that are caused by the model's output, keyed by the `Reply.error` that they stand for."""
_NO_ROUTE = re.compile(r"Unexpected endpoint")
"""LM Studio's error for an unknown route, which comes with status 200."""


class RequestFailed(Exception):
    """A request got no reply. The message is the server's, where it gave one."""

    def __init__(self, status: int, message: str, wait_s: float | None = None) -> None:
        super().__init__(message)
        self.status = status
        self.wait_s = wait_s
        self.models_fault: str | None = None
        """The value for `Reply.error`, if the server says that the model's output caused the failure."""
        self.seconds = 0.0


class Connection:
    """An HTTP client for one server. The caller must `close` it."""

    def __init__(self, address: Address, key: str | None, timeout_s: float, is_anthropic: bool = False) -> None:
        self._address = address
        self._key = key
        self._has_answered = False

        if is_anthropic:
            headers = {"x-api-key": key or "none", "anthropic-version": "2023-06-01"}
        else:
            headers = {"Authorization": f"Bearer {key}"} if key else {}
        self._http = httpx2.AsyncClient(
            headers=headers,
            auth=address.login,
            params=address.query,
            timeout=httpx2.Timeout(timeout_s, connect=CONNECT_TIMEOUT_S),
            limits=httpx2.Limits(max_connections=None),
            trust_env=not address.is_local,  # a proxy would take the code off this machine
        )

    async def close(self) -> None:
        await self._http.aclose()

    async def send[Parsed](
        self, url: str, body: Mapping[str, Any] | None, parse: Callable[[dict[str, Any]], Parsed], is_probe: bool
    ) -> tuple[Parsed, float]:
        """POST the body, or GET without one. Return the parsed reply and its duration, or raise RequestFailed.

        Args:
            parse: reads the reply, or raises RequestFailed, which is retried like any other.
            is_probe: the server may lack the route, so a broken reply or status 500 is not retried.
        """
        retries = 0
        while True:
            started_at = time.monotonic()
            try:
                return parse(await self._send_once(url, body)), time.monotonic() - started_at
            except RequestFailed as e:
                e.seconds = time.monotonic() - started_at
                may_lack_route = is_probe and e.status in (BROKEN, 500)
                if e.models_fault or may_lack_route or retries >= self._count_retries(e):
                    raise

                wait_s = FIRST_WAIT_S * 2**retries * random.uniform(0.75, 1) if e.wait_s is None else e.wait_s
                wait_s = min(wait_s, MAX_WAIT_S)
                log.log(logging.INFO if wait_s > 2 else logging.DEBUG, "%s; next try in %.0f s", e, wait_s)
            await sleep(wait_s)
            retries += 1

    def _count_retries(self, failure: RequestFailed) -> int:
        """Return how many times to retry a request that fails in this way."""
        if failure.status == 429:
            return 0 if (failure.wait_s or 0) > MAX_WAIT_S else RATE_LIMIT_RETRIES
        if failure.status in (TIMED_OUT, 504, 524):  # timed out here or at a gateway; each try may be billed
            return 1
        if failure.status == UNREACHABLE:  # a server that has answered may be restarting
            return RETRIES if self._has_answered else 1
        is_server_error = failure.status >= 500 and failure.status != 501  # 501: not implemented
        is_transient = is_server_error or failure.status in (BROKEN, 408, 409)
        return RETRIES if is_transient else 0

    async def _send_once(self, url: str, body: Mapping[str, Any] | None) -> dict[str, Any]:
        try:
            if body is None:
                response = await self._http.get(url)
            else:  # ASCII-escaped JSON, because a task may hold text that is not valid UTF-8
                response = await self._http.post(url, content=json.dumps(body), headers=_JSON)
        except (httpx2.ConnectError, httpx2.ConnectTimeout) as e:
            raise self._fail(UNREACHABLE, f"no connection ({e or 'timed out'})") from None
        except httpx2.TimeoutException:
            raise self._fail(TIMED_OUT, "the request timed out") from None
        except httpx2.HTTPError as e:
            raise self._fail(BROKEN, f"the connection broke ({e or type(e).__name__})") from None
        self._has_answered = True

        try:
            reply = response.json()
        except ValueError:
            reply = None
        if response.is_success and isinstance(reply, dict) and not reply.get("error"):
            return reply
        raise self._read_failure(response, reply)

    def _read_failure(self, response: httpx2.Response, reply: Any) -> RequestFailed:
        """Return the failure, with a status that fits its cause, whatever the server sent. `reply` is the JSON."""
        status = response.status_code
        message = _find_message(reply) or response.text
        wait_s = _parse_wait(response.headers, response.text)
        is_out_of_quota = _NO_QUOTA.search(response.text) or ("current quota" in message and wait_s is None)

        if response.is_success:
            is_page = "html" in response.headers.get("Content-Type", "")
            status = 404 if is_page or _NO_ROUTE.search(message) else _find_status(reply)
        elif status == 429 and "too large" in message:  # exceeds the per-minute token limit alone, so waiting is futile
            status = 413
        elif status == 429 and is_out_of_quota:
            status = 402
            wait_s = None
        elif response.is_redirect:
            message = f"it redirects to {response.headers.get('Location', '').partition('?')[0]}"

        failure = self._fail(status, f"HTTP {response.status_code}, {message}", wait_s)
        faults = (lack for lack, pattern in _MODELS_FAULTS.items() if pattern.search(response.text))
        failure.models_fault = next(faults, None)
        return failure

    def _fail(self, status: int, message: str, wait_s: float | None = None) -> RequestFailed:
        """Return a failure whose message is one short, printable line without secrets."""
        words = hide_secrets(message, known=[self._key or "", *self._address.credentials]).split()
        printable = CONTROL_CHARACTER.sub("", " ".join(words))
        return RequestFailed(status, printable[:MAX_MESSAGE_CHARS], wait_s)


def _find_message(reply: Any) -> str:
    """Return an error's message from any of the JSON layouts that servers use."""
    if isinstance(reply, list):
        return "; ".join(map(_find_message, reply))
    if not isinstance(reply, dict):
        return "" if reply is None else str(reply)
    if "msg" in reply:  # FastAPI's validation error; its other fields quote the request
        return f"{reply.get('loc')}: {reply['msg']}"
    metadata = reply.get("metadata")
    if isinstance(metadata, dict) and metadata.get("raw"):  # OpenRouter quotes its provider
        return f"{reply.get('message')}: {metadata['raw']}"
    for key in ("error", "message", "detail"):
        if reply.get(key):
            return _find_message(reply[key])
    return ""


def _find_status(reply: Any) -> int:
    """Return the status code inside an error that came with status 200."""
    error = reply.get("error") if isinstance(reply, dict) else None
    code = error.get("code") if isinstance(error, dict) else None
    return code if isinstance(code, int) and 400 <= code < 600 else BROKEN


def _parse_wait(headers: Mapping[str, str], body: str) -> float | None:
    """Return the seconds that the server asks to wait: by a number or a date in the header, or in the error's text."""
    header = headers.get("Retry-After", "").strip()
    delay = None if header else _RETRY_DELAY.search(body)
    if delay:
        number, unit = delay.groups()
        seconds = float(number) / 1000 if unit == "ms" else float(number)
        return FIRST_WAIT_S + seconds  # the server may have rounded it down

    if re.fullmatch(r"\d+(?:\.\d+)?", header):
        return float(header)
    date = email.utils.parsedate_tz(header)
    return max(0.0, email.utils.mktime_tz(date) - time.time()) if date else None
