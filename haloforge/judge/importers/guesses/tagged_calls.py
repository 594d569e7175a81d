"""Reads conversations in the form of the Hermes sets, whose texts hold functions, calls and results between tags.

They become ordinary messages with `tool_calls`. The model's own chat template then shows the functions, once, and
writes the calls as the model's server will read them.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterator
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.judge.answers.calls import split_thought
from haloforge.judge.importers.guesses.messages import (
    CALLERS,
    CONVERSATION_FIELDS,
    SYSTEM_FIELDS,
    find_role,
    is_conversation,
)
from haloforge.judge.importers.guesses.tool_use import parse_calls, parse_schemas
from haloforge.judge.importers.sources.files import parse_structure
from haloforge.judge.tasks.values import Row

_FUNCTIONS = re.compile(r"<tools>\s*([\[{].*?)</tools>", re.S)
_CALL = re.compile(r"<tool_call>(?:\s|\\n)*([\[{].*?)(?:</tool_call>|\Z)", re.S)
"""Some published rows have a backslash and an n in place of the line breaks."""
_RESULT = re.compile(r"<tool_response>(.*?)(?:</tool_response>|\Z)", re.S)
_SENTENCE = re.compile(r"(?::\s*+|[^:])+?(?:[.!?](?=\s|[A-Z])|\n|\Z)\s*", re.S)
"""What follows a colon belongs to its sentence, also in the next line."""
_WORDS_ON_THE_FORM = re.compile(r"</?tools>|tool_call|tool_response|FunctionCall")
_TEXT_KEYS = ("content", "value", "text")


class UnreadableCalls(BadInput):
    """The published sets have some such rows, so SFT leaves them out."""


def read_tagged_row(row: Row, answer_fields: Collection[str] = ()) -> Row:
    """Return the row with `tools` and `tool_calls` in place of its tags. A row without functions stays as it is.

    Args:
        answer_fields: the fields that hold the assistant's answer, as a text or as messages.

    Raises:
        UnreadableCalls: a call is damaged, or a result follows no call.
    """
    names = (*CONVERSATION_FIELDS, "prompt", *answer_fields, *SYSTEM_FIELDS)
    fields = {name: row[name] for name in names if row.get(name)}
    if "<tool" not in str(fields):
        return row

    conversations = {name: _list_messages(name, value, answer_fields) for name, value in fields.items()}
    messages = [message for conversation in conversations.values() for message in conversation]
    own_schemas = parse_schemas(row)
    schemas = own_schemas or _find_schemas(messages)
    if not schemas and not any(map(_is_result, messages)):
        return row

    reader = _Reader([json.loads(schema)["function"]["name"] for schema in schemas])
    read = row | {"tools": list(map(json.loads, schemas))} if schemas and not own_schemas else dict(row)
    for name, written in conversations.items():
        rewritten = [message for one in written for message in reader.read(one)]
        if rewritten != written:
            read[name] = "".join(map(_get_text, rewritten)) if name in SYSTEM_FIELDS else rewritten
    return read


def _list_messages(name: str, value: Any, answer_fields: Collection[str]) -> list[Row]:
    if is_conversation(messages := parse_structure(value)):
        return list(messages)
    role = "system" if name in SYSTEM_FIELDS else "assistant" if name in answer_fields else "user"
    return [{"role": role, "content": value}]


def _get_text(message: Row) -> str:
    return next((message[key] for key in _TEXT_KEYS if isinstance(message.get(key), str)), "")


def _with_text(message: Row, text: str) -> Row:
    return {key: value for key, value in message.items() if key not in _TEXT_KEYS} | {"content": text}


def _is_result(message: Row) -> bool:
    """Qwen's template, for one, gives results to the model as the user's message."""
    return find_role(message) in ("tool", "user") and _get_text(message).lstrip().startswith("<tool_response>")


def _find_schemas(messages: list[Row]) -> tuple[str, ...]:
    """Return the functions that a system text lists, in one list or in a line each."""
    for message in messages:
        if find_role(message) == "system" and (listed := _FUNCTIONS.search(_get_text(message))):
            functions = parse_structure(listed[1])
            if not isinstance(functions, list):
                functions = [functions] if isinstance(functions, dict) else listed[1].strip().splitlines()
            return parse_schemas({"tools": functions})
    return ()


class _Reader:
    """Rewrites the messages of one row, in their order."""

    def __init__(self, function_names: Collection[str]) -> None:
        self._function_names = function_names
        self._unanswered: list[str] = []
        self._follows_call = False

    def read(self, message: Row) -> Iterator[Row]:
        role = find_role(message)
        text = _get_text(message)
        if _is_result(message) and (role == "tool" or self._follows_call):
            yield from self._read_results(message, text)
        elif role == "assistant":
            yield self._read_answer(message, text)
        elif role == "system" and self._function_names and _FUNCTIONS.search(text):
            if rest := _remove_instructions(text):
                yield _with_text(message, rest)
        else:
            yield message

    def _read_answer(self, message: Row, text: str) -> Row:
        _, reply = split_thought(text)
        bodies = [] if message.get("tool_calls") else _CALL.findall(reply)
        calls = [call for body in bodies for call in self._parse_calls(body)]
        self._unanswered = [call["name"] for call in calls]

        has_other_calls = message.get("tool_calls") or message.get("function_call") or message.get("from") in CALLERS
        self._follows_call = bool(calls or has_other_calls)
        if not calls:
            return message
        words = text.removesuffix(reply) + _CALL.sub("", reply)
        return _with_text(message, words.strip()) | {"tool_calls": calls}

    def _parse_calls(self, body: str) -> list[Row]:
        written = parse_structure(body.strip().removesuffix("\\n"))

        # In the rows on extracting information, a misplaced brace has put the name among the arguments.
        arguments = written.get("arguments") if isinstance(written, dict) and "name" not in written else None
        if isinstance(arguments, dict) and arguments.get("name") in self._function_names:
            written["name"] = arguments.pop("name")

        try:
            return [{"name": call.name, "arguments": call.arguments} for call in parse_calls(written, "a message")]
        except BadInput as e:
            raise UnreadableCalls(str(e)) from e

    def _read_results(self, message: Row, text: str) -> Iterator[Row]:
        if not self._follows_call:
            raise UnreadableCalls("a <tool_response> follows no call")

        for body in _RESULT.findall(text):
            result = body.strip()
            called = self._unanswered.pop(0) if self._unanswered else None

            # A program hands the model the bare result. Its envelope stays only where the order does not tell the call.
            envelope = parse_structure(result)
            is_envelope = isinstance(envelope, dict) and envelope.keys() - {"tool_call_id"} == {"name", "content"}
            if is_envelope and envelope["name"] == called:
                content = envelope["content"]
                result = content if isinstance(content, str) else json.dumps(content, ensure_ascii=False, default=str)
            yield _with_text(message, result) | {"role": "tool"}


def _remove_instructions(system_text: str) -> str:
    """Remove the list of functions, and the sentences that say how to write a call. The template has its own."""
    text = _FUNCTIONS.sub("<tools>\n", system_text)
    text = _CALL.sub("<tool_call>\n", text)
    return "".join(sentence for sentence in _SENTENCE.findall(text) if not _WORDS_ON_THE_FORM.search(sentence)).strip()
