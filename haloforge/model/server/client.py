"""The one client for servers that speak OpenAI's protocol: benchmarks, teachers and task generation all use it.

It adapts each request to what the server accepts. If the server fails on one task, `Reply.error` says why; if it fails
on everything, RunStopped is raised. Each request asks for one completion, because many servers allow no more.
"""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, Self

from haloforge.core.errors import RunStopped
from haloforge.core.escapes import quote_text
from haloforge.model.server.address import Address, warn_if_remote
from haloforge.model.server.connection import BROKEN, TIMED_OUT, UNREACHABLE, Connection, RequestFailed
from haloforge.model.server.keys import KEY_VARIABLE, PROVIDER_KEYS
from haloforge.model.server.quirks import LIMIT_NAMES, NO_ROOM, Quirks, Request
from haloforge.model.server.replies import (
    CUT_OFF,
    FAILED,
    REFUSED,
    SHORTENED,
    TOO_LONG,
    TOO_SLOW,
    Reply,
    parse_completion,
    parse_generated,
    parse_infill,
    parse_message,
)

log = logging.getLogger("haloforge")

TIMEOUT_S = 1800.0
"""The timeout for one reply. A large model on a slow machine can reason for many minutes."""
CHAT = "/chat/completions"
COMPLETIONS = "/completions"
INFILL = "/infill"
GENERATE = "/api/generate"
MESSAGES = "/messages"
_OWN_ROUTES = {INFILL: parse_infill, GENERATE: parse_generated, MESSAGES: parse_message}
"""The native routes of llama.cpp, Ollama and Anthropic, with the parser for each one's replies."""
PROVIDER_INFILL = {
    "api.deepseek.com": ("/beta/completions", ""),
    "api.mistral.ai": ("/v1/fim/completions", "codestral"),
    "codestral.mistral.ai": ("/v1/fim/completions", "codestral"),
}
"""For each provider: its route that takes a `suffix`, and the name prefix of the models that support it."""
MAX_LISTED_MODELS = 8
"""An error about an unknown model lists at most this many of the server's models."""
_VARIABLES = "chat_template_kwargs"
_TEXT_FIELDS = ("prompt", "suffix", "input_prefix", "input_suffix")
_WORD = re.compile(r"[^\w\s]?[^\W\d]+|\d{1,3}|[^\w\s]+")
"""Approximates a tokenizer's pre-tokenisation. A text has at least about as many tokens as it has matches."""
_MIN_CONTEXT_TOKENS = 250
"""No server's context is taken to be smaller, so a lower token count is no sign of a truncated prompt."""


