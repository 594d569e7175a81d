"""Finds the fixed texts that a chat template writes around the parts of a conversation.

A prompt is a sequence of parts: questions, answers, tool calls and their results. We render made-up conversations as
training does, with a marker for each part, and cut them at the markers. The text between two parts is a transition. If
a transition always has the same text in the same situation, a simpler template language can repeat the template.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import product
from typing import Any, NamedTuple

from haloforge.core.errors import BadInput
from haloforge.core.records import ToolCall, Turn
from haloforge.model.rendering import format_conversation

MARK = "hf7c1f"
"""What all markers begin with."""
SYSTEM = f"{MARK}-system"
THOUGHT = f"{MARK}-thought"
NAME = f"{MARK}-name"
KEY = f"{MARK}-key"
TOOL = json.dumps(
    {
        "type": "function",
        "function": {"name": NAME, "description": "", "parameters": {"type": "object", "properties": {}}},
    }
)
_TEXTS = {"user": f"{MARK}-question", "assistant": f"{MARK}-answer", "tool": f"{MARK}-result"}
_CALL = ToolCall(NAME, json.dumps({KEY: True}), f"{MARK}abc")  # Mistral wants an id of nine letters or digits
_JSON_CALL = re.compile(rf'{NAME}", "(arguments|parameters)": {re.escape(_CALL.arguments)}')
_XML_CALL = re.compile(rf"(?<=<function=){NAME}>\n<parameter={KEY}>\n[tT]rue\n</parameter>\n")
"""These match the two forms of a call that Ollama can parse, from the tool's name to the end of its arguments."""
_FILLED_IN = re.compile(rf"{SYSTEM}|{THOUGHT}|{re.escape(TOOL)}|{MARK}-date")

_TURNS = {
    "question": Turn("user", _TEXTS["user"]),
    "answer": Turn("assistant", _TEXTS["assistant"]),
    "call": Turn("assistant", "", (_CALL,)),
    "answer+calls": Turn("assistant", _TEXTS["assistant"], (_CALL, _CALL)),
    "result": Turn("tool", _TEXTS["tool"], tool_name=NAME, call_id=_CALL.id),
}
_CHATS = ("question", "question answer question", "question answer question answer question")
_EPISODES = (
    "question answer+calls result result",
    "question call result call result answer+calls result result",
    "question answer+calls result result answer question call result",
    "question call result call result answer+calls result result question",
)
_RENDERING_ERRORS = (BadInput, ValueError, TypeError, LookupError)


class Situation(NamedTuple):
    """Everything on which the text of a transition may depend."""

    previous: str
    """The part before it: start, user, assistant, call or tool."""
    part: str
    """The part after it: user, assistant, call, tool or end."""
    has_system: bool
    has_tools: bool
    is_current: bool
    """Whether the part's message is the last question, or follows it."""
    has_calls: bool
    has_thought: bool


@dataclass
class Transitions:
    texts: dict[Situation, str] = field(default_factory=dict)
    trimmed: set[str] = field(default_factory=set)
    """The roles whose texts the template strips of surrounding whitespace."""
    call: str = ""
    """How the made-up call is written, or "" if `texts` does not cover tools."""
    covers_chats: bool = False
    """Whether `texts` is exact for conversations of several questions, and not only for one."""

    @property
    def has_xml_calls(self) -> bool:
        return "<parameter=" in self.call

    def find_default_system_prompt(self) -> str:
        """Return the system prompt whose effect is always that of giving none, or "" if there is no such prompt."""
        pairs = [
            (text, self.texts.get(situation._replace(has_system=False), ""))
            for situation, text in self.texts.items()
            if SYSTEM in text
        ]
        if not pairs:
            return ""
        with_system, without_system = pairs[0]
        before, _, after = with_system.partition(SYSTEM)
        default = without_system.removeprefix(before).removesuffix(after)
        return default if all(text.replace(SYSTEM, default) == other for text, other in pairs) else ""


def mark_date(date_format: str) -> str:
    """Take the place of the template's `strftime_now`, so that a runtime can fill in the day on which it is asked."""
    return f"{MARK}-date({date_format})"


