"""Parses a served model's reply from the JSON of OpenAI's protocol, or of a server's native route."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from haloforge.judge.api.answers import shows_thought
from haloforge.judge.api.tasks import THOUGHT_FIELDS

CUT_OFF = "the reply was cut off"
REFUSED = "the service refused to answer"
EMPTY = "the reply was empty"
TOO_LONG = "the task is too long for the server's context"
FAILED = "the server failed on the task"
UNPARSED = "the server could not parse the reply"
DECLINED = "the model declined to answer"
TOO_SLOW = "the reply did not end in time"
SHORTENED = "the server shortened the prompt to fit its context"
MODELS_FAULTS = (CUT_OFF, EMPTY, UNPARSED, DECLINED, TOO_SLOW)
"""Failures caused by the model, for which asking again would be a second attempt. All others are the server's."""
_NATURAL_ENDS = (
    *("stop", "tool_calls", "function_call"),  # OpenAI
    *("end_turn", "stop_sequence", "tool_use"),  # Anthropic
    *("eos", "word", "eos_token", "end", "complete", "completed"),  # llama.cpp's /infill, and other servers
    "",  # some servers give no reason
)
"""The finish reasons of a reply that the model has ended. Servers have ever new words for breaking one off."""
_FAILURE_BY_FINISH_REASON = {
    **dict.fromkeys(("length", "model_length", "limit"), CUT_OFF),  # OpenAI, Mistral, llama.cpp's /infill
    "repetition": CUT_OFF,  # vLLM
    **dict.fromkeys(("max_tokens", "model_context_window_exceeded", "pause_turn"), CUT_OFF),  # Anthropic
    "content_filter": REFUSED,
    "refusal": DECLINED,
    "schema_enforcement_failed": UNPARSED,  # Anthropic
    **dict.fromkeys(("function_call_filter", "malformed_function_call"), UNPARSED),  # Gemini
}


@dataclass(frozen=True, slots=True)
class Reply:
    text: str
    tokens_in: int
    tokens_out: int
    """Tokens of the text and of the thought; 0 where the server does not count."""
    error: str | None = None
    """Why the reply is incomplete, as one of the constants above, or None if it is complete."""
    details: str = ""
    """The server's message for a refusal or a failure."""
    finish_reason: str | None = field(default=None, compare=False, kw_only=True)
    """Why the reply ended, in the server's word."""
    thought: str = ""
    """The reasoning trace, if the server returned it separately from the text."""
    has_thought: bool = False
    """Whether the model has reasoned, even if the server hides the trace."""
    seconds: float = 0.0
    """The time from request to reply, without failed attempts and waits."""
    model: str = ""
    """The model that has answered, if the server says so."""
    message: Mapping[str, Any] = field(default_factory=dict, compare=False)
    """A chat reply's message, as the server sent it."""

    def __post_init__(self) -> None:
        for name in ("text", "thought"):  # JSON can hold a lone surrogate, which UTF-8 files cannot
            object.__setattr__(self, name, getattr(self, name).encode(errors="replace").decode())

    @property
    def calls(self) -> list[Any]:
        return list(self.message.get("tool_calls") or ())

    @property
    def is_answer(self) -> bool:
        """Whether it counts for or against the model. Otherwise the server has failed."""
        return self.error in (None, *MODELS_FAULTS)

    @property
    def problem(self) -> str:
        """Why the reply is incomplete, followed by the server's message."""
        return ": ".join(filter(None, (self.error, self.details)))


def classify_failure(text: str, reason: str | None) -> str | None:
    """Return the value of `Reply.error` for a reply with this text and finish reason."""
    name = str(reason or "").lower().partition(":")[0]  # Gemini adds details after a colon
    if name in _NATURAL_ENDS:
        return None if text.strip() else EMPTY
    return _FAILURE_BY_FINISH_REASON.get(name, FAILED)


def parse_completion(body: Mapping[str, Any]) -> Reply:
    """Read the reply of `/chat/completions` or `/completions`."""
    usage = body.get("usage") or {}
    choice = body["choices"][0]
    message = choice.get("message") or {"content": choice.get("text")}
    text, thought = _split_content(message.get("content"))
    thought = next((message[name] for name in THOUGHT_FIELDS if message.get(name)), thought)

    tokens_in = int(usage.get("prompt_tokens") or 0)
    tokens_out = int(usage.get("completion_tokens") or 0)
    total = int(usage.get("total_tokens") or 0)
    # Gemini counts reasoning tokens only in the total.
    unlisted_tokens = max(0, total - tokens_in - tokens_out) if tokens_in else 0
    reasoning_tokens = unlisted_tokens or (usage.get("completion_tokens_details") or {}).get("reasoning_tokens")

    reason = choice.get("finish_reason")
    error = DECLINED if message.get("refusal") else classify_failure(text, reason)
    if message.get("tool_calls") and error == EMPTY:
        error = None
    has_generated = reason or tokens_out or thought
    if choice.get("error") or (error == EMPTY and not has_generated):
        error = FAILED

    ends_in_thought = error == CUT_OFF and not text and "message" in choice
    has_thought = bool(str(thought).strip() or reasoning_tokens or ends_in_thought or shows_thought(text))
    model = str(body.get("model") or "")
    return Reply(
        text,
        tokens_in,
        tokens_out + unlisted_tokens,
        error,
        finish_reason=reason,
        thought=str(thought),
        has_thought=has_thought,
        model=model,
        message=message,
    )


def parse_message(body: Mapping[str, Any]) -> Reply:
    """Read the reply of Anthropic's `/messages`, which counts cached input tokens separately."""
    text, thought = _split_content([*body["content"]])
    usage = body.get("usage") or {}
    tokens_in = sum(count or 0 for name, count in usage.items() if name.endswith("input_tokens"))
    tokens_out = usage.get("output_tokens") or 0
    error = classify_failure(text, body["stop_reason"])
    return Reply(text, tokens_in, tokens_out, error, finish_reason=body["stop_reason"], thought=thought)


def parse_generated(body: Mapping[str, Any]) -> Reply:
    """Read the reply of Ollama's `/api/generate`."""
    tokens_in = int(body.get("prompt_eval_count") or 0)
    tokens_out = int(body.get("eval_count") or 0)
    reason = body.get("done_reason")
    error = classify_failure(body["response"], reason) if body.get("done", True) else FAILED
    model = str(body.get("model") or "")
    return Reply(body["response"], tokens_in, tokens_out, error, finish_reason=reason, model=model)


def parse_infill(body: Mapping[str, Any]) -> Reply:
    """Read the reply of llama.cpp's `/infill`."""
    text = body["content"]
    tokens_in = int(body.get("tokens_evaluated") or 0)
    tokens_out = int(body.get("tokens_predicted") or 0)
    reason = body.get("stop_type")
    error = classify_failure(text, reason)
    if body.get("truncated") and error != CUT_OFF:  # it has gone on in a full context, by dropping earlier tokens
        error = SHORTENED
    return Reply(text, tokens_in, tokens_out, error, finish_reason=reason)


def _split_content(content: Any) -> tuple[str, str]:
    """Split a message's content into text and thought. Mistral and Anthropic give it as a list of parts."""
    if not isinstance(content, list):
        return str(content or ""), ""
    thoughts = (_split_content(part.get("thinking"))[0] for part in content)
    return "".join(part.get("text") or "" for part in content), "".join(thoughts)
