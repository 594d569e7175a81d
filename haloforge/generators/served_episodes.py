"""Episodes with a model behind a server. They are messages: the server renders them, and parses the calls.

A server gets its own messages back. Some refuse a call without the thought or signature that came with it.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from haloforge.core.records import SampleRequest, ToolCall, Turn
from haloforge.generators.asking import Asker
from haloforge.generators.episodes import ModelTurn, Played, find_attempts_in_text, play_unspoiled, read_attempt
from haloforge.judge.api.answers import split_thought
from haloforge.judge.api.tasks import add_thought, format_messages, make_call_id
from haloforge.judge.api.tools import Tools
from haloforge.model.server.replies import CUT_OFF, EMPTY, TOO_LONG, Reply

_CONTROL_TOKEN_START = re.compile(r"<(?=[|｜]|/?tool_|/?s>|(?:start|end)_of_turn>|\w+\|>)|\[(?=/?(?:INST\]|TOOL_))")
"""Matches where the control tokens of common models begin. The server's own tokenizer is not known."""


async def play_served_episode(asker: Asker, tools: Tools | None, request: SampleRequest) -> tuple[Reply, Played]:
    """Return the episode, and its last reply with the tokens and seconds of all. That says if the server failed."""
    max_calls = asker.config.episodes.max_calls
    player, played = await play_unspoiled(lambda: _ServedPlayer(asker, request), tools, request.task, max_calls)

    replies = player.replies
    total = replace(
        replies[-1],
        tokens_in=sum(reply.tokens_in for reply in replies),
        tokens_out=sum(reply.tokens_out for reply in replies),
        seconds=sum(reply.seconds for reply in replies),
        has_thought=any(reply.has_thought for reply in replies),
    )
    return total, played


class _ServedPlayer:
    """The token limit covers the model's turns together. The results' tokens are not known, and do not count."""

    def __init__(self, asker: Asker, request: SampleRequest) -> None:
        self.replies: list[Reply] = []
        self._asker = asker
        self._request = request
        self._messages: list[dict[str, Any]] = []
        self._tokens_left = asker.choose_chat_limit(request)

    def begin(self, observation: str) -> None:
        task = self._request.task
        self._request = replace(self._request, task=replace(task, text=task.text + observation))

    async def take_turn(self) -> ModelTurn:
        reply = await self._asker.continue_chat(self._request, self._messages, self._tokens_left)
        if reply.error == TOO_LONG and self._messages:  # the task did fit, so the model's calls have filled the context
            reply = replace(reply, error=CUT_OFF)
        self.replies.append(reply)
        self._tokens_left -= reply.tokens_out
        if reply.error not in (None, EMPTY):
            return ModelTurn(Turn("assistant", reply.text), "length" if reply.error == CUT_OFF else "stop")

        attempts = [read_attempt(written) for written in reply.calls]
        attempts = attempts or find_attempts_in_text(reply.text, self._request.task)
        calls = tuple(attempt.call for attempt in attempts)
        message = {"role": "assistant", "content": None, **reply.message}

        text = reply.text
        if attempts and not reply.calls and not any(attempt.problem for attempt in attempts):
            text = add_thought("", split_thought(text)[0])  # the rest has become the calls
            message["content"] = text

        written_calls = reply.calls or [{}] * len(calls)
        message["tool_calls"] = [
            _repair_call(written, call, make_call_id(len(self._messages), index))
            for index, (written, call) in enumerate(zip(written_calls, calls, strict=True))
        ]
        self._messages.append(message)
        return ModelTurn(Turn("assistant", text, calls), "stop", attempts)

    def add_results(self, results: Sequence[Turn]) -> bool:
        for result, call in zip(results, self._messages[-1]["tool_calls"], strict=True):
            # A zero-width space keeps the server from reading a control token, which would forge a turn.
            text = _CONTROL_TOKEN_START.sub("\\g<0>\u200b", result.text)
            self._messages += format_messages([replace(result, text=text, call_id=call["id"])])
        return self._tokens_left > 0


def _repair_call(written: Any, call: ToolCall, spare_id: str) -> dict[str, Any]:
    """Return a call as the server wrote it, but well-formed, because servers refuse a conversation with broken JSON.

    Args:
        call: what was read of it.
    """
    repaired: dict[str, Any] = {"type": "function"}
    if isinstance(written, Mapping):
        repaired.update(written)
    repaired["id"] = repaired.get("id") or spare_id

    with suppress(LookupError, TypeError, ValueError, RecursionError):
        function = repaired["function"]
        if function["name"] == call.name and isinstance(json.loads(function["arguments"]), dict):
            return repaired
    return repaired | {"function": {"name": call.name, "arguments": call.arguments}}