def find_transitions(tokenizer: Any, thinks: bool) -> Transitions:
    """Probe the tokenizer's chat template. The result has no texts if the template cannot render a single question.

    Args:
        thinks: also probe answers that begin with a thought.
    """
    found = Transitions()
    prober = _Prober(tokenizer, thinks, found)

    prober.learn(_CHATS[:1])
    found.covers_chats = prober.learn(_CHATS)
    prober.learn(("question answer",))  # a prefill

    chat_texts = dict(found.texts)
    found.call = prober.find_call()
    if not (found.call and prober.learn(_CHATS + _EPISODES, with_tools=True)):
        found.texts = chat_texts
        found.call = ""

    found.trimmed = prober.find_trimmed()
    return found


class _Prober:
    def __init__(self, tokenizer: Any, thinks: bool, found: Transitions) -> None:
        self._tokenizer = tokenizer
        self._thinks = thinks
        self._found = found

    def learn(self, conversations: tuple[str, ...], with_tools: bool = False) -> bool:
        """Add the transitions of these conversations. Return whether all were found, and agree with earlier ones."""
        is_exact = True
        variants = product(conversations, (False, True), sorted({False, with_tools}), sorted({False, self._thinks}))
        for conversation, has_system, has_tools, has_thought in variants:
            turns = [_TURNS[name] for name in conversation.split()]
            try:
                transitions = list(self._cut(turns, has_system, has_tools, has_thought))
            except _RENDERING_ERRORS:
                is_exact = False
                continue
            for situation, text in transitions:
                is_exact &= self._found.texts.setdefault(situation, text) == text
        return is_exact

    def find_call(self) -> str:
        try:
            text = format_conversation(self._tokenizer, [_TURNS["question"], _TURNS["call"]], schemas=[TOOL])
        except _RENDERING_ERRORS:
            return ""
        match = _JSON_CALL.search(text) or _XML_CALL.search(text)
        return match[0] if match and TOOL in text else ""

    def find_trimmed(self) -> set[str]:
        markers = {"system": SYSTEM, **_TEXTS}
        padded = {role: Turn(role, f"\t{marker}\t", call_id=_CALL.id) for role, marker in markers.items()}
        episode = [_TURNS["call"], padded["tool"]] if self._found.call else []
        turns = [padded["system"], padded["user"], padded["assistant"], padded["user"], *episode]
        try:
            text = format_conversation(self._tokenizer, turns)
        except _RENDERING_ERRORS:
            return set()
        return {role for role, marker in markers.items() if marker in text and f"{marker}\t" not in text}

    def _cut(
        self, turns: list[Turn], has_system: bool, has_tools: bool, has_thought: bool
    ) -> Iterator[tuple[Situation, str]]:
        """Yield a conversation's transitions. Raises ValueError if the template drops, moves or repeats a part."""
        rest = self._render(turns, has_system, has_tools, has_thought)
        last_question = max(index for index, turn in enumerate(turns) if turn.role == "user")

        previous = "start"
        for index, turn in enumerate(turns):
            parts = [(turn.role, turn.text)] if turn.text else []
            parts += [("call", self._found.call)] * len(turn.calls)
            is_current = index >= last_question
            thinks = has_thought and turn.role == "assistant"
            for part, marker in parts:
                text, rest = rest.split(marker, 1)
                situation = Situation(previous, part, has_system, has_tools, is_current, bool(turn.calls), thinks)
                yield situation, _require_fixed(text)
                previous = part

        if previous != "assistant":
            yield Situation(previous, "end", has_system, has_tools, True, False, False), _require_fixed(rest)

    def _render(self, turns: list[Turn], has_system: bool, has_tools: bool, has_thought: bool) -> str:
        """Render the conversation, without the BOS token if the runtime's tokenizer adds that itself."""
        thought = f"<think>\n{THOUGHT}\n</think>\n\n" if has_thought else ""
        written = [Turn("system", SYSTEM)] if has_system else []
        for turn in turns:
            written.append(Turn(turn.role, thought + turn.text, turn.calls) if turn.role == "assistant" else turn)

        schemas = [TOOL, TOOL] if has_tools else []  # two tools reveal the separator between them
        text = format_conversation(self._tokenizer, written, schemas=schemas)
        adds_bos = self._tokenizer.encode("a")[0] == self._tokenizer.bos_token_id
        return text.removeprefix(self._tokenizer.bos_token) if adds_bos else text


def _require_fixed(text: str) -> str:
    if MARK in _FILLED_IN.sub("", text) or text.count(TOOL) not in (0, 2):
        raise ValueError("the text between two parts depends on what they say")
    return text
