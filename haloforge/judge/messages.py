"""Writes a conversation as the messages that chat templates and servers take."""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from haloforge.core.records import ToolCall, Turn

THOUGHT_FIELDS = (
    "reasoning_content", "reasoning", "thinking", "thought", "thoughts", "think", "chain_of_thought", "cot",
    "complex_cot", "deepseek_reasoning",
)  # fmt: skip
"""The fields in which APIs and datasets store an answer's reasoning separately."""


def format_messages(turns: Iterable[Turn]) -> list[dict[str, Any]]:
    """Return the messages as a chat template takes them."""
    messages = []
    for turn in turns:
        calls = [_format_call(call) for call in turn.calls]
        optional = {"tool_calls": calls, "name": turn.tool_name, "tool_call_id": turn.call_id}
        messages.append({"role": turn.role, "content": turn.text} | {k: v for k, v in optional.items() if v})
    return messages


def _format_call(call: ToolCall) -> dict[str, Any]:
    """Return the call as a chat template takes it: with its arguments as a dict."""
    function = {"name": call.name, "arguments": json.loads(call.arguments)}
    return {"type": "function", "function": function} | ({"id": call.id} if call.id else {})


def format_server_messages(turns: Iterable[Turn]) -> list[dict[str, Any]]:
    """Return the messages as OpenAI's protocol wants them: each call has an id, and its arguments as a text."""
    messages = format_messages(add_call_ids(turns))
    for message in messages:
        for call in message.get("tool_calls", ()):
            call["function"]["arguments"] = json.dumps(call["function"]["arguments"], ensure_ascii=False)
    return messages


def add_call_ids(turns: Iterable[Turn]) -> list[Turn]:
    """Give an id to each call that has none, and to its result. Servers and some chat templates pair them by it."""
    linked = []
    open_ids = [""]
    for number, turn in enumerate(turns):
        if turn.calls:
            open_ids = [call.id or make_call_id(number, index) for index, call in enumerate(turn.calls)]
            calls = tuple(replace(call, id=id_) for call, id_ in zip(turn.calls, open_ids, strict=True))
            turn = replace(turn, calls=calls)
        elif turn.role == "tool":
            next_id = open_ids.pop(0) if len(open_ids) > 1 else open_ids[0]
            turn = replace(turn, call_id=turn.call_id or next_id)
        linked.append(turn)
    return linked


def make_call_id(message_number: int, index: int) -> str:
    return f"c{message_number:05}{index:03}"  # Mistral wants nine letters or digits


def add_thought(answer: str, thought: Any) -> str:
    """Put the thought in front of `answer`, unless that has one already."""
    if not isinstance(thought, str) or not thought.strip() or "</think>" in answer:
        return answer
    bare_thought = thought.strip().removeprefix("<think>").removesuffix("</think>").strip()
    return f"<think>\n{bare_thought}\n</think>\n\n{answer}"


def format_calls(message: dict[str, Any]) -> str:
    """Write a message's tool calls as text, between the tags that most chat templates use."""
    calls = message.get("tool_calls") or []
    if not calls and message.get("function_call"):  # OpenAI's older form
        calls = [message["function_call"]]
    return "".join(f"\n<tool_call>\n{json.dumps(call, default=str)}\n</tool_call>" for call in calls)
