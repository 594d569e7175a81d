"""Runs the calls of many episodes on one MCP server, so that the server's faults count against none of them.

When a server hangs, crashes or forgets its client, nobody knows which of the calls under way was the cause. So each is
repeated while no other runs, and only one that fails on a server just started has failed. A server that stays busy or
cannot be started stops the job.
"""

from __future__ import annotations

import json
import logging
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from haloforge.core.errors import RunStopped
from haloforge.core.masking.mask import Mask
from haloforge.core.records import ToolCall
from haloforge.judge.tools.results import ERROR, TIMEOUT, ToolResult, report_failure
from haloforge.judge.tools.servers.client import CallLost, CallTimedOut, Client, Unavailable
from haloforge.judge.tools.servers.content import write_result
from haloforge.judge.tools.servers.history import History
from haloforge.judge.tools.servers.http import WAITS_S
from haloforge.judge.tools.servers.settings import Server

log = logging.getLogger("haloforge")

MAX_WAIT_S = 600.0
"""If a server asks for a longer wait, the job stops. It can be resumed."""
_SEARCH_MARGIN_CHARACTERS = 100_000
"""A result is searched for keys this far beyond its cut, which may lie within a key, and moves as keys are hidden."""


class Connection:
    """Starts its server at the first call. Any thread may use it."""

    def __init__(self, server: Server, timeout_s: float, max_result_characters: int) -> None:
        self._server = server
        self._timeout_s = server.timeout_s or timeout_s
        self._max_result_characters = max_result_characters
        self._mask = Mask(server.keys)
        self._gate = _Gate()

        self._starting = threading.Lock()
        self._client: Client | None = None
        self._has_restarted = False
        self._ended = threading.Event()
        self._end_reason = f"the MCP server {server.name} was closed"

    def call(self, call: ToolCall, history: History) -> ToolResult:
        """Raises RunStopped."""
        with self._gate.enter_with_others(), suppress(CallLost, Unavailable):
            return self._continue_episode(self._connect(), call, history)

        with self._gate.enter_alone():
            try:
                return self._repeat(call, history)
            except Unavailable as e:
                self._end_reason = str(e)  # the waiting calls need not find this out again
                self._ended.set()
                raise RunStopped(str(e)) from None

    def close(self) -> None:
        self._ended.set()
        with self._starting:
            if self._client:
                self._client.close()

    def _repeat(self, call: ToolCall, history: History) -> ToolResult:
        """Repeat a call for as long as the server is unavailable. Raises Unavailable if that does not end."""
        deadline = time.monotonic() + sum(WAITS_S)
        for wait_s in WAITS_S:
            try:
                return self._try_on_new_server(call, history)
            except Unavailable as e:
                has_waited_enough = time.monotonic() > deadline and not e.wait_s
                if has_waited_enough or e.wait_s > MAX_WAIT_S:
                    raise
                pause_s = max(wait_s, e.wait_s)
                log.log(logging.INFO if pause_s > 2 else logging.DEBUG, "%s; next try in %.0f s", e, pause_s)
            self._ended.wait(pause_s)
        return self._try_on_new_server(call, history)

    def _try_on_new_server(self, call: ToolCall, history: History) -> ToolResult:
        """Return a failure only from a server that no other episode has used. Raises Unavailable."""
        while True:
            client = self._connect()
            was_unused = client.is_unused
            try:
                return self._continue_episode(client, call, history)
            except CallLost as e:
                if was_unused:
                    self._connect()  # the call is not to blame if the server is gone for good
                    failure = TIMEOUT if isinstance(e, CallTimedOut) else ERROR
                    return report_failure(failure, self._hide_keys(str(e), call))

    def _continue_episode(self, client: Client, call: ToolCall, history: History) -> ToolResult:
        """Make a call, after the episode's earlier ones if the server has been started again since."""
        if history.client is not client:
            for earlier_call, earlier_result in history.calls:
                history.has_diverged |= self._send(client, earlier_call) != earlier_result
            history.client = client

        result = self._send(client, call)
        history.calls.append((call, result))
        # The model may have used what only the server's earlier start knew, such as the id of a cursor.
        return result._replace(is_spoiled=history.has_diverged and bool(result.failure))

    def _send(self, client: Client, call: ToolCall) -> ToolResult:
        answer = client.call(call.name, json.loads(call.arguments), self._timeout_s)
        text = self._hide_keys(write_result(answer), call)
        result = report_failure(ERROR, text) if answer.is_error else ToolResult(text)
        return result.shorten(self._max_result_characters)

    def _hide_keys(self, text: str, call: ToolCall) -> str:
        """Of the end that is cut off anyway, only the length is kept: searching it would take seconds."""
        head = text[: self._max_result_characters + _SEARCH_MARGIN_CHARACTERS]
        return str(self._mask.hide(head, f"the results of {call.name}")) + " " * (len(text) - len(head))

    def _connect(self) -> Client:
        with self._starting:
            if self._ended.is_set():
                raise RunStopped(self._end_reason)
            if self._client and self._client.is_broken:
                self._tell_of_restart()
                self._client.close()
                self._client = None
            if self._client is None:
                self._client = Client(self._server)
            return self._client

    def _tell_of_restart(self) -> None:
        level = logging.DEBUG if self._has_restarted else logging.INFO
        log.log(level, "the MCP server %s has lost a call; starting anew, and repeating the call", self._server.name)
        self._has_restarted = True


class _Gate:
    """Lets in many threads together, or one alone. One that waits to be alone goes before those that come later."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._together = 0
        self._wanting_solitude = 0
        self._alone = threading.Lock()

    @contextmanager
    def enter_with_others(self) -> Iterator[None]:
        with self._changed:
            self._changed.wait_for(lambda: not self._wanting_solitude)
            self._together += 1
        try:
            yield
        finally:
            with self._changed:
                self._together -= 1
                self._changed.notify_all()

    @contextmanager
    def enter_alone(self) -> Iterator[None]:
        with self._changed:
            self._wanting_solitude += 1
            self._changed.wait_for(lambda: not self._together)
        try:
            with self._alone:
                yield
        finally:
            with self._changed:
                self._wanting_solitude -= 1
                self._changed.notify_all()
