"""Reads conversations in rows, in the message formats of OpenAI, TRL and ShareGPT."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.records import Turn
from haloforge.judge.tasks.files import shorten

_ROLES = {
    **dict.fromkeys(("system", "developer"), "system"),
    **dict.fromkeys(("user", "human", "prompter"), "user"),
    **dict.fromkeys(("assistant", "gpt", "chatgpt", "model", "bot", "ai"), "assistant"),
}
"""Maps each common name of a speaker to its role in chat templates."""

CONVERSATION_FIELDS = ("messages", "conversations", "conversation")
THOUGHT_FIELDS = (
    "reasoning_content", "reasoning", "thinking", "thought", "thoughts", "think", "chain_of_thought", "cot",
    "complex_cot", "deepseek_reasoning",
)  # fmt: skip
"""The fields in which APIs and datasets store an answer's reasoning separately."""
_WEIGHT_FIELDS = ("weight", "train", "training", "loss", "loss_mask", "step_loss_mask")
_ASSISTANT_TURN_START = re.compile(
    r"<\|im_start\|>assistant|assistant<\|end_header_id\|>|<start_of_turn>model|<[|｜]assistant[|｜]>|\[/INST\]"
    r"|\#{3} (?:Response|Assistant):|assistant<\|end_of_role\|>|<\|turn>model|<\|start\|>assistant",
    re.I,
)
_USER_TURN_START = re.compile(r"[>|｜]user\b|\[INST\]|#{3} (?:Instruction|Human|User):", re.I)


def is_conversation(value: Any) -> bool:
    """Return whether the value is a non-empty list of messages."""
    return isinstance(value, list) and bool(value) and all(map(_is_message, value))


def _is_message(value: Any) -> bool:
    return isinstance(value, Mapping) and ("role" in value or "from" in value)


def parse_turns(value: Any, name: str) -> tuple[Turn, ...]:
    """Parse the messages of the field `name`: {role, content} or {from, value} each.

    Raises:
        BadInput: the value is not a list of messages, or a message has something other than text.
    """
    if not is_conversation(value):
        raise BadInput(f'{name} is {shorten(value)}; expected a list of messages, each with "role" and "content"')
    return tuple(_parse_turn(message, f"{name}, message {number}") for number, message in enumerate(value, start=1))


def read_weight(message: Mapping[str, Any]) -> float:
    """Return a message's training weight, as OpenAI, Axolotl, ms-swift and torchtune mark it. Raises BadInput."""
    weight = 0.0 if message.get("masked") is True else 1.0
    for name in _WEIGHT_FIELDS:
        if message.get(name) is not None:
            value = str(message[name]).strip().lower()
            try:
                weight *= max(0.0, float({"true": "1", "false": "0"}.get(value, value)))
            except ValueError:
                raise BadInput(f"{name} is {shorten(message[name])}; expected a number, true or false") from None
    return weight


def add_thought(answer: str, thought: Any) -> str:
    """Put the thought in front of `answer`, unless that has one already."""
    if not isinstance(thought, str) or not thought.strip() or "</think>" in answer:
        return answer
    bare_thought = thought.strip().removeprefix("<think>").removesuffix("</think>").strip()
    return f"<think>\n{bare_thought}\n</think>\n\n{answer}"


def ends_with_answer(value: Any) -> bool:
    """Return whether the last turn is the assistant's, in a list of messages or in a rendered chat template."""
    if is_conversation(value):
        return _ROLES.get(str(value[-1].get("role", value[-1].get("from"))).lower()) == "assistant"

    *before, last = _ASSISTANT_TURN_START.split(value) if isinstance(value, str) else [""]
    if not before or not _USER_TURN_START.search(before[-1]) or _USER_TURN_START.search(last):
        return False

    # A thought mark or an opening fence alone is a prefill, and not yet an answer.
    return bool(re.sub(r"</?think>|<\|channel>thought|<channel\|>|```\w*", "", last).strip())


def _parse_turn(message: Mapping[str, Any], where: str) -> Turn:
    speaker = message.get("role", message.get("from"))
    role = _ROLES.get(str(speaker).lower())
    if role is None:
        raise BadInput(f"{where}: role is {shorten(speaker)}; expected system, user or assistant")
    if message.get("tool_calls") or message.get("function_call"):
        raise BadInput(f"{where} calls a tool; only messages of text are supported")

    content = message.get("content", message.get("value", message.get("text")))
    thought = next((message[name] for name in THOUGHT_FIELDS if message.get(name)), None)
    if isinstance(content, list):
        content, thought_of_parts = _join_parts(content, where)
        thought = thought or thought_of_parts

    if not isinstance(content, str):
        raise BadInput(f"{where}: content is {shorten(content)}; expected a text")
    return Turn(role, add_thought(content, thought) if role == "assistant" else content)


def _join_parts(parts: list[Any], where: str) -> tuple[str, str]:
    """Return the text and the thought of a message that comes in parts. Raises BadInput for any other part."""
    texts = []
    thoughts = []
    for part in parts:
        if isinstance(part, Mapping) and part.get("type") in THOUGHT_FIELDS:
            thought = part.get(part["type"]) or part.get("text") or ""
            thoughts.append(str(thought))
        elif _is_text(part):
            texts.append(part["text"])
        else:
            raise BadInput(f"{where} has {shorten(part)}; only messages of text are supported")
    return "".join(texts), "\n".join(thoughts)


def _is_text(part: Any) -> bool:
    return isinstance(part, Mapping) and isinstance(part.get("text"), str)


def format_messages(turns: Iterable[Turn]) -> list[dict[str, str]]:
    """Return the messages as a chat template takes them."""
    return [{"role": turn.role, "content": turn.text} for turn in turns]
