"""Sends a benchmark request to a served model, and turns the reply into an answer.

Chat requests have no prefill, because the protocol lacks it. They also omit the prompt format's stop strings, which
could end the model's reasoning early.
A failure that the model causes counts as a wrong answer. A failure that the server causes counts as no answer.
"""

from __future__ import annotations

import base64
import json
import mimetypes
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from haloforge.config import RaftConfig
from haloforge.core.gaps import Gap
from haloforge.core.records import SampleRequest, Task
from haloforge.judge.api.answers import remove_thoughts
from haloforge.judge.api.tasks import format_calls, format_server_messages, get_form, get_kind, read_image
from haloforge.model.infill_cutting import cut_middle
from haloforge.model.plain_format import PLAIN_STOP
from haloforge.model.rendering import build_conversation, format_plain_prompt
from haloforge.model.server.client import Client
from haloforge.model.server.quirks import MIN_TOKEN_LIMIT
from haloforge.model.server.replies import CUT_OFF, EMPTY, TOO_LONG, Reply

CHAT_TOKENS = 16_384
"""The default token limit of a chat reply. It leaves room for reasoning, so reasoning models need not be detected."""
MAX_STOP_STRINGS = 4
"""The number of stop strings that every hosted provider accepts. Self-hosted servers accept any number."""
SEED_LIMIT = 2**31
"""Every server accepts seeds below this."""


