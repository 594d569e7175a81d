"""Turns one foreign row into the answers to train on, and counts what is left out."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Collection, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Literal

from haloforge.core.errors import BadInput
from haloforge.core.gaps import GAP_KIND
from haloforge.core.records import Form, Task, ToolCall, ToolUse
from haloforge.judge.answers.calls import read_turn
from haloforge.judge.importers.conversations.formats import (
    QUESTION_FIELDS_BY_ANSWER,
    Message,
    find_pair,
    parse_conversation,
)
from haloforge.judge.importers.conversations.quality import list_quality_labels
from haloforge.judge.importers.field_use import FieldRecord
from haloforge.judge.importers.guesses.expected_calls import EXPECTED_CALLS
from haloforge.judge.importers.guesses.fields import read_bool_field, read_first_field
from haloforge.judge.importers.guesses.messages import (
    CONVERSATION_FIELDS,
    SYSTEM_FIELDS,
    is_conversation,
    split_tool_turns,
)
from haloforge.judge.importers.guesses.questions import add_context, read_context
from haloforge.judge.importers.guesses.sql import is_sql_row
from haloforge.judge.importers.guesses.tagged_calls import UnreadableCalls, read_tagged_row
from haloforge.judge.importers.guesses.tool_use import SCHEMA_FIELDS, parse_schemas
from haloforge.judge.importers.shapes import OWN_KEY, find_set_format
from haloforge.judge.importers.shapes.bfcl import is_bfcl_row
from haloforge.judge.importers.shapes.xlam import is_xlam_row
from haloforge.judge.importers.sources.files import parse_structure
from haloforge.judge.importers.task_files import add_solution, import_task
from haloforge.judge.importers.task_rows import ImportOptions
from haloforge.judge.kinds import get_form, get_kind
from haloforge.judge.kinds.calls.expectation import Call, read_expectation
from haloforge.judge.kinds.calls.fitting import fit_call
from haloforge.judge.kinds.calls.signatures import read_signatures
from haloforge.judge.kinds.calls.validating import explain_unfit_expectation
from haloforge.judge.messages import THOUGHT_FIELDS, add_thought, format_messages
from haloforge.judge.tasks.hints import name_function
from haloforge.judge.tasks.sft_rows import SftRow
from haloforge.judge.tasks.values import Row
from haloforge.judge.tasks.writing import format_prompt_row

TrainOn = Literal["all", "last"]
NO_QUESTION = re.compile(r"[\s.?_–—-]*|\s*(?:n/a|nan|none|null)\s*", re.I)
"""Matches the placeholders that datasets use for a question that they may not redistribute."""
_SWITCHES = ("", "none", "on", "off", "true", "false", "low", "medium", "high")
"""In a reasoning field, these values are a setting and not a reasoning trace."""
_CONTENT_FIELDS = (
    *SYSTEM_FIELDS, *CONVERSATION_FIELDS, *QUESTION_FIELDS_BY_ANSWER,
    "prompt", "instruction", "question", "query", "problem", "input", "context",
    "text", "tools", "functions", "images", "image", "chosen", "rejected", "history", *THOUGHT_FIELDS,
    "rationale", "explanation", "code", "starter_code", "options", "choices", "documents",
)  # fmt: skip
"""Fields that hold parts of a conversation, so the user is warned of any that is not trained on."""


_ANSWERING_FIELDS = {*CONVERSATION_FIELDS, *QUESTION_FIELDS_BY_ANSWER, "text"}
_SHOWN_OF_A_TASK = ("prompt", "system", "tools", "language", "database", "show_tables", "show_values", "place")
"""The fields of a task that shape its question."""


def may_have_answer(row: Row) -> bool:
    """False if `parse_sft_row` would find no answer. Wording its error takes longer than reading a task."""
    return is_task(row) or _expects_calls(row) or any(name.lower() in _ANSWERING_FIELDS for name in row)


def parse_sft_row(
    row: Row,
    train_on: TrainOn = "all",
    left_out: Counter[str] | None = None,
    hidden: Collection[str] = (),
    record: FieldRecord | None = None,
) -> Iterator[SftRow]:
    """Yield the answers of one row, and count in `left_out` what is not trained on.

    Args:
        hidden: see `read_sft_rows`.
        record: gets what became of the row's fields.

    Raises:
        BadInput: the row has none of the known formats.
    """
    left_out = Counter() if left_out is None else left_out
    record = record or FieldRecord()
    labels = list(list_quality_labels(row))
    record.note("filter", "weight", *(name for name, is_good in labels if is_good is not None))
    for name, is_good in labels:
        if is_good is False:
            left_out[f'an answer that "{name}" marks as bad'] += 1
            return

    # The fields may be capitalised, such as Question and Response.
    has_known_field = any(name in row for name in _CONTENT_FIELDS)
    if not has_known_field and any(key.lower() in QUESTION_FIELDS_BY_ANSWER for key in row):
        lowered = FieldRecord()
        yield from parse_sft_row(
            {key.lower(): value for key, value in row.items()}, train_on, left_out, hidden, lowered
        )
        for key in row:
            if key.lower() in lowered.became:
                record.note(lowered.became[key.lower()], key)
        return

    if row.get("tests_kind") == "project" and row.get("reference"):
        task = _import_task(row, Path(), hidden, record)
        yield SftRow(task.text, get_kind(task).write_reference(task) or "", task.before, get_form(task), task.tool_use)
        return
    if _expects_calls(row):
        yield from _list_expected_calls(_import_task(row, Path(), hidden, record), left_out, record)
        return

    try:
        row = row if read_bool_field(row, OWN_KEY) else read_tagged_row(row, QUESTION_FIELDS_BY_ANSWER)
    except UnreadableCalls:
        left_out["a conversation with a damaged <tool_call>, or a <tool_response> without one"] += 1
        return
    schemas = parse_schemas(row)
    if is_task(row):
        row = _read_task(row, hidden, record)

    used_fields, messages = parse_conversation(row, record)
    context = "" if "context" in hidden or used_fields == ["text"] else read_context(row)
    if context:
        messages = _add_context(context, messages, to_first=used_fields[0] in CONVERSATION_FIELDS)
        record.note("prompt", "context")
    messages = _add_thought_field(row, messages)
    if schemas:
        messages = _fit_calls(messages, schemas)
    schema_fields = SCHEMA_FIELDS if schemas and used_fields != ["text"] else ()
    record.note("tools", *schema_fields)

    for name in _CONTENT_FIELDS:
        has_content = parse_structure(row.get(name)) if name in SCHEMA_FIELDS else row.get(name)
        is_used = name in (*used_fields, *schema_fields) or (name == "context" and context)
        if is_used or not has_content or has_content == "null":
            continue
        if not _repeats(row[name], messages):
            left_out[f'"{name}"'] += 1
        elif name in SYSTEM_FIELDS:
            record.note("system", name)
        elif name in THOUGHT_FIELDS:
            record.note("completion", name)

    if row.get("weight") in (0, "0"):
        left_out["a row with weight 0"] += 1
    elif used_fields == ["text"]:
        yield SftRow(prompt=None, completion=messages[0].text)
    else:
        for answer in _list_answers(messages, " and ".join(used_fields), train_on, left_out):
            yield _add_prefill(answer.with_schemas(schemas) if schemas else answer, row, record)


def _expects_calls(row: Row) -> bool:
    return EXPECTED_CALLS in row or is_bfcl_row(row) or (is_xlam_row(row) and not read_bool_field(row, OWN_KEY))


def _list_expected_calls(task: Task, left_out: Counter[str], record: FieldRecord) -> Iterator[SftRow]:
    expectation = read_expectation(json.loads(task.tests))
    fault = explain_unfit_expectation(expectation, read_signatures(task.tool_use.schemas))
    if fault and not task.origin.set_name:
        raise BadInput(fault)
    if fault:
        left_out["a task whose expected call does not fit its schema"] += 1
        return
    if not task.reference:
        left_out['a task that expects no call, and has no "reference" to reply with'] += 1
        return
    record.note("completion", EXPECTED_CALLS)
    answer = read_turn(task.reference)
    yield SftRow(task.text, answer.text, task.before, tool_use=task.tool_use, calls=answer.calls)


def _fit_calls(messages: tuple[Message, ...], schemas: tuple[str, ...]) -> tuple[Message, ...]:
    """Give the arguments of all calls their declared types, as those of expected calls get them."""
    signatures = read_signatures(schemas)

    def fit(call: ToolCall) -> ToolCall:
        fitted = fit_call(Call(call.name, json.loads(call.arguments)), signatures)
        return replace(call, arguments=json.dumps(fitted.arguments, ensure_ascii=False))

    return tuple(message._replace(calls=tuple(map(fit, message.calls))) for message in messages)


def _add_context(context: str, messages: tuple[Message, ...], to_first: bool) -> tuple[Message, ...]:
    """Add the text that the row is about to its last question, or to the first one, so that every answer follows it."""
    questions = [number for number, message in enumerate(messages) if message.role == "user"]
    if not questions:
        return messages

    number = questions[0 if to_first else -1]
    question = messages[number]
    is_shown = any(context in message.text for message in messages[:number])
    if is_shown or NO_QUESTION.fullmatch(question.text):
        return messages
    return (*messages[:number], question._replace(text=add_context(question.text, context)), *messages[number + 1 :])


def _add_thought_field(row: Row, messages: tuple[Message, ...]) -> tuple[Message, ...]:
    """Add the row's separate reasoning field to its last answer, unless the messages already contain it."""
    name = next((name for name in THOUGHT_FIELDS if str(row.get(name)).lower() not in _SWITCHES), None)
    if not name or messages[-1].role != "assistant" or _repeats(row[name], messages):
        return messages

    *earlier, answer = messages
    return (*earlier, answer._replace(text=add_thought(answer.text, row[name])))