class Client:
    """Sends concurrent requests to one model on one server. Use it inside `async with`.

    The keyword arguments of its requests are those of the protocol: max_tokens, temperature, top_p, seed, stop.

    Args:
        fields: the user's extra fields, which are sent unchanged with every request. A value of None removes a field.
    """

    chat_route = CHAT

    def __init__(
        self, address: Address, model: str, key: str | None, quirks: Quirks | None = None, fields: Request | None = None
    ) -> None:
        self.address = address
        self.model = model
        self.quirks = quirks or Quirks()
        self._key = key
        self.fields = fields or {}
        self._is_ollama = False
        self._context_tokens: int | None = None
        self._has_asked_for_context = False
        self._bases = address.list_bases()
        """The candidate base URLs. The first reply narrows them to one."""

    async def __aenter__(self) -> Self:
        warn_if_remote(self.address, self.model)
        self._connection = Connection(self.address, self._key, TIMEOUT_S, is_anthropic=self.chat_route == MESSAGES)
        self._context_lock = asyncio.Lock()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._connection.close()

    async def load_model(self, chat: bool) -> None:
        """Send a trivial request, because many servers load a model on its first request. Raises RunStopped."""
        await self._answers_trivial_request(CHAT if chat else COMPLETIONS, {"messages" if chat else "prompt": ""})
        await self._ask_for_context()

    async def _ask_for_context(self) -> None:
        """Ask once whether the server is Ollama, and what context it has given the loaded model. Raises RunStopped."""
        async with self._context_lock:
            if not self._has_asked_for_context and self.address.host not in PROVIDER_KEYS:
                listing = await self._probe(f"{self.address.root}/api/ps")
                self._note_context(listing.get("models"))
                self._has_asked_for_context = True

    def _note_context(self, loaded: Any) -> None:
        if not isinstance(loaded, list):
            return
        names = (self.model.lower(), f"{self.model.lower()}:latest")
        for model in loaded:
            if isinstance(model, dict) and str(model.get("name")).lower() in names:
                self._is_ollama = True
                self._context_tokens = model.get("context_length")

    async def chat(self, messages: Sequence[Mapping[str, Any]], **sampling: Any) -> Reply:
        """Return the assistant's next message. Raises RunStopped."""
        if self._is_ollama and _VARIABLES in sampling.keys() - self.quirks.dropped:  # it would silently ignore them
            log.warning("Ollama takes no %s; for thinking it takes --request reasoning_effort=…", _VARIABLES)
            self.quirks = replace(self.quirks, dropped=self.quirks.dropped | {_VARIABLES})
        return await self._ask(self.chat_route, {"messages": [*messages], **sampling})

    async def complete(self, prompt: str, **sampling: Any) -> Reply:
        """Continue a raw text. Raises RunStopped.

        On Ollama this uses its native route, because its `/completions` would apply the chat template.
        """
        return await self._ask(GENERATE if self._is_ollama else COMPLETIONS, {"prompt": prompt, **sampling})

    async def fill(self, route: str, before: str, after: str, **sampling: Any) -> Reply:
        """Generate the code between two texts, through the route from `find_infill_route`. Raises RunStopped."""
        if route == INFILL:
            return await self._ask(route, {"input_prefix": before, "input_suffix": after, **sampling})
        return await self._ask(route, {"prompt": before, "suffix": after, **sampling})

    async def list_models(self) -> list[dict[str, Any]]:
        """Return the server's descriptions of its models, or an empty list if it gives none. Raises RunStopped."""
        for base in self._bases:
            listing = await self._probe(f"{base}/models")
            models = listing.get("data")
            if isinstance(models, list):
                return [model for model in models if isinstance(model, dict) and "id" in model]
        return []

    async def find_infill_route(self) -> str | None:
        """Return the fill-in-the-middle route for this model, or None if there is none. Raises RunStopped.

        A server that accepts a `suffix` at `/completions` may not use it: llama.cpp and LM Studio ignore it.
        """
        if self.address.host in PROVIDER_INFILL:
            route, model_prefix = PROVIDER_INFILL[self.address.host]
            return route if self.model.startswith(model_prefix) else None

        trial = {"model": self.model, "input_prefix": "x = ", "input_suffix": "\n", "max_tokens": 1}
        trial_reply = await self._probe(self.address.root + INFILL, trial)
        if isinstance(trial_reply.get("content"), str):
            return INFILL

        ollama_info = await self._probe(f"{self.address.root}/api/show", {"model": self.model})
        return COMPLETIONS if "insert" in (ollama_info.get("capabilities") or ()) else None

    async def _probe(self, url: str, body: Request | None = None) -> dict[str, Any]:
        """Return the reply of a route that the server may lack, or an empty dict if it does."""
        try:
            reply, _ = await self._connection.send(url, body, dict, is_probe=True)
            return reply
        except RequestFailed as e:
            if e.status in (UNREACHABLE, TIMED_OUT, 429, 502, 503, 504):
                raise await self._explain(e) from None
            return {}

    async def _ask(self, route: str, request: Request) -> Reply:
        """Send a request. A failure caused by the task becomes a `Reply`; any other raises RunStopped."""
        try:
            reply = await self._send_adapting(route, request)
            if shortening := await self._describe_shortening(request, reply):
                return replace(reply, error=SHORTENED, details=f"{shortening}; give it more context")
            return reply
        except RequestFailed as e:
            failure = e

        says_too_long = failure.status in (400, 422, 500) and NO_ROOM.search(str(failure))
        if failure.status == 413 or says_too_long:
            return Reply("", tokens_in=0, tokens_out=0, error=TOO_LONG, details=str(failure))

        # The task is to blame only if the server still answers a trivial request.
        is_refusal = failure.status in (400, 403, 422)
        may_be_the_task = is_refusal or failure.status in (BROKEN, TIMED_OUT) or failure.status >= 500
        if may_be_the_task and await self._answers_trivial_request(route, request):
            if is_refusal:
                error = REFUSED
            elif failure.status == TIMED_OUT:
                error = TOO_SLOW
            else:
                error = FAILED
            return Reply("", tokens_in=0, tokens_out=0, error=error, details=str(failure), seconds=failure.seconds)
        raise await self._explain(failure)

    async def _describe_shortening(self, request: Request, reply: Reply) -> str:
        """Say what shows that the model did not see its whole prompt to the end of the reply; "" if nothing does."""
        texts = [request.get(name) for name in _TEXT_FIELDS]
        texts += [message["content"] for message in request.get("messages", ())]
        words = sum(len(_WORD.findall(text)) for text in texts if isinstance(text, str))
        tokens = reply.tokens_in + reply.tokens_out
        if tokens >= _MIN_CONTEXT_TOKENS:
            with suppress(RunStopped):  # the reply is paid for, and the next request reports a server that has gone
                await self._ask_for_context()

        context = self._context_tokens
        has_read_too_few = _MIN_CONTEXT_TOKENS <= reply.tokens_in < 0.8 * words
        if has_read_too_few or (context and reply.tokens_in + 1 >= context):
            return f"it read {reply.tokens_in} tokens"
        if context and tokens > context:  # Ollama goes on in a full context, by dropping the oldest tokens
            return f"prompt and reply outgrew its {context} tokens"
        return ""

    async def _answers_trivial_request(self, route: str, request: Request) -> bool:
        """Whether the same request with a trivial text gets a reply, which shows that a failure was due to the task."""
        texts: Request = dict.fromkeys(_TEXT_FIELDS, "x")
        texts["messages"] = [{"role": "user", "content": "Hi"}]
        trivial = {name: texts.get(name, value) for name, value in request.items()} | {"max_tokens": 16}
        try:
            await self._send_adapting(route, trivial, is_probe=True)
        except RequestFailed:
            return False
        return True

    async def _send_adapting(self, route: str, request: Request, is_probe: bool = False) -> Reply:
        """Send the request, and retry with changes while the server's errors suggest any. Remember what worked."""
        quirks = self.quirks
        overflowed_context = False
        while True:
            body = self._make_body(route, quirks.apply(request))
            try:
                reply = await self._send(route, body, is_probe)
                break
            except RequestFailed as e:
                if e.models_fault:
                    tokens_spent = request["max_tokens"] if e.models_fault == CUT_OFF and e.status == 400 else 0
                    reply = Reply(
                        "",
                        tokens_in=0,
                        tokens_out=tokens_spent,
                        error=e.models_fault,
                        details=str(e),
                        has_thought=bool(tokens_spent),
                        seconds=e.seconds,
                    )
                    break

                adapted = quirks.adapt(body, str(e)) if e.status in (400, 402, 413, 422, 500) else None
                if adapted is None or self._make_body(route, adapted.apply(request)) == body:
                    raise
                quirks = adapted
                overflowed_context = overflowed_context or bool(NO_ROOM.search(str(e)))

        for name in sorted(quirks.dropped - self.quirks.dropped - {"system"}):
            log.warning("%s takes no %s, so the server's default counts", self.model, name)
        # A limit that was lowered for a context overflow is not remembered, because a shorter task has more room.
        max_tokens = self.quirks.max_tokens if overflowed_context else quirks.max_tokens
        self.quirks = Quirks(quirks.limit_name, max_tokens, quirks.dropped | self.quirks.dropped)
        return reply

    def _make_body(self, route: str, request: Request) -> Request:
        """Build the JSON body for a route, with the user's fields overriding the request's."""
        replaced = LIMIT_NAMES if self.fields.keys() & LIMIT_NAMES else ()
        merged = {"model": self.model, **request, **dict.fromkeys(replaced), **self.fields}
        body = {name: value for name, value in merged.items() if value is not None}

        # Anthropic takes the system prompt as a field, and Ollama takes the sampling parameters under "options".
        if route == MESSAGES and body["messages"][0]["role"] == "system":
            body |= {"system": body["messages"][0]["content"], "messages": body["messages"][1:]}
        if route == GENERATE:
            options: Request = {
                name: body.pop(name) for name in ("temperature", "top_p", "seed", "stop") if name in body
            }
            options |= {"num_predict": body.pop("max_tokens", -1), **body.get("options", {})}
            body |= {"raw": True, "stream": False, "options": options}
        return body

    async def _send(self, route: str, body: Request, is_probe: bool) -> Reply:
        """Send the request to each candidate base URL in turn, until one has the route."""
        is_standard = route in (CHAT, COMPLETIONS, MESSAGES)
        if is_standard:
            bases = self._bases
        elif route in _OWN_ROUTES:
            bases = [self.address.root]
        else:
            bases = [self.address.origin]

        not_found = []
        for base in bases:
            try:
                reply, seconds = await self._connection.send(base + route, body, partial(_parse_reply, route), is_probe)
            except RequestFailed as e:
                if e.status not in (404, 405):
                    raise
                not_found.append(e)
                continue
            if is_standard:
                self._bases = [base]
            return replace(reply, seconds=seconds)

        # A 404 that mentions the model means that the route exists, but the model does not.
        model_errors = [error for error in not_found if "model" in str(error).lower()]
        if model_errors:
            raise model_errors[0]
        raise RequestFailed(404, f"there is no {' and no '.join(base + route for base in bases)}")

    async def _explain(self, failure: RequestFailed) -> RunStopped:
        advice = ""
        if failure.status == UNREACHABLE:
            advice = "; start the server, or correct --url"
        elif failure.status in (401, 403):
            advice = f"; {'correct the key, or ' if self._key else ''}set {KEY_VARIABLE} to this server's key"
        elif failure.status in (400, 404) and "model" in str(failure).lower():
            names = [str(model["id"]) for model in await self.list_models()]
            ellipsis = ", …" if len(names) > MAX_LISTED_MODELS else ""
            advice = f"; its models are {', '.join(names[:MAX_LISTED_MODELS])}{ellipsis}" if names else ""
        elif failure.status == 404 or 300 <= failure.status < 400:
            advice = "; correct --url"
        elif failure.wait_s:
            advice = f"; it asks to wait {failure.wait_s:.0f} s"
        return explain_stop(self.address, f"{failure}{advice}")


def _parse_reply(route: str, body: Mapping[str, Any]) -> Reply:
    """Raise RequestFailed for a reply that is malformed, or that the server broke off."""
    try:
        reply = _OWN_ROUTES.get(route, parse_completion)(body)
    except (LookupError, TypeError, AttributeError, ValueError):
        raise RequestFailed(BROKEN, f"the reply of {route} is not what its protocol has") from None
    if reply.error == FAILED:
        reason = f" (finish reason {quote_text(str(reply.finish_reason))})" if reply.finish_reason else ""
        raise RequestFailed(BROKEN, f"it broke off the reply{reason}")
    return reply


def explain_stop(address: Address, reason: str) -> RunStopped:
    """Return the error for a server that fails on every request."""
    return RunStopped(
        f"{address} does not answer as it should: {reason}; what is done is kept, and the same command continues"
    )
