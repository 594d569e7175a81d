"""Finds the model's answer in a row that another tool has written, and the task that the row names."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.core.records import Answer, Task
from haloforge.judge.importers.guesses.messages import is_conversation, parse_turns
from haloforge.judge.importers.shapes import find_set_format
from haloforge.judge.profiles import get_profile
from haloforge.judge.tasks.values import Row

TASK_KEYS = ("task_id", "prompt_id", "id")
"""The keys by which a row names its task. `id` may also be the answer's own id."""
ANSWER_FIELDS = ("completion", "code", "solution")
"""The fields that may hold the answer, by priority: raw model text, extracted code, or a dataset's solution."""
_REPLY_FIELD = re.compile(
    r"(?:\w+_)?(?:completion|response|reply|generation|prediction|pred)s?"
    r"|(?:generated|model)_(?:code|text|solution)|(?:generated|model|raw)_(?:answer|output)"
)
"""Names of the fields in which other tools keep a model's answers."""
_MAY_BE_ANSWER = re.compile(rf"{_REPLY_FIELD.pattern}|answer|output")
"""Also matches `answer` and `output`, which may hold either a model's answer or the expected one."""
_SIGNS_OF_CODE = re.compile(r"```|#include|\bdef \w+\(|\breturn\b.*[;}]")


def describe_named_task(row: Row) -> str:
    """Return `RowAnswer.named_task`, such as "task_id 'HumanEval/3'"."""
    if row.get("tests_kind") is not None:
        return ""
    for key in ("task_id", "prompt_id"):
        if row.get(key) is not None:
            return f"{key} {quote_text(row[key])}"
    return ""


def choose_answer_field(row: Row) -> str:
    """Return the name of the field to judge.

    Raises BadInput if there is none, or if the field may be the dataset's own solution and not a model's answer.
    """
    answer_fields = [name for name in ANSWER_FIELDS if name in row]
    if not answer_fields:
        raise BadInput(
            'the row has no answer: "code" (judged as it stands) or "completion" (raw model text) is missing; it has '
            + (", ".join(map(quote_text, row)) or "nothing")
        )

    # Some datasets, such as MBPP, keep their own solution in `code`. Another answer field then takes priority.
    candidates = ("completion", "solution", *filter(_MAY_BE_ANSWER.fullmatch, row))
    other_field = next((name for name in candidates if name in row), "")
    shape = find_set_format(row) if other_field and "code" in row else None
    if shape and get_profile(shape.name).solutions == "code":
        if other_field in answer_fields:
            return other_field
        raise BadInput(
            f'"code" is {shape.name}\'s own solution; call "{other_field}" "completion" to judge it, or remove it'
        )

    if "completion" in answer_fields and row.get("code") is None:  # `solution` may then be the dataset's own
        return "completion"

    chosen = next((name for name in answer_fields if row[name] is not None), answer_fields[0])
    reply = _find_other_reply(row) if chosen == "solution" else ""
    if reply:
        raise BadInput(
            f'the row has "solution" and "{reply}", which differ, so "solution" may be the task\'s own; call the one '
            'to judge "completion"'
        )
    return chosen


def _find_other_reply(row: Row) -> str:
    """Return a field with a model's reply that does not contain the row's `solution`, or "" if there is none."""
    solution = _squeeze(str(row["solution"] or ""))
    for name, value in _list_replies(row):
        if solution not in _squeeze(str(value)):
            return name
    return ""


def _list_replies(row: Row) -> Iterator[tuple[str, Any]]:
    """Yield the name and the value of each field that holds a model's reply."""
    for name, value in row.items():
        if not isinstance(value, str | list | dict | None):
            continue
        is_answer_with_code = _MAY_BE_ANSWER.fullmatch(name) and _SIGNS_OF_CODE.search(str(value))
        if _REPLY_FIELD.fullmatch(name) or is_answer_with_code:
            yield name, value
        elif name == "messages" and is_conversation(value):
            last_turn = parse_turns(value, name)[-1]
            if last_turn.role == "assistant":
                yield name, last_turn.text


def _squeeze(code: str) -> str:
    """Return the code without blanks and fences. Each line keeps its end, so `n // 2` is no part of `n // 20`."""
    lines = ("".join(line.split()).strip("`") for line in code.splitlines())
    return "".join(f"{line}\n" for line in lines if line)


def is_program(field: str, text: str, entry_point: str | None) -> bool:
    """Whether an answer is a whole program, as EvalPlus's `solution`, and not a function's body or a model's reply."""
    if field != "solution":
        return field == "code"
    is_body = text.lstrip("\r\n")[:1].isspace() or (entry_point or "") not in text
    return not is_body and not has_fences(text)


def has_fences(answer: str) -> bool:
    """Return whether the answer has fences. If they are only in a program's strings, extraction leaves it intact."""
    return re.search(r"^[ \t]*(?:```|~~~)", answer, re.M) is not None


def list_other_answers(row: Row, unread: Iterable[str], judged_field: str, answer: Answer) -> list[str]:
    """Return the fields that may hold another answer than the one that is judged."""
    expected_answer_field = "answer" if answer.task.solution else ""
    others = {*unread, "code"} - {judged_field, expected_answer_field}
    candidates = [name for name in others if name in ANSWER_FIELDS or _MAY_BE_ANSWER.fullmatch(name)]
    return [name for name in candidates if row.get(name) and row[name] != answer.text]


def find_named_task(row: Row, tasks: Mapping[str, Task]) -> Task:
    present_keys = [key for key in TASK_KEYS if row.get(key) is not None]
    for key in present_keys:
        if str(row[key]) in tasks:
            return tasks[str(row[key])]

    first_id = quote_text(next(iter(tasks)))
    expected = (
        f"one of the {len(tasks)} prompts, such as {first_id}" if len(tasks) > 1 else f"the only prompt, {first_id}"
    )
    if not present_keys:
        raise BadInput(f'"task_id" is missing; it must name the prompt that this is an answer to: {expected}')
    raise BadInput(
        f"{present_keys[0]} is {quote_text(row[present_keys[0]])}, but there is no prompt with this id; "
        f"expected {expected}"
    )