def _add_prefill(answer: SftRow, row: Row, record: FieldRecord) -> SftRow:
    """Apply the row's `prefill` field, which `haloforge data answer` writes for a project's tasks."""
    prefill = row.get("prefill")
    if not isinstance(prefill, str) or not prefill or not answer.completion.startswith(prefill):
        return answer
    record.keep("prefill")
    return replace(answer, form=Form(prefill=prefill, fills_gap=row.get("category") == GAP_KIND))


def list_thought_fields(row: Row) -> set[str]:
    """Return the fields in which the row's messages have reasoning traces."""
    names = set()
    for conversation in filter(is_conversation, row.values()):
        for message in conversation:
            names |= {name for name in THOUGHT_FIELDS if message.get(name)}
    return names


def _list_answers(
    conversation: tuple[Message, ...], name: str, train_on: TrainOn, left_out: Counter[str]
) -> Iterator[SftRow]:
    """Yield a row for each answer of a conversation that is trained on. `name` names its fields in an error."""
    first_question = next((number for number, turn in enumerate(conversation) if turn.role == "user"), 0)
    # An assistant's greeting answers no question, so it is dropped.
    preamble = [turn for turn in conversation[:first_question] if turn.role != "assistant"]
    messages = _join_answers((*preamble, *conversation[first_question:]))

    def has_question(number: int) -> bool:
        is_follow_up = number > first_question + 1
        return is_follow_up or not NO_QUESTION.fullmatch(messages[number - 1].text)

    # Each list filters the one before it, and the user is warned of every filter that drops something.
    replies = [number for number, turn in enumerate(messages) if turn.role == "assistant"]
    asked = [number for number in replies if any(turn.role == "user" for turn in messages[:number])]
    answers = [number for number in asked if messages[number - 1].role in ("user", "tool")]
    weighted = [number for number in answers if messages[number].weight]
    non_empty = [number for number in weighted if messages[number].text.strip() or messages[number].calls]
    usable = [number for number in non_empty if has_question(number)]
    if not answers:
        raise BadInput(f"{name}: there is no answer of the assistant to learn")

    weights = {turn.weight for turn in conversation if turn.role == "assistant"}
    omissions = {
        "an empty answer": len(weighted) > len(non_empty),
        "an answer to a question without a word": len(non_empty) > len(usable),
        "an answer marked with weight 0 or train false": 0 in weights,
        "a weight other than 0 and 1 (its answer counts as 1)": bool(weights - {0, 1, None}),
        "an answer that follows no question": len(preamble) < first_question or len(replies) > len(answers),
        "a question without an answer": messages[-1].role == "user",
    }
    left_out.update(reason for reason, applies in omissions.items() if applies)

    trained = usable if train_on == "all" else usable[-1:]
    for number in trained:
        (*before, question), tool_turns = split_tool_turns([turn.to_turn() for turn in messages[:number]])
        answer = messages[number]
        yield SftRow(question.text, answer.text, tuple(before), tool_use=ToolUse(turns=tool_turns), calls=answer.calls)