@dataclass(frozen=True)
class Asker:
    """Sends requests as chat, completion or fill-in-the-middle. The text of each reply is ready to be verified."""

    client: Client
    config: RaftConfig
    is_chat: bool
    """False for a base model, which continues a text."""
    infill_route: str | None
    """The endpoint for fill-in-the-middle tasks. None: they are sent like other tasks."""
    uses_chat_limit: bool = False
    """Whether chat replies are limited by CHAT_TOKENS. A reply truncated at that limit is then not verified."""

    async def ask(self, request: SampleRequest) -> Reply:
        """Send the request in the form that suits it. Raises RunStopped if the server does not respond."""
        if self.infill_route and (gap := find_fillable_gap(request.task)):
            return await self._fill(request, self.infill_route, gap)
        return await (self._chat(request) if self.is_chat else self._complete(request))

    async def _chat(self, request: SampleRequest) -> Reply:
        """Tool calls become part of the answer's text, as they are in a local model's."""
        reply = await self.continue_chat(request, (), self.choose_chat_limit(request))
        text = reply.text + format_calls({"tool_calls": reply.calls})

        # A trainer's reward function sees the thought, which many servers take out of the text.
        if get_kind(request.task).is_scored and reply.thought:
            is_unfinished = reply.error == CUT_OFF and not text
            text = f"<think>{reply.thought}" if is_unfinished else f"<think>{reply.thought}</think>{text}"
        return replace(reply, text=text)

    def choose_chat_limit(self, request: SampleRequest) -> int:
        return CHAT_TOKENS if self.uses_chat_limit else request.max_new_tokens

    async def continue_chat(self, request: SampleRequest, later: Sequence[Mapping[str, Any]], limit: int) -> Reply:
        """Return the model's message after the request's prompt and the `later` messages, in at most `limit` tokens."""
        generation = self.config.generation
        task = request.task
        prompt = build_conversation(task.text, generation.system_prompt, task.before, task.tool_use)
        messages = format_server_messages(prompt)
        if task.images:
            question = messages[len(prompt) - len(task.tool_use.turns) - 1]
            question["content"] = [*_encode_images(task), {"type": "text", "text": task.text}]

        sampling = self._describe_sampling(request, tuple(generation.stop))
        if variables := self.config.model.chat_template_kwargs:
            sampling["chat_template_kwargs"] = variables
        if task.tool_use.schemas:
            sampling["tools"] = [_format_tool(schema) for schema in task.tool_use.schemas]
        reply = await self.client.chat([*messages, *later], max_tokens=limit, **sampling)

        # A truncated reply may be untagged reasoning, whose code drafts must not count as the answer.
        if reply.error == CUT_OFF and self.uses_chat_limit:
            reply = replace(reply, text="", thought=reply.thought + reply.text)
        if reply.error is None and not reply.calls and not remove_thoughts(reply.text).strip():
            return replace(reply, error=EMPTY)
        return _blame_early_end(reply, limit)

    async def _complete(self, request: SampleRequest) -> Reply:
        generation = self.config.generation
        task = request.task
        form = request.form
        stops = (*generation.stop, *form.stop)
        text = task.text
        if not form.continues:
            stops += (PLAIN_STOP,)
            text = format_plain_prompt(build_conversation(text, generation.system_prompt, task.before))

        sampling = self._describe_sampling(request, stops)
        reply = await self.client.complete(text + form.prefill, max_tokens=request.max_new_tokens, **sampling)
        if reply.error not in (None, EMPTY, CUT_OFF):
            return reply

        stop_index = min((reply.text.index(stop) for stop in stops if stop in reply.text), default=None)
        visible = reply.text[:stop_index]
        is_complete = stop_index is not None or reply.error != CUT_OFF
        if form.keeps_stop and is_complete:  # servers strip the stop string, but here it closes the function
            visible += form.stop[0]
        reply = replace(reply, text=form.prefill + visible, error=None if is_complete else CUT_OFF)
        return _blame_early_end(reply, request.max_new_tokens)

    async def _fill(self, request: SampleRequest, route: str, gap: Gap) -> Reply:
        form = get_form(replace(request.task, asked_as="infill"))
        limit = form.limit_tokens(request.max_new_tokens)
        sampling = self._describe_sampling(request, form.stop)
        reply = await self.client.fill(route, gap.before, gap.after, max_tokens=limit, **sampling)
        if reply.error not in (None, EMPTY, CUT_OFF):
            return reply

        middle = cut_middle(reply.text, gap)
        error = CUT_OFF if reply.error == CUT_OFF and not middle.is_whole else None
        return _blame_early_end(replace(reply, text=middle.format_answer(gap), error=error), limit)

    def _describe_sampling(self, request: SampleRequest, stops: tuple[str, ...] = ()) -> dict[str, Any]:
        sampling: dict[str, Any] = {"temperature": request.temperature, "seed": request.seed % SEED_LIMIT}
        if request.temperature:
            sampling["top_p"] = request.top_p
        if stops:
            sampling["stop"] = stops[:MAX_STOP_STRINGS] if self.client.address.is_encrypted else stops
        return sampling


def find_fillable_gap(task: Task) -> Gap | None:
    """Return the task's missing span or function body, if fill-in-the-middle can be used for it."""
    form = get_form(replace(task, asked_as="infill"))
    return form.gap if form.infills else None


def _format_tool(schema: str) -> dict[str, Any]:
    """Leave out the type of the result, which is transformers' addition to the protocol. Mistral refuses it."""
    tool: dict[str, Any] = json.loads(schema)
    tool["function"].pop("return", None)
    return tool


def _encode_images(task: Task) -> list[dict[str, Any]]:
    parts = []
    for image in task.images:
        mime_type = mimetypes.guess_type(image.path)[0] or "image/png"
        encoded = base64.b64encode(read_image(image)).decode()
        parts.append({"type": "image_url", "image_url": {"url": f"data:{mime_type};base64,{encoded}"}})
    return parts


def _blame_early_end(reply: Reply, limit: int) -> Reply:
    """Count a very early truncation as the server's fault: its context had almost no room left after the prompt."""
    if reply.error == CUT_OFF and 0 < reply.tokens_out < min(MIN_TOKEN_LIMIT, limit // 2):
        return replace(reply, error=TOO_LONG, details="it left no room for a reply")
    return reply
