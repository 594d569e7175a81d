"""Parses a row into messages, from the common dataset formats: plain text, question and answer, or conversation."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, NamedTuple

from haloforge.core.errors import BadInput
from haloforge.core.records import ToolCall, Turn
from haloforge.judge.importers.columns import Columns, map_columns
from haloforge.judge.importers.field_use import FieldRecord
from haloforge.judge.importers.guesses.fields import read_first_field, read_text_field
from haloforge.judge.importers.guesses.messages import (
    CONVERSATION_FIELDS,
    SYSTEM_FIELDS,
    is_conversation,
    parse_turns,
    read_weight,
)
from haloforge.judge.importers.guesses.templates import remove_end_mark, unwrap_prompt
from haloforge.judge.importers.sources.files import parse_structure
from haloforge.judge.tasks.values import Row, shorten

EXPECTED_FORMS = (
    'expected "messages", "prompt" and "completion", or "text" (docs/guides/training.md has all forms), or name '
    "your columns: --column prompt=NAME --column completion=NAME"
)
QUESTION_FIELDS_BY_ANSWER = {
    "completion": ("prompt", "instruction", "question"),
    "response": ("prompt", "instruction", "query", "question", "problem", "input"),
    "output": ("instruction", "prompt", "question", "input"),
    "answer": ("question", "prompt", "problem", "query", "instruction"),
    "solution": ("question", "prompt", "problem", "instruction"),
    "deepseek_solution": ("problem",),
    "reference": ("prompt",),
}
"""Maps the name of an answer field to the possible names of its question field, in order of preference."""
_QUESTION_FIELDS = ("prompt", "instruction", "question", "query", "problem")
_USUAL_PAIRS = (
    ("prompt", "completion"), ("prompt", "reference"), ("instruction", "output"), ("question", "answer"),
    ("question", "solution"), ("problem", "solution"), ("problem", "deepseek_solution"),
)  # fmt: skip
"""Question and answer fields that always form a pair, whatever other fields the row has."""


class Message(NamedTuple):
    """One message of a row that is being parsed."""

    role: str
    text: str
    weight: float | None = 1.0
    """0 excludes the message from training. None marks it as part of the row's prompt."""
    calls: tuple[ToolCall, ...] = ()
    tool_name: str = ""
    call_id: str = ""

    def to_turn(self) -> Turn:
        return Turn(self.role, self.text, self.calls, self.tool_name, self.call_id)


def apply_columns(written: Row, columns: Columns, record: FieldRecord) -> Row:
    """Return the row with its columns mapped, and without the fields that would be preferred to the mapped ones."""
    row = map_columns(written, columns, record)
    mapped = {name for name, column in columns.items() if column in written}

    rivals: set[str] = set()
    if "prompt" in mapped:
        rivals |= {*CONVERSATION_FIELDS, *_QUESTION_FIELDS}
    if mapped & QUESTION_FIELDS_BY_ANSWER.keys():
        rivals |= {*CONVERSATION_FIELDS, *QUESTION_FIELDS_BY_ANSWER}
    if "messages" in mapped:
        rivals |= {*CONVERSATION_FIELDS}
    return {name: value for name, value in row.items() if name in mapped or name not in rivals}


def parse_conversation(row: Row, record: FieldRecord) -> tuple[list[str], tuple[Message, ...]]:
    """Return the fields that were used, and their messages. A plain text becomes one message."""
    system = next((name for name in SYSTEM_FIELDS if row.get(name)), None)
    preamble = (Message("system", read_text_field(row, system) or ""),) if system else ()

    name = read_first_field(row, CONVERSATION_FIELDS)
    if name:
        messages = _parse_messages(_decode_conversation(row[name]), name)
        if messages[0].role != "system":
            messages = (*preamble, *messages)
        record.note("messages", name)
        return [name], messages

    pair = find_pair(row)
    if pair:
        question, answer = pair
        used_fields, messages = _parse_pair(row, _choose_question(row, question, answer), answer, preamble)
        record.note("completion", answer)
        record.keep("history")
        record.note("prompt", *used_fields)
        if answer == "reference":
            record.keep("language")
        return used_fields, messages

    plain = read_text_field(row, "text")
    if plain:
        name = read_first_field(row, ("prompt", "instruction", "question"))
        if name and str(row[name]).strip() not in plain:
            raise BadInput(
                f'the row has "{name}" and "text", but the text does not contain the {name}. If the text is the '
                f'answer, call it "completion"; if it is all there is to learn, remove "{name}"'
            )
        record.keep("text")
        return ["text"], (Message("user", plain),)

    raise BadInput(f"the row has {', '.join(map(shorten, row)) or 'nothing'}; {EXPECTED_FORMS}")


