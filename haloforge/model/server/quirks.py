"""What a server does not take of a request, learnt from the words of its refusals."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from typing import Any

FEWEST_TOKENS = 256
"""A limit of tokens that the server refuses is halved or set to the one that it names, down to this."""
NO_ROOM = re.compile(r"context[ _](?:length|size|window)|maximum model length|too (?:long|large)", re.I)
TOO_MANY_TOKENS = re.compile(r"max_?(?:completion|new|output)?_?tokens", re.I)
_NOT_TAKEN = re.compile(
    r"unsupported|not support|unknown (?:name|field|param)|unrecogni|not (?:permitted|allowed)|deprecated", re.I
)
LIMIT_NAMES = ("max_tokens", "max_completion_tokens")
_OPTIONAL = ("temperature", "top_p", "seed", "stop", "chat_template_kwargs")
_EVERYDAY_WORDS = {"stop", "system"}
"""A refusal with one of these may be about something else. That it names another parameter is enough."""

Request = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Quirks:
    """What a server has turned out not to take."""

    limit_name: str = "max_tokens"
    most_tokens: int | None = None
    dropped: frozenset[str] = frozenset()
    """Parameters that it refuses, and "system" for that role."""

    def apply(self, request: Request) -> Request:
        """The request as this server takes it."""
        fitted = {name: value for name, value in request.items() if name not in self.dropped}
        tokens = fitted.pop("max_tokens")
        messages = request.get("messages")
        if "system" in self.dropped and messages and messages[0]["role"] == "system":
            system, first, *others = messages
            content = first["content"]
            text = f"{system['content']}\n\n"
            content = text + content if isinstance(content, str) else [{"type": "text", "text": text}, *content]
            fitted["messages"] = [{**first, "content": content}, *others]
        return {**fitted, self.limit_name if messages else "max_tokens": min(tokens, self.most_tokens or tokens)}

    def adapt(self, sent: Request, message: str) -> Quirks | None:
        """The quirks with which the request may pass that was refused so; None if nothing suggests itself."""
        if "max_tokens" in sent and "max_completion_tokens" in message and _NOT_TAKEN.search(message):
            return replace(self, limit_name="max_completion_tokens") if "messages" in sent else None

        tokens = sent.get("max_tokens") or sent.get("max_completion_tokens") or 0
        if NO_ROOM.search(message) or TOO_MANY_TOKENS.search(message):
            named = () if NO_ROOM.search(message) else map(int, re.findall(r"\d+", message.partition(",")[2]))
            lower = max(number for number in (tokens // 2, *named) if number < max(1, tokens))
            return replace(self, most_tokens=lower) if lower >= FEWEST_TOKENS else None

        names = [name for name in _OPTIONAL if name in sent]
        turns = sent.get("messages", ())
        if turns and turns[0]["role"] == "system":
            names.append("system")
        refused = {name for name in names if re.search(rf"\b{name}\b", message, re.I)}
        if {"temperature", "top_p"} <= refused:  # it may take either, and the temperature matters more
            return replace(self, dropped=self.dropped | {"top_p"})
        if not _NOT_TAKEN.search(message):
            refused -= _EVERYDAY_WORDS
        return replace(self, dropped=self.dropped | refused) if refused else None
