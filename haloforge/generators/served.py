"""The generator for a model behind an OpenAI-compatible server."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from dataclasses import replace

from haloforge.core.records import Sample, SampleRequest
from haloforge.generators.asking import Asker
from haloforge.generators.base import NoAnswer, make_sample
from haloforge.generators.episodes import is_episode
from haloforge.generators.served_episodes import play_served_episode
from haloforge.judge.api.tools import Tools
from haloforge.model.server.replies import CUT_OFF, Reply
from haloforge.progress.busy_clock import BusyClock


class ServedGenerator:
    """Its samples have no token ids. With `tools`, they are episodes."""

    def __init__(self, asker: Asker, tools: Tools | None = None) -> None:
        self._asker = asker
        self._tools = tools
        self._loading: asyncio.Task[None] | None = None
        self.on_reply: Callable[[SampleRequest, Reply], None] = lambda request, reply: None
        """Gets each reply, with its tokens and seconds, also if it is no answer."""
        self.loading_s = 0.0
        self.generating = BusyClock()

    async def sample(self, request: SampleRequest) -> Sample:
        """Raises NoAnswer if the server fails on this request, and RunStopped if it fails on all."""
        self._loading = self._loading or asyncio.create_task(self._load_model())
        await self._loading

        played = None
        with self.generating:
            if is_episode(request.task, self._tools):
                reply, played = await play_served_episode(self._asker, self._tools, request)
            else:
                reply = await self._asker.ask(request)

        self.on_reply(request, reply)
        if not reply.is_answer:
            raise NoAnswer(reply.problem)

        sample = make_sample(request, reply.text, "length" if reply.error == CUT_OFF else "stop")
        if played is None:
            return sample
        return replace(sample, text=played.answer, finish_reason=played.finish_reason, episode=played.episode)

    async def _load_model(self) -> None:
        """Many servers load a model on its first request, whose seconds would then count as an answer's."""
        start_time = time.monotonic()
        await self._asker.client.load_model(self._asker.is_chat)
        self.loading_s = time.monotonic() - start_time
