"""Infers from a server's error messages which request parameters it does not support."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from typing import Any

MIN_TOKEN_LIMIT = 256
"""A token limit that the server refuses is lowered, but not below this."""
NO_ROOM = re.compile(r"context[ _](?:length|size|window)|maximum model length|too (?:long|large)", re.I)
"""Matches an error about a request that does not fit the model's context."""
TOO_MANY_TOKENS = re.compile(r"max_?(?:completion|new|output)?_?tokens", re.I)
"""Matches an error that names the token limit, such as `max_tokens` or `maxOutputTokens`."""
_UNSUPPORTED_PHRASE = re.compile(
    r"unsupported|not support|unknown (?:name|field|param)|unrecogni|not (?:permitted|allowed)|deprecated", re.I
)
LIMIT_NAMES = ("max_tokens", "max_completion_tokens")
_OPTIONAL = ("temperature", "top_p", "seed", "stop", "chat_template_kwargs")
_EVERYDAY_WORDS = {"stop", "system"}
"""These names also occur in ordinary prose, so an error must also say "unsupported" or the like to drop them."""

Request = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Quirks:
    """The restrictions that a server has been found to have."""

    limit_name: str = "max_tokens"
    """The name under which the server's chat route takes the token limit."""
    max_tokens: int | None = None
    """The highest token limit that is sent, or None for no cap."""
    dropped: frozenset[str] = frozenset()
    """The parameters that the server refuses. "system" stands for the system role."""

    def apply(self, request: Request) -> Request:
        """Return the request, adapted to this server's restrictions."""
        fitted = {name: value for name, value in request.items() if name not in self.dropped}
        tokens = fitted.pop("max_tokens")

        # Without a system role, the system prompt is prepended to the first message.
        messages = request.get("messages")
        if "system" in self.dropped and messages and messages[0]["role"] == "system":
            system, first, *others = messages
            content = first["content"]
            text = f"{system['content']}\n\n"
            content = text + content if isinstance(content, str) else [{"type": "text", "text": text}, *content]
            fitted["messages"] = [{**first, "content": content}, *others]

        limit_name = self.limit_name if messages else "max_tokens"
        return {**fitted, limit_name: min(tokens, self.max_tokens or tokens)}

    def adapt(self, sent: Request, message: str) -> Quirks | None:
        """Return updated quirks for a retry of the refused request, or None if the error is not recognised."""
        if "max_tokens" in sent and "max_completion_tokens" in message and _UNSUPPORTED_PHRASE.search(message):
            return replace(self, limit_name="max_completion_tokens") if "messages" in sent else None

        # Lower the token limit to half, or to a higher limit that the error names. The message begins with
        # "HTTP 400,", so only numbers after the first comma count.
        tokens = sent.get("max_tokens") or sent.get("max_completion_tokens") or 0
        overflows_context = NO_ROOM.search(message)
        if overflows_context or TOO_MANY_TOKENS.search(message):
            candidates = [tokens // 2]
            if not overflows_context:
                candidates += map(int, re.findall(r"\d+", message.partition(",")[2]))
            lower_limit = max(limit for limit in candidates if limit < max(1, tokens))
            return replace(self, max_tokens=lower_limit) if lower_limit >= MIN_TOKEN_LIMIT else None

        # Drop the optional parameters that the error names.
        sent_names = [name for name in _OPTIONAL if name in sent]
        turns = sent.get("messages", ())
        if turns and turns[0]["role"] == "system":
            sent_names.append("system")
        refused = {name for name in sent_names if re.search(rf"\b{name}\b", message, re.I)}
        if {"temperature", "top_p"} <= refused:  # the server may accept either alone; temperature matters more
            return replace(self, dropped=self.dropped | {"top_p"})
        if not _UNSUPPORTED_PHRASE.search(message):
            refused -= _EVERYDAY_WORDS
        return replace(self, dropped=self.dropped | refused) if refused else None
