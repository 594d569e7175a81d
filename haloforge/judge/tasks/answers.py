"""Reads rows of answers. Each answer's task is in its own row, or in a prompts file.

for answer in read_answers("samples.jsonl", read_prompts("HumanEval.jsonl")): …
"""

from __future__ import annotations

import logging
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import count
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.core.records import Answer, Task
from haloforge.judge.importers.guesses.messages import is_conversation, parse_turns
from haloforge.judge.importers.guesses.plain import make_plain_row
from haloforge.judge.importers.guesses.row_warnings import UnknownKeys, UntestedRows, refuse_misspelt_keys
from haloforge.judge.importers.shapes import find_set_format, report_sets
from haloforge.judge.importers.sources.files import shorten
from haloforge.judge.importers.sources.sources import fetch_if_on_hub, find_base_folder, read_source_rows
from haloforge.judge.profiles import get_profile
from haloforge.judge.tasks.prompts import KeepUnread, fill_columns, parse_task
from haloforge.judge.tasks.typed import has_fences

_log = logging.getLogger(__name__)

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


@dataclass(frozen=True, slots=True)
class RowAnswer(Answer):
    """An answer from a file. If its row gives a whole program and no `completion`, it is judged without extraction."""

    place: str = ""
    """Where its row is, such as "line 12"."""
    named_task: str = ""
    """The row's reference to a task that may be elsewhere, for messages; empty if the row has its own `tests_kind`."""
    field: str = ""
    """The field that it was read from."""


@dataclass(frozen=True, slots=True)
class UnusableRow:
    """A row that cannot be judged."""

    id: str
    """The id of the row, or its place if it has none or another row has the same."""
    place: str
    reason: str


def read_answers(
    path: str | Path,
    known_tasks: Iterable[Task] = (),
    on_bad: Callable[[UnusableRow], None] | None = None,
    untested: bool = False,
    keep_unread: KeepUnread = False,
) -> list[RowAnswer]:
    """Read the answers of a file, in order.

    A row without `id` is named by its task and a counter ("HumanEval/3#0"), or else by its place ("line 12").

    Args:
        known_tasks: those that rows name by `task_id` (or `id`).
        on_bad: called for a bad row, which is then left out.
        untested: accept answers to tasks whose lists of tests are empty.
        keep_unread: see `read_prompts`.

    Raises:
        BadInput: the file cannot be read. Without `on_bad`, also if a row is bad or repeats an earlier id.
    """
    path = fetch_if_on_hub(path)
    folder = find_base_folder(path)
    tasks = {task.id: task for task in known_tasks}
    answers: dict[str, RowAnswer] = {}
    places: dict[str, str] = {}
    counts: dict[str, Iterator[int]] = defaultdict(count)
    ignored_fields: dict[tuple[str, str], str] = {}  # (judged field, ignored field) → first place
    unknown_keys = UnknownKeys(path)
    untested_rows = UntestedRows(path)

    def report_bad_row(place: str, reason: str, id: object = None) -> None:
        if on_bad is None:
            raise BadInput(f"{path}, {place}: {reason}")
        name = str(id) if isinstance(id, str | int) else ""
        if not name or name in places:
            name = place
        places[name] = place
        on_bad(UnusableRow(name, place, reason))

    for place, row in read_source_rows(path, "input", report_bad_row if on_bad else None):
        try:
            answer = replace(parse_answer(row, tasks, folder, keep_unread), place=place)
            empty_field = answer.task.origin.empty_field
            if empty_field and not untested:
                raise BadInput(
                    f"{empty_field} of its task is empty, so a wrong answer would count as good; add tests, or "
                    '"tests_kind": "compile_only" if answers need only compile'
                )
            if row.get("id") is None and row.get("task_id") is None:
                answer = replace(answer, id=place)
            elif row.get("id") is None:
                name = str(row["task_id"])
                answer = replace(answer, id=f"{name}#{next(counts[name])}")
            if not tasks:
                refuse_misspelt_keys(row, answer.task)
            if answer.id in places:
                raise BadInput(
                    f"id {quote_text(answer.id)} is also that of {places[answer.id]}; give each answer its own id"
                )
        except BadInput as e:
            report_bad_row(place, str(e), row.get("id"))
            continue

        answers[answer.id] = answer
        places[answer.id] = place
        if answer.task.is_scored:  # only the reward function knows what its columns mean
            continue

        # Note likely mistakes: misspelt keys, a second field that looks like an answer, and missing tests.
        unread_fields = row if tasks else answer.task.metadata
        unknown_keys.add(place, row, unread_fields)
        expected_answer_field = "answer" if answer.task.solution else ""
        for other_field in {*unread_fields, "code"} - {answer.field, expected_answer_field}:
            may_be_answer = other_field in ANSWER_FIELDS or _MAY_BE_ANSWER.fullmatch(other_field)
            if may_be_answer and row.get(other_field) and row[other_field] != answer.text:
                ignored_fields.setdefault((answer.field, other_field), place)
        if not tasks:
            untested_rows.add(place, row, answer.task)

    for (judged_field, other_field), place in ignored_fields.items():
        _log.warning('%s, %s and any like it: "%s" is judged, and "%s" is not', path, place, judged_field, other_field)
    if not tasks:
        report_sets(path, Counter(answer.task.origin.set_name for answer in answers.values()))
    untested_rows.report("warn")

    if tasks:
        return list(answers.values())
    filled_tasks = fill_columns([answer.task for answer in answers.values()])
    return [replace(answer, task=task) for answer, task in zip(answers.values(), filled_tasks, strict=True)]


