"""The one client for servers that speak OpenAI's protocol: benchmarks, teachers and task generation all use it.

It fits a request to what the server takes. A task that the server will not answer gives a `Reply` that says what it
lacks; a server that answers nothing raises RunStopped. One request asks for one answer, as many servers demand.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Self

from haloforge.core.errors import RunStopped
from haloforge.model.server.address import KEY_VARIABLE, PROVIDER_KEYS, Address, warn_if_remote
from haloforge.model.server.connection import BROKEN, TIMED_OUT, UNREACHABLE, Connection, RequestFailed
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
"""For one reply: a large model on a slow machine thinks for many minutes."""
CHAT = "/chat/completions"
COMPLETIONS = "/completions"
INFILL = "/infill"
GENERATE = "/api/generate"
MESSAGES = "/messages"
_OWN_ROUTES = {INFILL: parse_infill, GENERATE: parse_generated, MESSAGES: parse_message}
"""The routes of llama.cpp, Ollama and Anthropic, with the readers of their replies."""
PROVIDER_INFILL = {
    "api.deepseek.com": ("/beta/completions", ""),
    "api.mistral.ai": ("/v1/fim/completions", "codestral"),
    "codestral.mistral.ai": ("/v1/fim/completions", "codestral"),
}
"""A provider's route that takes a `suffix`, and how the names of the models begin that have it."""
NAMED_MODELS = 8
_VARIABLES = "chat_template_kwargs"
_TEXT_FIELDS = ("prompt", "suffix", "input_prefix", "input_suffix")
_WORD = re.compile(r"[^\w\s]?[^\W\d]+|\d{1,3}|[^\w\s]+")
"""Tokenizers split a text into about these pieces first, so it has hardly fewer tokens than pieces."""
_MIN_CONTEXT_TOKENS = 250


