"""Reads conversations in rows, in the message formats of OpenAI, TRL and ShareGPT."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.records import ToolCall, Turn
from haloforge.judge.importers.guesses.tool_use import parse_calls
from haloforge.judge.messages import THOUGHT_FIELDS, add_thought
from haloforge.judge.tasks.values import shorten

CALLERS = ("function_call", "tool_call")
"""In ShareGPT's form, these speakers are the assistant, and their text is its calls as JSON."""
_ROLES = {
    **dict.fromkeys(("system", "developer"), "system"),
    **dict.fromkeys(("user", "human", "prompter"), "user"),
    **dict.fromkeys(("assistant", "gpt", "chatgpt", "model", "bot", "ai", *CALLERS), "assistant"),
    **dict.fromkeys(("tool", "function", "observation", "tool_response", "ipython"), "tool"),
}
"""Maps each common name of a speaker to its role in chat templates."""

CONVERSATION_FIELDS = ("messages", "conversations", "conversation")
SYSTEM_FIELDS = ("system", "system_prompt", "system_message", "system_instruction")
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


def find_role(message: Mapping[str, Any]) -> str | None:
    """Return the role that chat templates have for the message's speaker."""
    return _ROLES.get(str(message.get("role", message.get("from"))).lower())


def parse_turns(value: Any, name: str) -> tuple[Turn, ...]:
    """Parse the messages of the field `name`: {role, content} or {from, value} each.

    Raises:
        BadInput: the value is not a list of messages, a message has something other than text and tool
            calls, or a result answers no call.
    """
    if not is_conversation(value):
        raise BadInput(f'{name} is {shorten(value)}; expected a list of messages, each with "role" and "content"')

    turns: list[Turn] = []
    open_calls: list[ToolCall] = []
    for number, message in enumerate(value, start=1):
        where = f"{name}, message {number}"
        turn = _parse_turn(message, where)
        if turn.role == "tool":
            turn = _link_result(turn, open_calls, where)
        elif turns and turns[-1].role == turn.role:  # parallel calls may have a message each
            open_calls += turn.calls
        else:
            open_calls = list(turn.calls)
        turns.append(turn)
    return tuple(turns)


def _link_result(result: Turn, open_calls: list[ToolCall], where: str) -> Turn:
    """Give a result the name and id of its call, which is the one with its id, or else the first without a result."""
    if not open_calls:
        raise BadInput(f'{where} is the result of a tool, but answers no call; expected "tool_calls" before it')
    call = next((call for call in open_calls if call.id == result.call_id), open_calls[0])

    # ShareGPT has one observation for all calls of a turn, and others may have several for one.
    if len(open_calls) > 1:
        open_calls.remove(call)
    return replace(result, tool_name=call.name, call_id=call.id)


def split_tool_turns(turns: Sequence[Turn]) -> tuple[tuple[Turn, ...], tuple[Turn, ...]]:
    """Split a prompt that ends with a tool's result after the user's last message. Any other has no second part."""
    questions = [number for number, turn in enumerate(turns) if turn.role == "user"]
    end = questions[-1] + 1 if questions and turns[-1].role == "tool" else len(turns)
    return tuple(turns[:end]), tuple(turns[end:])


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


def ends_with_answer(value: Any) -> bool:
    """Return whether the last turn is the assistant's, in a list of messages or in a rendered chat template."""
    if is_conversation(value):
        return find_role(value[-1]) == "assistant"

    *before, last = _ASSISTANT_TURN_START.split(value) if isinstance(value, str) else [""]
    if not before or not _USER_TURN_START.search(before[-1]) or _USER_TURN_START.search(last):
        return False

    # A thought mark or an opening fence alone is a prefill, and not yet an answer.
    return bool(re.sub(r"</?think>|<\|channel>thought|<channel\|>|```\w*", "", last).strip())


def _parse_turn(message: Mapping[str, Any], where: str) -> Turn:
    speaker = message.get("role", message.get("from"))
    role = find_role(message)
    if role is None:
        raise BadInput(f"{where}: role is {shorten(speaker)}; expected system, user, assistant or tool")

    content = message.get("content", message.get("value", message.get("text")))
    thought = next((message[name] for name in THOUGHT_FIELDS if message.get(name)), None)
    written_calls = message.get("tool_calls") or message.get("function_call")
    if str(speaker).lower() in CALLERS:
        return _parse_caller(content, where)
    if written_calls and role != "assistant":
        raise BadInput(f"{where} calls a tool, but its role is {shorten(speaker)}; expected assistant")
    if written_calls and content is None:
        content = ""

    # A tool may return any JSON value.
    is_in_parts = isinstance(content, list) and all(map(_is_text, content))
    if role == "tool" and content is not None and not isinstance(content, str) and not (content and is_in_parts):
        content = json.dumps(content, ensure_ascii=False, default=str)
    if isinstance(content, list):
        content, thought_of_parts = _join_parts(content, where)
        thought = thought or thought_of_parts

    if not isinstance(content, str):
        raise BadInput(f"{where}: content is {shorten(content)}; expected a text")
    if role == "assistant":
        return Turn(role, add_thought(content, thought), parse_calls(written_calls or [], where))
    return Turn(role, content, call_id=str(message.get("tool_call_id") or "") if role == "tool" else "")


def _parse_caller(content: Any, where: str) -> Turn:
    """Parse a ShareGPT message whose text is one call or a list of them, possibly after a thought."""
    thought = ""
    if isinstance(content, str) and content.lstrip().startswith("<think>"):
        thought, _, content = content.partition("</think>")
    return Turn("assistant", add_thought("", thought), parse_calls(content, where))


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