def find_pair(row: Row) -> tuple[str, str] | None:
    """Return the names of the row's question and answer fields."""
    for answer, question_names in QUESTION_FIELDS_BY_ANSWER.items():
        if row.get(answer) is None:
            continue
        question = read_first_field(row, question_names)
        if question:
            return question, answer
    return None


def _choose_question(row: Row, question_field: str, answer: str) -> str:
    """Return the field that `answer` replies to, or raise BadInput if the row has two different questions."""
    question = row[question_field]
    if (question_field, answer) in _USUAL_PAIRS or not isinstance(question, str):
        return question_field
    if answer == "response" and all(row.get(name) for name in ("instruction", "seed")):
        return "instruction"  # in self-oss-instruct, `prompt` is the text from which the row was generated

    for name in _QUESTION_FIELDS:
        other = row[name].strip() if isinstance(row.get(name), str) else ""
        if other not in question and question.strip() not in other:
            raise BadInput(
                f'the row has two questions, "{question_field}" and "{name}", and nothing says which of them '
                f'"{answer}" answers; remove the other one, or call it "system" if it is a system text'
            )
    return question_field


def _parse_pair(
    row: Row, question: str, answer: str, preamble: tuple[Message, ...]
) -> tuple[list[str], tuple[Message, ...]]:
    """Parse a row with the fields `question` and `answer`. `preamble` is used if it has no other system message."""
    used_fields = [question, answer]
    prompt_messages = [turn._replace(weight=None) for turn in _parse_side(row, question, "user")]
    answer_messages = list(_parse_side(row, answer, "assistant"))

    if prompt_messages[-1].role == "assistant":  # the prompt ends with a prefill
        prefill = prompt_messages.pop()
        answer_messages[0] = answer_messages[0]._replace(text=prefill.text + answer_messages[0].text)
    is_bare_code = answer == "reference" and "```" not in answer_messages[0].text and not answer_messages[0].calls
    if is_bare_code:
        language = row.get("language") or ""
        answer_messages = [Message("assistant", f"```{language}\n{answer_messages[0].text.rstrip()}\n```")]
    if question in ("instruction", "prompt") and row.get("input") and prompt_messages:  # Alpaca
        prompt_messages[-1] = Message("user", f"{prompt_messages[-1].text}\n\n{read_text_field(row, 'input')}")
        used_fields.append("input")

    history = list(_parse_history(row.get("history") or []))
    used_fields.append("history")

    # A system message at the head of the history or of the question moves to the front.
    systems = [turn for turn in history[:1] + prompt_messages[:1] if turn.role == "system"]
    others = [turn for turn in history + prompt_messages if turn not in systems]
    return used_fields, (*(systems or preamble), *others, *answer_messages)


def _parse_history(value: object) -> Iterator[Message]:
    """Parse LLaMA-Factory's `history`, a list of [question, answer] pairs, or a list of messages."""
    pairs = parse_structure(value) if isinstance(value, str) else value
    if is_conversation(pairs):
        yield from _parse_messages(pairs, "history")
        return

    if not isinstance(pairs, list) or not all(map(_is_text_pair, pairs)):
        raise BadInput(f"history is {shorten(value)}; expected a list of [question, answer]")
    for question, answer in pairs:
        yield Message("user", question)
        yield Message("assistant", answer)


def _is_text_pair(value: object) -> bool:
    return isinstance(value, list) and len(value) == 2 and all(isinstance(text, str) for text in value)


def _parse_side(row: Row, name: str, role: str) -> tuple[Message, ...]:
    """Parse a question or an answer, which is a text or a list of messages in TRL's format."""
    value = _decode_conversation(row[name])
    if is_conversation(value):
        return _parse_messages(value, name)
    if not isinstance(value, str):
        raise BadInput(f"{name} is {shorten(value)}; expected a text, or a list of messages")
    return _unwrap(Message(role, value))


def _unwrap(message: Message) -> tuple[Message, ...]:
    """Strip chat template markup from a message, which may turn a question into several messages."""
    if message.role == "assistant":
        return (message._replace(text=remove_end_mark(message.text)),)
    turns = unwrap_prompt(message.text) if message.role == "user" else ()
    return tuple(Message(turn.role, turn.text, weight=None) for turn in turns) or (message,)


def _decode_conversation(value: object) -> object:
    """Parse a text that holds a serialised list of messages. Any other value is returned unchanged."""
    parsed = parse_structure(value) if isinstance(value, str) else value
    return parsed if is_conversation(parsed) else value


def _parse_messages(value: Any, name: str) -> tuple[Message, ...]:
    messages: list[Message] = []
    for turn, raw_message in zip(parse_turns(value, name), value, strict=True):
        weight = read_weight(raw_message)
        messages += _unwrap(Message(turn.role, turn.text, weight, turn.calls, turn.tool_name, turn.call_id))
    return tuple(messages)
