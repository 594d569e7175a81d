"""Converts rows from trainers, `datasets`, pandas and Parquet files to the plain rows of a JSONL file."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from haloforge.judge.answers.turns import choose_final_turn, opens_thought, remove_thoughts
from haloforge.judge.messages import format_calls
from haloforge.judge.tasks.values import convert_types

_INPUT_FIELDS = ("input", "inputs", "base_input", "plus_input")
_OUTPUT_FIELDS = ("output", "outputs", "expected_output", "expected_outputs")
"""The fields that hold the arguments and results of calls, where null is a real value."""
_SETTING_FIELDS = (
    "time_limit_s", "memory_mb", "time_limit", "memory_limit", "memory_limit_bytes", "in_process", "own_fields",
    "language", "tests_kind", "cflags", "compare", "validator_flags", "checker", "graded_as",
)  # fmt: skip
"""The fields in which the text "NaN", as found in CSV files, can only mean a missing value."""


def make_plain_row(row: Mapping[str, Any]) -> dict[str, Any]:
    """Return `row` in JSON's types, without the nulls that a table fills in for fields that only other rows have.

    Its `completion`, a text or a list of messages, becomes the text to judge. If the prompt prefills the answer, with a
    last assistant message or an opened thought, that prefill is prepended to the completion.
    """
    plain = drop_table_nulls(convert_types(row))
    if "completion" not in plain:
        return plain

    prompt = plain.get("prompt")
    completion = plain["completion"]
    if _is_messages(completion):
        completion = _read_messages(completion)
    if not isinstance(completion, str):
        return plain

    if isinstance(prompt, list) and _is_messages(prompt):
        if len(prompt) > 1 and prompt[-1]["role"] == "assistant":
            plain["prompt"] = prompt[:-1]
            completion = _read_content(prompt[-1]) + completion
    elif isinstance(prompt, str) and opens_thought(prompt) and not completion.lstrip().startswith("<think>"):
        completion = f"<think>\n{completion}"
    return plain | {"completion": completion}


def drop_table_nulls(row: dict[str, Any]) -> dict[str, Any]:
    """Remove the nulls that a table fills in for fields that only other rows have."""
    filled = {name: value for name, value in _drop_fillers(row).items() if not _is_null(value)}
    for name in _SETTING_FIELDS:
        if isinstance(filled.get(name), str) and filled[name].strip().lower() == "nan":
            del filled[name]
    return filled


def _drop_fillers(value: Any) -> Any:
    """Remove null fields at any depth, except inside inputs, outputs and expected calls, where null is a real value."""
    if isinstance(value, list):
        return [_drop_fillers(member) for member in value]
    if not isinstance(value, dict):
        return value

    # A case with an input and only a null `output` expects its function to return None.
    may_return_none = value.get("input") is not None and all(value.get(name) is None for name in _OUTPUT_FIELDS)
    kept = {}
    for name, member in value.items():
        is_expected_result = name == "output" and may_return_none
        if _is_null(member) and not is_expected_result:
            continue
        is_test_data = name in (*_INPUT_FIELDS, *_OUTPUT_FIELDS, "expected_calls")
        kept[name] = member if is_test_data else _drop_fillers(member)
    return kept


def _is_null(value: Any) -> bool:
    return value is None or (isinstance(value, float) and value != value)


def _is_messages(value: Any) -> bool:
    return isinstance(value, list) and all(isinstance(message, dict) and "role" in message for message in value)


def _read_messages(messages: list[dict[str, Any]]) -> str:
    """Return the assistant's answer, with its tool calls written as a chat template would write them."""
    turns = [_read_content(message) + format_calls(message) for message in messages if message["role"] == "assistant"]
    if len(turns) == 1:
        return turns[0]
    return choose_final_turn([remove_thoughts(turn) for turn in turns])


def _read_content(message: dict[str, Any]) -> str:
    content = message.get("content") or ""
    if not isinstance(content, list):
        return str(content)

    texts = []
    for part in content:
        if isinstance(part, dict) and part.get("type") not in ("thinking", "reasoning"):
            texts.append(str(part.get("text", "")))
    return "".join(texts)
