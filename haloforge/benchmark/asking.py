"""Puts a benchmark's question to a served model, and reads the reply as an answer, or as none.

A chat model gets no prefill, which the protocol does not have, and not the form's stop strings, which would end its
thoughts. What the model causes is a wrong answer, and what the server causes is no answer.
"""

from __future__ import annotations

import base64
import mimetypes
from dataclasses import dataclass, replace
from typing import Any

from haloforge.config import RaftConfig
from haloforge.core.gaps import Gap
from haloforge.core.records import SampleRequest, Task
from haloforge.judge.answers.extract import remove_thoughts
from haloforge.judge.tasks.image_files import read_image
from haloforge.judge.tasks.messages import format_messages
from haloforge.model.infill_cutting import cut_middle
from haloforge.model.rendering import PLAIN_STOP, build_conversation, format_plain_prompt
from haloforge.model.server.client import Client
from haloforge.model.server.quirks import FEWEST_TOKENS
from haloforge.model.server.replies import CUT_OFF, EMPTY, TOO_LONG, Reply

CHAT_TOKENS = 16_384
"""The limit of a chat, unless the user sets one. It leaves room to think, so no thinking needs to be detected."""
MOST_STOPS = 4
"""What every provider takes. Servers of one's own take any number."""
SEEDS = 2**31
"""Every server takes a seed below this."""


@dataclass(frozen=True)
class Asker:
    """Asks in one form. Its replies have the text to verify."""

    client: Client
    config: RaftConfig
    is_chat: bool
    """False for a base model, which continues a text."""
    infill_route: str | None
    """Where gaps and bodies go; None: they are asked like other tasks."""
    is_generous: bool = False
    """Whether a chat gets CHAT_TOKENS, and a reply that does not end within them is not read."""

    async def ask(self, request: SampleRequest) -> Reply:
        """Raises RunStopped where the server answers nothing."""
        if self.infill_route and (gap := find_fillable_gap(request.prompt)):
            return await self._fill(request, self.infill_route, gap)
        return await (self._chat(request) if self.is_chat else self._complete(request))

    async def _chat(self, request: SampleRequest) -> Reply:
        generation = self.config.generation
        prompt = request.prompt
        messages: list[Any] = format_messages(build_conversation(prompt.text, generation.system_prompt, prompt.before))
        if prompt.images:
            messages[-1]["content"] = [*_encode_images(prompt), {"type": "text", "text": prompt.text}]
        sampling = self._describe_sampling(request, tuple(generation.stop))
        if variables := self.config.model.chat_template_kwargs:
            sampling["chat_template_kwargs"] = variables
        limit = CHAT_TOKENS if self.is_generous else request.max_new_tokens
        reply = await self.client.chat(messages, max_tokens=limit, **sampling)
        if reply.lacks == CUT_OFF and self.is_generous:  # it may be a thought without tags, whose drafts are no answer
            reply = replace(reply, text="", thought=reply.thought + reply.text)
        if reply.lacks is None and not remove_thoughts(reply.text).strip():
            return replace(reply, lacks=EMPTY)
        return _blame_early_end(reply, limit)

    async def _complete(self, request: SampleRequest) -> Reply:
        generation = self.config.generation
        prompt = request.prompt
        form = request.form
        stops = (*generation.stop, *form.stop)
        text = prompt.text
        if not form.continues:
            stops += (PLAIN_STOP,)
            text = format_plain_prompt(build_conversation(text, generation.system_prompt, prompt.before))

        sampling = self._describe_sampling(request, stops)
        reply = await self.client.complete(text + form.prefill, max_tokens=request.max_new_tokens, **sampling)
        if reply.lacks not in (None, EMPTY, CUT_OFF):
            return reply

        end = min((reply.text.index(stop) for stop in stops if stop in reply.text), default=None)
        visible = reply.text[:end]
        is_whole = end is not None or reply.lacks != CUT_OFF
        if form.keeps_stop and is_whole:  # the server leaves it out
            visible += form.stop[0]
        reply = replace(reply, text=form.prefill + visible, lacks=None if is_whole else CUT_OFF)
        return _blame_early_end(reply, request.max_new_tokens)

    async def _fill(self, request: SampleRequest, route: str, gap: Gap) -> Reply:
        form = replace(request.prompt, asked_as="infill").form
        limit = form.limit_tokens(request.max_new_tokens)
        sampling = self._describe_sampling(request, form.stop)
        reply = await self.client.fill(route, gap.before, gap.after, max_tokens=limit, **sampling)
        if reply.lacks not in (None, EMPTY, CUT_OFF):
            return reply
        middle = cut_middle(reply.text, gap)
        lacks = CUT_OFF if reply.lacks == CUT_OFF and not middle.is_whole else None
        return _blame_early_end(replace(reply, text=middle.format_answer(gap), lacks=lacks), limit)

    def _describe_sampling(self, request: SampleRequest, stops: tuple[str, ...] = ()) -> dict[str, Any]:
        sampling: dict[str, Any] = {"temperature": request.temperature, "seed": request.seed % SEEDS}
        if request.temperature:
            sampling["top_p"] = request.top_p
        if stops:
            sampling["stop"] = stops[:MOST_STOPS] if self.client.address.is_encrypted else stops
        return sampling


def find_fillable_gap(task: Task) -> Gap | None:
    """Return the task's gap or missing body, if it can be asked by fill-in-the-middle."""
    form = replace(task, asked_as="infill").form
    return form.gap if form.infills else None


def _encode_images(prompt: Task) -> list[dict[str, Any]]:
    parts = []
    for image in prompt.images:
        kind = mimetypes.guess_type(image.path)[0] or "image/png"
        data = base64.b64encode(read_image(image)).decode()
        parts.append({"type": "image_url", "image_url": {"url": f"data:{kind};base64,{data}"}})
    return parts


def _blame_early_end(reply: Reply, limit: int) -> Reply:
    """Blame the server for a reply that was cut off because its context had hardly any room behind the prompt."""
    if reply.lacks == CUT_OFF and 0 < reply.tokens_out < min(FEWEST_TOKENS, limit // 2):
        return replace(reply, lacks=TOO_LONG, details="it left no room for a reply")
    return reply