def is_task(row: Row) -> bool:
    """Whether the row needs its dataset's own reader. In LeetCodeDataset, for example, `prompt` is test code."""
    set_format = find_set_format(row)
    if set_format is None or read_first_field(row, CONVERSATION_FIELDS):
        return False
    return set_format.name == "LeetCodeDataset" or find_pair(row) is None


def add_sql_schema(row: Row, folder: Path, hidden: Collection[str], record: FieldRecord) -> Row:
    """Add the schema to a SQL task's prompt, as RAFT does. Any other row is returned unchanged."""
    written_answer_fields = (*CONVERSATION_FIELDS, *QUESTION_FIELDS_BY_ANSWER.keys() - {"reference"})
    if not is_sql_row(row) or read_first_field(row, written_answer_fields):
        return row

    row = format_prompt_row(_import_task(row, folder, hidden, record))
    row.pop("query", None)
    return row


def _import_task(row: Row, folder: Path, hidden: Collection[str], record: FieldRecord) -> Task:
    """Import the row as a task, and note the fields that SFT uses of one. Its tests are not among them."""
    task, task_record = import_task(row, folder, ImportOptions(hidden=hidden))
    for name, became in task_record.became.items():
        if became in _SHOWN_OF_A_TASK:
            record.note(became, name)
        elif became in ("reference", "solution to learn from") and not read_first_field(
            row, ("response", "completion")
        ):
            record.note("completion", name)
    record.move("prompt")
    return task