class Client:
    """Asks one model of one server, any number of things at once, inside of `async with`.

    The keyword arguments of its requests are those of the protocol: max_tokens, temperature, top_p, seed, stop.

    Args:
        fields: the user's own fields of each request, which are sent as they are. None leaves a field out.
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
        self._bases = address.list_bases()
        """Narrowed to one by the first reply."""

    async def __aenter__(self) -> Self:
        warn_if_remote(self.address, self.model)
        self._connection = Connection(self.address, self._key, TIMEOUT_S, self.chat_route == MESSAGES)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._connection.close()

    async def load_model(self, chat: bool) -> None:
        """Ask something trivial, because many servers load a model on its first request. Raises RunStopped."""
        await self._answers_anything(CHAT if chat else COMPLETIONS, {"messages" if chat else "prompt": ""})
        if self.address.host in PROVIDER_KEYS:
            return

        # Ollama lists its loaded models here, with the context that it has given each.
        loaded = (await self._probe(f"{self.address.root}/api/ps")).get("models")
        if not isinstance(loaded, list):
            return
        names = (self.model.lower(), f"{self.model.lower()}:latest")
        for model in loaded:
            if isinstance(model, dict) and str(model.get("name")).lower() in names:
                self._is_ollama = True
                self._context_tokens = model.get("context_length")

    async def chat(self, messages: Sequence[Mapping[str, Any]], **sampling: Any) -> Reply:
        """The assistant's next message. Raises RunStopped."""
        if self._is_ollama and _VARIABLES in sampling.keys() - self.quirks.dropped:  # it would ignore them in silence
            log.warning("Ollama takes no %s; for thinking it takes --request reasoning_effort=…", _VARIABLES)
            self.quirks = replace(self.quirks, dropped=self.quirks.dropped | {_VARIABLES})
        return await self._ask(self.chat_route, {"messages": [*messages], **sampling})

    async def complete(self, prompt: str, **sampling: Any) -> Reply:
        """Continue a text. Ollama's `/completions` would put it into the chat template. Raises RunStopped."""
        return await self._ask(GENERATE if self._is_ollama else COMPLETIONS, {"prompt": prompt, **sampling})

    async def fill(self, route: str, before: str, after: str, **sampling: Any) -> Reply:
        """The code between two texts, by the route that `find_infill_route` gave. Raises RunStopped."""
        if route == INFILL:
            return await self._ask(route, {"input_prefix": before, "input_suffix": after, **sampling})
        return await self._ask(route, {"prompt": before, "suffix": after, **sampling})

    async def list_models(self) -> list[dict[str, Any]]:
        """What the server says of its models; nothing where it does not tell. Raises RunStopped."""
        for base in self._bases:
            listing = await self._probe(f"{base}/models")
            models = listing.get("data")
            if isinstance(models, list):
                return [model for model in models if isinstance(model, dict) and "id" in model]
        return []

    async def find_infill_route(self) -> str | None:
        """The route that fills in the middle with this model, if there is one. Raises RunStopped.

        That `/completions` takes a `suffix` proves nothing: llama.cpp and LM Studio ignore it.
        """
        if known := PROVIDER_INFILL.get(self.address.host):
            return known[0] if self.model.startswith(known[1]) else None
        trial = {"model": self.model, "input_prefix": "x = ", "input_suffix": "\n", "max_tokens": 1}
        if isinstance((await self._probe(self.address.root + INFILL, trial)).get("content"), str):
            return INFILL
        shown = await self._probe(f"{self.address.root}/api/show", {"model": self.model})  # Ollama's
        return COMPLETIONS if "insert" in (shown.get("capabilities") or ()) else None

    async def _probe(self, url: str, body: Request | None = None) -> dict[str, Any]:
        """The reply of a route that the server may lack; then it is empty."""
        try:
            return (await self._connection.send(url, body, dict, is_probe=True))[0]
        except RequestFailed as e:
            if e.status in (UNREACHABLE, TIMED_OUT, 429, 502, 503, 504):
                raise await self._explain(e) from None
            return {}

    async def _ask(self, route: str, request: Request) -> Reply:
        try:
            reply = await self._send_fitted(route, request)
            if self._was_shortened(request, reply.tokens_in):
                return replace(
                    reply, lacks=SHORTENED, details=f"it read {reply.tokens_in} tokens; give it more context"
                )
            return reply
        except RequestFailed as e:
            failure = e

        says_no_room = failure.status in (400, 422, 500) and NO_ROOM.search(str(failure))
        if failure.status == 413 or says_no_room:
            return Reply("", tokens_in=0, tokens_out=0, lacks=TOO_LONG, details=str(failure))

        is_refusal = failure.status in (400, 403, 422)
        may_be_the_task = is_refusal or failure.status in (BROKEN, TIMED_OUT) or failure.status >= 500
        if may_be_the_task and await self._answers_anything(route, request):
            if is_refusal:
                lacks = REFUSED
            elif failure.status == TIMED_OUT:
                lacks = TOO_SLOW
            else:
                lacks = FAILED
            return Reply("", tokens_in=0, tokens_out=0, lacks=lacks, details=str(failure), seconds=failure.seconds)
        raise await self._explain(failure)

    def _was_shortened(self, request: Request, read: int) -> bool:
        """Whether the server has read a full context, or clearly fewer tokens than the request has."""
        texts = [request.get(name) for name in _TEXT_FIELDS]
        texts += [message["content"] for message in request.get("messages", ())]
        words = sum(len(_WORD.findall(text)) for text in texts if isinstance(text, str))

        if _MIN_CONTEXT_TOKENS <= read < 0.8 * words:
            return True
        return bool(self._context_tokens and read + 1 >= self._context_tokens)

    async def _answers_anything(self, route: str, request: Request) -> bool:
        """Whether the same request with a trivial text gets a reply, so that a failure was due to its task."""
        texts: Request = dict.fromkeys(_TEXT_FIELDS, "x")
        texts["messages"] = [{"role": "user", "content": "Hi"}]
        trivial = {name: texts.get(name, value) for name, value in request.items()} | {"max_tokens": 16}
        try:
            await self._send_fitted(route, trivial, is_probe=True)
        except RequestFailed:
            return False
        return True

    async def _send_fitted(self, route: str, request: Request, is_probe: bool = False) -> Reply:
        """Send the request, changed as the server's refusals suggest. What helps all requests is kept for them."""
        quirks = self.quirks
        lacked_room = False
        while True:
            body = self._make_body(route, quirks.apply(request))
            try:
                reply = await self._send(route, body, is_probe)
                break
            except RequestFailed as e:
                if e.models_fault:
                    spent = request["max_tokens"] if e.models_fault == CUT_OFF and e.status == 400 else 0
                    reply = Reply(
                        "",
                        tokens_in=0,
                        tokens_out=spent,
                        lacks=e.models_fault,
                        details=str(e),
                        has_thought=bool(spent),
                        seconds=e.seconds,
                    )
                    break

                adapted = quirks.adapt(body, str(e)) if e.status in (400, 402, 413, 422, 500) else None
                if adapted is None or self._make_body(route, adapted.apply(request)) == body:
                    raise
                quirks = adapted
                lacked_room = lacked_room or bool(NO_ROOM.search(str(e)))

        for name in sorted(quirks.dropped - self.quirks.dropped - {"system"}):
            log.warning("%s takes no %s, so the server's default counts", self.model, name)
        most_tokens = self.quirks.most_tokens if lacked_room else quirks.most_tokens  # a shorter task has more room
        self.quirks = Quirks(quirks.limit_name, most_tokens, quirks.dropped | self.quirks.dropped)
        return reply

    def _make_body(self, route: str, request: Request) -> Request:
        replaced = LIMIT_NAMES if self.fields.keys() & LIMIT_NAMES else ()
        merged = {"model": self.model, **request, **dict.fromkeys(replaced), **self.fields}
        body = {name: value for name, value in merged.items() if value is not None}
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
        """Send to the first of the route's possible places that exists."""
        is_standard = route in (CHAT, COMPLETIONS, MESSAGES)
        if is_standard:
            bases = self._bases
        elif route in _OWN_ROUTES:
            bases = [self.address.root]
        else:
            bases = [self.address.origin]

        missing = []
        for base in bases:
            try:
                reply, seconds = await self._connection.send(base + route, body, partial(_parse_reply, route), is_probe)
            except RequestFailed as e:
                if e.status not in (404, 405):
                    raise
                missing.append(e)
                continue
            if is_standard:
                self._bases = [base]
            return replace(reply, seconds=seconds)

        if of_model := [e for e in missing if "model" in str(e).lower()]:
            raise of_model[0]
        raise RequestFailed(404, f"there is no {' and no '.join(base + route for base in bases)}")

    async def _explain(self, failure: RequestFailed) -> RunStopped:
        advice = ""
        if failure.status == UNREACHABLE:
            advice = "; start the server, or correct --url"
        elif failure.status in (401, 403):
            advice = f"; {'correct the key, or ' if self._key else ''}export {KEY_VARIABLE}=… with this server's key"
        elif failure.status in (400, 404) and "model" in str(failure).lower():
            names = [str(model["id"]) for model in await self.list_models()]
            more = ", …" if len(names) > NAMED_MODELS else ""
            advice = f"; its models are {', '.join(names[:NAMED_MODELS])}{more}" if names else ""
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
    if reply.lacks == FAILED:
        raise RequestFailed(BROKEN, "it broke off the reply")
    return reply


def explain_stop(address: Address, reason: str) -> RunStopped:
    """The error for a server that answers nothing."""
    return RunStopped(
        f"{address} does not answer as it should: {reason}; what is done is kept, and the same command continues"
    )
