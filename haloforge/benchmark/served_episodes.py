"""Episodes with a model behind a server. They are messages: the server renders them, and parses the calls."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace

from haloforge.benchmark.asking import Asker
from haloforge.core.records import SampleRequest, Turn
from haloforge.judge.tools.runner import Tools
from haloforge.model.server.replies import CUT_OFF, EMPTY, TOO_LONG, Reply
from haloforge.run.rollout.episodes import ModelTurn, Played, play_episode, read_attempt

_CONTROL_TOKEN_START = re.compile(r"<(?=[|｜]|/?tool_|/?s>|(?:start|end)_of_turn>|\w+\|>)|\[(?=/?(?:INST\]|TOOL_))")
"""Matches where the control tokens of common models begin. The server's own tokenizer is not known."""


async def play_served_episode(asker: Asker, tools: Tools, request: SampleRequest) -> tuple[Reply, Played]:
    """Return the episode, and its last reply with the tokens and seconds of all. That says if the server failed."""
    player = _ServedPlayer(asker, request)
    played = await play_episode(player, tools, request.task, asker.config.episodes.max_calls)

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
        self._turns: list[Turn] = []
        self._tokens_left = asker.choose_chat_limit(request)

    def begin(self, observation: str) -> None:
        task = self._request.task
        self._request = replace(self._request, task=replace(task, text=task.text + observation))

    async def take_turn(self) -> ModelTurn:
        reply = await self._asker.continue_chat(self._request, self._turns, self._tokens_left)
        if reply.error == TOO_LONG and self._turns:  # the task did fit, so the model's calls have filled the context
            reply = replace(reply, error=CUT_OFF)
        self.replies.append(reply)
        self._tokens_left -= reply.tokens_out
        if reply.error not in (None, EMPTY):
            return ModelTurn(Turn("assistant", reply.text), "length" if reply.error == CUT_OFF else "stop")

        # A malformed call goes back as a well-formed one, because servers refuse a conversation with broken JSON.
        attempts = [read_attempt(written) for written in reply.calls]
        message = Turn("assistant", reply.text, tuple(attempt.call for attempt in attempts))
        self._turns.append(message)
        return ModelTurn(message, "stop", attempts)

    def add_results(self, results: Sequence[Turn]) -> bool:
        for result in results:
            # A zero-width space keeps the server from reading a control token, which would forge a turn.
            self._turns.append(replace(result, text=_CONTROL_TOKEN_START.sub("\\g<0>\u200b", result.text)))
        return self._tokens_left > 0