def _read_task(row: Row, hidden: Collection[str], record: FieldRecord) -> Row:
    """Convert a task of a public dataset to a question with its reference answer."""
    task = name_function(_import_task(row, Path(), hidden, record))
    prompt_fields = {"prompt": format_messages(task.conversation)}
    answer_field = read_first_field(row, ("response", "completion"))
    if answer_field:
        record.note("completion", answer_field)
        return {**prompt_fields, "completion": row[answer_field]}

    task = add_solution(task)
    if task.reference is None and not row.keys() & {"solutions", "canonical_solution"}:
        raise BadInput(f'the row is a task of {task.origin.set_name} without an answer to learn; add "reference"')
    if task.reference is None:
        return {**prompt_fields, "completion": ""}
    return {**prompt_fields, "reference": task.reference.replace("\r\n", "\n"), "language": task.language}


def _repeats(value: object, messages: tuple[Message, ...]) -> bool:
    """Tell whether a field merely repeats a part of the conversation, or all of it as one text."""
    if not isinstance(value, str):
        return False
    is_part = any(value.strip() in turn.text for turn in messages)
    return is_part or all(turn.text.strip() in value for turn in messages)


def _join_answers(messages: tuple[Message, ...]) -> tuple[Message, ...]:
    """Merge consecutive assistant messages into one, preferring those that are trained on."""
    joined: list[Message] = []
    for turn in messages:
        if joined and turn.role == joined[-1].role == "assistant":
            both = (joined.pop(), turn)
            kept = [message for message in both if message.weight] or both
            text = "\n\n".join(message.text for message in kept if message.text.strip())
            turn = kept[0]._replace(text=text, calls=both[0].calls + both[1].calls)
        joined.append(turn)
    return tuple(joined)