def parse_answer(
    row: dict[str, Any], tasks: Mapping[str, Task] | None = None, folder: Path = Path(), keep_unread: KeepUnread = False
) -> RowAnswer:
    """Parse one row into an answer. If `tasks` is given, the row must name one of them, and only that is used.

    Raises:
        BadInput: no answer; a task that `tasks` lacks; a bad field.
    """
    answer_field = _choose_answer_field(row)
    if row[answer_field] is None:  # a truncated thought, or no extracted code
        row = row | {answer_field: ""}

    task = _find_named_task(row, tasks) if tasks else None
    if task is None and keep_unread == "all":
        task = parse_task({key: value for key, value in row.items() if key != answer_field}, folder, keep_unread)
    if task:
        row = {"prompt": task.text} | row
    row = dict.fromkeys(row) | make_plain_row(row)  # the nulls show whether an expected answer was left blank

    text = row.get(answer_field)
    if not isinstance(text, str):
        raise BadInput(f"{answer_field} is {shorten(text)}; expected a text")
    if task is None:
        task_row = {key: value for key, value in row.items() if key not in ("code", "completion", answer_field)}
        task = parse_task(task_row, folder, keep_unread)

    row_id = row["id"] if row.get("id") is not None else row.get("task_id")
    id = str(row_id if row_id is not None else task.id)
    is_program = answer_field == "code" or (answer_field == "solution" and _is_whole_program(text, task))
    return RowAnswer(text, task, is_program, id, named_task=_describe_named_task(row), field=answer_field)


def _describe_named_task(row: dict[str, Any]) -> str:
    """Return `RowAnswer.named_task`, such as "task_id 'HumanEval/3'"."""
    if row.get("tests_kind") is not None:
        return ""
    for key in ("task_id", "prompt_id"):
        if row.get(key) is not None:
            return f"{key} {quote_text(row[key])}"
    return ""


def _choose_answer_field(row: dict[str, Any]) -> str:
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


def _find_other_reply(row: dict[str, Any]) -> str:
    """Return a field with a model's reply that does not contain the row's `solution`, or "" if there is none."""
    solution = _squeeze(str(row["solution"] or ""))
    for name, value in _list_replies(row):
        if solution not in _squeeze(str(value)):
            return name
    return ""


def _list_replies(row: dict[str, Any]) -> Iterator[tuple[str, Any]]:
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


def _is_whole_program(solution: str, task: Task) -> bool:
    """Whether `solution` is a whole program, as in EvalPlus, and not a function's body or a model's full reply."""
    is_body = solution.lstrip("\r\n")[:1].isspace() or (task.entry_point or "") not in solution
    return not is_body and not has_fences(solution)


def _find_named_task(row: dict[str, Any], tasks: Mapping[str, Task]) -> Task:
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
