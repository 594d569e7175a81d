"""Finds what a row shows to the model, and the reference that answers it."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.records import Turn
from haloforge.judge.importers.field_use import FieldRecord
from haloforge.judge.importers.guesses import fields
from haloforge.judge.importers.guesses.messages import (
    CONVERSATION_FIELDS,
    ends_with_answer,
    is_conversation,
    parse_turns,
    split_tool_turns,
)
from haloforge.judge.importers.guesses.templates import END_MARKS, unwrap_prompt
from haloforge.judge.importers.guesses.tool_use import SCHEMA_FIELDS, parse_schemas
from haloforge.judge.importers.shapes.image_questions import read_question
from haloforge.judge.importers.sources.files import parse_structure
from haloforge.judge.messages import format_messages
from haloforge.judge.tasks.values import Row

_SYSTEM_FIELDS = ("system", "system_prompt")


class UnfinishedEpisode(BadInput):
    """A reference has tool calls, but no final answer. No verifier can pass it, so no run could learn from it."""


def import_question(row: Row, hidden: Collection[str], record: FieldRecord) -> Row:
    """Return the fields `prompt`, `before`, `tool_turns` and `tools` of haloforge's own row. Raises BadInput.

    Args:
        hidden: see `ImportOptions`.
    """
    turns, tool_turns = _read_turns(row)
    record.note("prompt", fields.read_first_field(row, ("prompt", "text")) or "prompt")

    *before, last = turns
    prefill = ""
    if last.role == "assistant" and before:  # its thought marks are left to the model's own template
        prefill = re.sub(r"</?think>", "", last.text).lstrip()
        last = before.pop()

    text = last.text
    context = read_context(row)
    if context and text.strip() and "context" not in hidden:
        text = add_context(text, context)
        record.note("prompt", "context")
    if prefill:
        text = f"{text}\n\n{prefill}"
    if "system" not in hidden:
        before = _add_system_prompt(before, row, record)

    schemas = parse_schemas(row)
    if schemas:
        record.note("tools", next(name for name in SCHEMA_FIELDS if parse_schemas({name: row.get(name)})))

    optional = {"before": format_messages(before), "tool_turns": format_messages(tool_turns), "tools": list(schemas)}
    return {"prompt": text} | {name: value for name, value in optional.items() if value}


def _read_turns(row: Row) -> tuple[tuple[Turn, ...], tuple[Turn, ...]]:
    """Return the prompt's messages, and the calls and results that follow the user's last one."""
    tool_turns: tuple[Turn, ...] = ()
    if isinstance(row.get("prompt"), list):
        turns, tool_turns = split_tool_turns(parse_turns(row["prompt"], "prompt"))
        if turns[-1].role != "user":
            raise BadInput(
                f"the last message of prompt is of role {turns[-1].role}; expected one of the user's, or a tool's "
                "result after it"
            )
    else:
        turns = (Turn("user", fields.read_text_field(row, "prompt", "text") or ""),)

    # The user's text may itself be a conversation that a chat template has rendered.
    if unwrapped := unwrap_prompt(turns[-1].text):
        turns = (*turns[:-1], *unwrapped)
    return turns, tool_turns


def read_context(row: Row) -> str:
    """Return the row's `context` if it is a text or a list of passages, else ""."""
    value = row.get("context")
    passages: list[Any] = value if isinstance(value, list) else [value]
    return "\n\n".join(passages).strip() if all(isinstance(passage, str) for passage in passages) else ""


def add_context(question: str, context: str) -> str:
    """Append the text that a question is about, unless the question has it."""
    return question if context.strip() in question else f"{question.rstrip()}\n\n{context.strip()}"


def _add_system_prompt(before: list[Turn], row: Row, record: FieldRecord) -> list[Turn]:
    """Put the row's system prompt first. If the conversation has another, that one counts."""
    name = next((name for name in _SYSTEM_FIELDS if isinstance(row.get(name), str) and row[name].strip()), "")
    if not name:
        return before

    system = Turn("system", row[name])
    if not any(turn.role == "system" for turn in before):
        before = [system, *before]
    if system in before:
        record.note("system", name)
    return before


def import_few_shot(row: Row, record: FieldRecord) -> list[Row]:
    """Read `few_shot`, which is also called `help`: a text, or a list of messages."""
    name = "few_shot" if isinstance(row.get("few_shot"), str | list) else "help"
    if name not in row:
        return []

    record.note("few_shot", name)
    if is_conversation(row[name]):
        return format_messages(parse_turns(row[name], name))
    text = fields.read_text_field(row, name)
    return format_messages([Turn("user", text)]) if text and text.strip() else []


def import_reference(row: Row, hidden: Collection[str], record: FieldRecord) -> Row:
    """Return `reference` and, if the row has an episode, the calls and results that lead to it."""
    name = fields.read_first_field(row, ("reference", "canonical_solution"))
    if name is None:
        return {}

    record.note("reference", name)
    messages = parse_structure(row.get("reference"))
    if not is_conversation(messages):
        reference = fields.read_text_field(row, name)
        return {"reference": reference} if reference else {}

    turns = parse_turns(messages, name)
    has_answer = turns[-1].role == "assistant" and turns[-1].text.strip() and not turns[-1].calls
    if any(turn.calls for turn in turns) and not has_answer and "unfinished_episodes" not in hidden:
        raise UnfinishedEpisode(
            "the reference has tool calls, but no final answer to verify; end it with the assistant's answer, or leave "
            "it unread with --column reference="
        )

    answer, tool_turns = split_reference(turns)
    return {"reference": answer, "reference_turns": format_messages(tool_turns)}


def split_reference(turns: Sequence[Turn]) -> tuple[str, tuple[Turn, ...]]:
    """Split the messages of a reference episode into its answer and the turns before. Raises BadInput."""
    kinds = " ".join("call" if turn.calls else turn.role for turn in turns)
    if not re.fullmatch("(call (tool )+)*assistant", kinds):
        raise BadInput(
            f"the reference has the messages {', '.join(turn.role for turn in turns)}; expected the assistant's tool "
            "calls, each turn followed by its results, and then its answer"
        )
    return turns[-1].text, tuple(turns[:-1])


def find_field_with_answer(row: Row) -> str:
    """Return the name of the prompt's field if it already ends with the answer; otherwise ""."""
    if row.get("prompt"):
        prompt = row["prompt"]
        # an open last turn is only a prefill
        is_closed = isinstance(prompt, str) and prompt.rstrip().endswith(END_MARKS)
        return "prompt" if is_closed and ends_with_answer(prompt) else ""

    row = read_question(row, FieldRecord())
    if row.get("prompt"):
        return ""

    conversation_fields = CONVERSATION_FIELDS if row.get("text") or not row.get("question") else ("messages",)
    for name in (*conversation_fields, "text"):
        if ends_with_answer(parse_structure(row.get(name))):
            return name

    text = str(row.get("text") or "").rstrip()
    for name in ("completion", "response", "output"):
        answer = row[name].strip() if isinstance(row.get(name), str) else ""
        if answer and text.endswith(answer):
            return "text"
    return ""
