"""Reads tasks from rows, naming the file and line of each error.

It reads haloforge's own fields and, through `shapes`, those of public datasets (docs/reference/tasks.md). A row whose
tests cannot be read is refused, so that no task silently goes unverified. Rows with answers are read in answers.py, and
file formats in files.py. writing.py turns tasks back into rows; other packages import its functions from here.
"""

from __future__ import annotations

import logging
import re
import shlex
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Literal

from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.core.records import MIN_CPU_S, REWARD_KIND, Origin, Task, ToolUse, Turn
from haloforge.judge.importers import shapes
from haloforge.judge.importers.guesses import checks, fields, final_answers
from haloforge.judge.importers.guesses.field_names import OWN_FIELDS
from haloforge.judge.importers.guesses.messages import (
    CONVERSATION_FIELDS,
    ends_with_answer,
    is_conversation,
    parse_turns,
    split_tool_turns,
)
from haloforge.judge.importers.guesses.plain import convert_types, drop_table_nulls, make_plain_row
from haloforge.judge.importers.guesses.row_warnings import UnknownKeys, UntestedRows, refuse_misspelt_keys
from haloforge.judge.importers.guesses.templates import END_MARKS, unwrap_prompt
from haloforge.judge.importers.guesses.tool_use import parse_schemas
from haloforge.judge.importers.guesses.unread_tests import UnreadTests, find_own_name, refuse_blank_answer
from haloforge.judge.importers.shapes.common import add_starter
from haloforge.judge.importers.shapes.image_questions import name_images, read_question
from haloforge.judge.importers.sources.files import Row, parse_structure
from haloforge.judge.importers.sources.sources import fetch_if_on_hub, find_base_folder, read_source_rows
from haloforge.judge.kinds.line_repair.rows import REPAIR_FIELDS, parse_repair
from haloforge.judge.kinds.project import places
from haloforge.judge.kinds.project.keys import hide_project_keys
from haloforge.judge.kinds.sql import rows as sql_rows
from haloforge.judge.profiles import PROFILES
from haloforge.judge.tasks import compare, image_files
from haloforge.judge.tasks.bad_rows import BadRows
from haloforge.judge.tasks.writing import compute_content_digest
from haloforge.judge.tasks.writing import format_placeless_row as format_placeless_row
from haloforge.judge.tasks.writing import format_prompt_row as format_prompt_row
from haloforge.judge.tasks.writing import write_prompts as write_prompts

_log = logging.getLogger(__name__)

_QUESTION_FIELDS = ("question", "problem", "instruction", "text")
"""The fields that may hold the question if a row for a custom verifier has no `prompt`."""

KeepUnread = bool | Literal["all"]
"""How much of a row is left to a custom verifier.

True leaves it the fields that haloforge cannot read as a task. "all" leaves everything but the question, for a reward
function.
"""


def read_prompts(
    path: str | Path,
    untested: Literal["allow", "warn", "refuse"] = "warn",
    keep_unread: KeepUnread = False,
    bad: BadRows | None = None,
) -> list[Task]:
    """Read the tasks of a file, or of any other source (sources.py), in order. Drop duplicates with a warning.

    A row without `id` gets a digest of what it holds, so the id does not depend on its place.

    Args:
        untested: what happens where some rows have tests and others none, or where lists of tests are empty, and the
            rows do not say that this is meant (`"tests_kind": "compile_only"`).
        keep_unread: accept rows that only a verifier of your own can judge, by a field such as `gold_query`.
            "all" reads them for a reward function.
        bad: gets all rows that cannot be read, and refuses them or leaves them out. Without it the first is refused.

    Raises:
        BadInput: the file is missing or has no task, a row is no JSON object, a field has another type than
            it should, two different tasks have one id. The message has the file and the line.
    """
    path = fetch_if_on_hub(path)
    folder = find_base_folder(path)
    tasks: dict[str, Task] = {}
    first_places: dict[str, str] = {}
    digests: set[str] = set()
    duplicates = 0
    unknown_keys = UnknownKeys(path)
    untested_rows = UntestedRows(path)
    bad_rows: dict[str, str] = {}

    def report_bad_row(place: str, reason: str) -> None:
        if bad is None:
            raise BadInput(f"{path}, {place}: {reason}")
        bad_rows[f"{path}, {place}"] = reason

    for place, row in read_source_rows(path, "prompts", report_bad_row):
        if bad and bad.is_enough(bad_rows):
            break
        try:
            task = parse_prompt(row, folder, keep_unread)
            refuse_misspelt_keys(row, task)
        except BadInput as e:
            report_bad_row(place, str(e))
            continue

        if not task.is_scored:
            unknown_keys.add(place, row, task.metadata)
        untested_rows.add(place, row, task)
        if tasks.get(task.id, task) != task:
            raise BadInput(
                f"{path}, {place}: id {quote_text(task.id)} is also that of {first_places[task.id]}, "
                "but the two rows differ; give each prompt its own id"
            )

        digest = compute_content_digest(task)
        if digest in digests:
            duplicates += 1
            continue
        digests.add(digest)
        tasks[task.id] = task
        first_places[task.id] = place

    if bad_rows and not tasks:
        place, reason = next(iter(bad_rows.items()))
        raise BadInput(f"{place}: {reason}")
    if bad:
        bad.settle(bad_rows)
    if not tasks:
        raise BadInput(f'the prompts file {path} has no prompts; a row is a JSON object with a "prompt"')

    if duplicates:
        _log.warning("%s: %d rows repeat an earlier row and are left out", path, duplicates)
    shapes.report_sets(path, Counter(task.origin.set_name for task in tasks.values()))
    untested_rows.report(untested)
    return fill_columns([*tasks.values()])


def fill_columns(tasks: Sequence[Task]) -> list[Task]:
    """Give each reward function's task None in the columns that only other rows have, as `datasets.Dataset` does."""
    columns: Row = {}
    for task in tasks:
        if task.is_scored:
            columns |= dict.fromkeys(task.metadata)
    return [replace(task, metadata=columns | task.metadata) if task.is_scored else task for task in tasks]


EVALUATION_KEY = "evaluation_only"
"""The key that marks a row as not for training."""


def refuse_evaluation_data(marked: int, rows: int, path: str | Path, key: str) -> None:
    """Raise BadInput if any training rows are marked as evaluation-only.

    Args:
        marked: the number of marked rows.
        rows: the number of all rows.
        key: the setting that would accept them, for the message.
    """
    if marked:
        raise BadInput(
            f"{marked} of {rows} rows of {path} are for evaluation only ({EVALUATION_KEY}): a model that has seen them "
            f"cannot be measured with them any more. Take other rows, or set {key}: true"
        )


def parse_prompt(row: Row, folder: Path = Path(), keep_unread: KeepUnread = False) -> Task:
    """Parse one row into a Task.

    Args:
        folder: where the row's images are, if it names them by relative paths.
        keep_unread: see `read_prompts`.

    Raises:
        BadInput: a field is invalid. The message names it, its value, and what was expected.
    """
    if name := _find_field_with_answer(row):
        raise BadInput(
            f"{name} ends with the answer: the row is for haloforge sft train. Tasks have a question and tests; "
            "haloforge data prepare writes them with --format prompts"
        )
    task = parse_task(row, folder, keep_unread)
    if not task.text.strip():
        field_names = ", ".join(map(quote_text, row)) or "nothing"
        raise BadInput(f'the row has no text: "prompt" (or "text") is missing or empty; it has {field_names}')
    return task


def _find_field_with_answer(row: Row) -> str:
    """Return the name of the prompt's field if it already ends with the answer; otherwise ""."""
    if row.get("prompt"):
        prompt = row["prompt"]
        # an open last turn is only a prefill
        is_closed = isinstance(prompt, str) and prompt.rstrip().endswith(END_MARKS)
        return "prompt" if is_closed and ends_with_answer(prompt) else ""

    row = read_question(row)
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


def name_function(task: Task) -> Task:
    """Return the task with its function's signature added to the prompt, if its dataset leaves that out."""
    starter = task.origin.starter
    return task if starter in task.text else replace(task, text=add_starter(task.text, starter))


def add_solution(task: Task) -> Task:
    """Return the task with a reference, if it has none: its dataset's first solution, or else its row's `solution`."""
    if task.is_scored or task.reference:
        return task
    solution = task.origin.solution or task.metadata.get("solution")
    if not solution or not isinstance(solution, str):
        return task
    return replace(task, reference=solution, language=task.language or task.origin.solution_language)


def parse_task(row: Row, folder: Path = Path(), keep_unread: KeepUnread = False) -> Task:
    """Like `parse_prompt`, but the prompt may be missing, because the row of an answer needs none."""
    row = hide_project_keys(row, folder)
    if keep_unread == "all":
        return _parse_question_only(convert_types(row), folder, REWARD_KIND)

    null_fields = dict.fromkeys(row)
    row = make_plain_row(row)
    try:
        task = _parse_sql_row(row, folder) if sql_rows.is_sql_row(row) else _parse_plain_row(row, folder)
        if not task.has_checks and not checks.says_no_tests(row):
            refuse_blank_answer(null_fields | row)
        return task
    except BadInput as e:
        has_unread_tests = isinstance(e, UnreadTests)
        if not keep_unread:
            names = find_own_name(row) if has_unread_tests else None
            if names is None:
                raise
            return _parse_renamed_row(row, folder, *names)
        reason = str(e)

    # Leave the row to a custom verifier. Read all but its tests if possible, or else only its question.
    if has_unread_tests:
        with suppress(BadInput):
            task = _parse_plain_row(row | {"tests_kind": "compile_only"}, folder)
            return replace(task, origin=replace(task.origin, unread_tests=reason))
    return replace(_parse_question_only(row, folder, "compile_only"), origin=Origin(unread_tests=reason))


def _parse_renamed_row(row: Row, folder: Path, name: str, own_name: str) -> Task:
    """Parse a row whose field `name` means haloforge's `own_name`."""
    other_fields = {key: value for key, value in row.items() if key != name}
    try:
        return _parse_plain_row(other_fields | {own_name: row[name]}, folder)
    except BadInput as e:
        raise BadInput(f'{name!r} is read as "{own_name}", but {e}') from e


def _parse_sql_row(row: Row, folder: Path) -> Task:
    without_sql = _parse_plain_row(sql_rows.remove_sql_fields(row), folder)
    task = sql_rows.add_sql_fields(without_sql, row, folder)
    # If the id was generated from the content, generate it again, now with the SQL fields.
    if without_sql.id == compute_content_digest(without_sql):
        task = replace(task, id=compute_content_digest(task))
    return sql_rows.drop_personal_examples(task)  # last, so that generated ids are those which stored runs have


def _parse_question_only(row: Row, folder: Path, tests_kind: str) -> Task:
    """Read only what the model is shown. The whole row becomes the `metadata`, whatever its columns are called."""
    prompt_row = drop_table_nulls(row)
    if "prompt" not in prompt_row:
        question = next((prompt_row[name] for name in _QUESTION_FIELDS if isinstance(prompt_row.get(name), str)), "")
        prompt_row = prompt_row | {"prompt": question}

    text, before, tool_use = _parse_question(prompt_row)
    images = image_files.parse_images(prompt_row, folder)
    task = Task(
        id=fields.read_name(prompt_row, "id", "task_id") or "",
        text=name_images(text, len(images)),
        tests_kind=tests_kind,
        before=before,
        few_shot=_parse_few_shot({"few_shot": prompt_row.get("few_shot")}),
        images=images,
        metadata=dict(row),
        tool_use=tool_use,
    )
    return task if task.id else replace(task, id=compute_content_digest(task))


def _parse_plain_row(row: Row, folder: Path) -> Task:
    shape = shapes.find_set_format(row)
    original_row = row
    row = shapes.translate_row(row, shape)
    cflags = fields.read_text_field(row, "cflags")
    text, before, tool_use = _parse_question(row)
    reference, reference_turns = _parse_reference(row)

    images = image_files.parse_images(row, folder)
    solution = image_files.parse_solution(row) if images else None
    answer_field = "" if images else final_answers.find_answer_field(row)
    if answer_field:
        solution = final_answers.parse_solution(row, answer_field, text)
    place = places.parse_place(row, folder)
    repair = parse_repair(row)

    # The fields that are not read become the task's metadata.
    read_fields: tuple[str, ...] = OWN_FIELDS
    if images:
        read_fields += image_files.IMAGE_FIELDS
    if place:
        read_fields += ("place",)
    if answer_field:
        read_fields += (answer_field, "metric")
    if repair:
        read_fields += REPAIR_FIELDS
    metadata = {key: value for key, value in row.items() if key not in read_fields}

    task = Task(
        id=fields.read_name(row, "id", "task_id") or "",
        text=name_images(text, len(images)),
        language=fields.read_text_field(row, "language"),
        entry_point=fields.read_text_field(row, "entry_point") or None,
        time_limit_s=fields.read_positive_field(row, "time_limit_s", float, MIN_CPU_S),
        memory_mb=fields.read_positive_field(row, "memory_mb", int),
        compare=fields.read_text_field(row, "compare"),
        validator_flags=fields.read_text_field(row, "validator_flags"),
        cflags=cflags,
        checker=checks.parse_checker(row),
        reference=reference,
        reference_turns=reference_turns,
        tool_use=tool_use,
        other_references=fields.read_texts_field(row, "other_references"),
        in_process=fields.read_bool_field(row, "in_process"),
        before=before,
        few_shot=_parse_few_shot(row),
        images=images,
        solution=solution,
        place=place,
        repair=repair,
        graded_as=_parse_profile(row),
        origin=shapes.find_origin(original_row, shape),
        metadata=metadata,
        **({} if solution else checks.parse_checks(row, read_fields)),
    )

    empty_field = "" if task.has_checks else checks.find_empty_field(original_row)
    if empty_field:
        task = replace(task, origin=replace(task.origin, empty_field=empty_field))
    _check_settings(task)
    return task if task.id else replace(task, id=compute_content_digest(replace(task, tests_output=None)))


def _check_settings(task: Task) -> None:
    """Raise BadInput if the comparison rule does not fit the expected outputs, or the compiler flags do not parse."""
    if not task.checker:  # a checker replaces the comparison rule, and may have flags of its own
        rule = compare.find_rule(task)
        for expected in filter(None, (*(case.expected_stdout for case in task.cases), task.tests_output)):
            if reason := compare.explain_unusable(expected, rule):
                raise BadInput(f"compare is {task.compare!r}, and a test's {reason}")

    try:
        shlex.split(task.cflags or "")
    except ValueError as e:
        raise BadInput(f"cflags is {task.cflags!r}: {e}") from e


def _parse_profile(row: Row) -> str:
    value = fields.read_text_field(row, "graded_as") or ""
    name = next((name for name in PROFILES if name.lower() == value.lower()), "")
    if value and not name:
        raise BadInput(f"graded_as is {value!r}; choose one of {', '.join(PROFILES)}")
    return name


def _parse_few_shot(row: Row) -> tuple[Turn, ...]:
    """Read the field `few_shot`, formerly `help`: a text, or a list of messages."""
    name = "few_shot" if isinstance(row.get("few_shot"), str | list) else "help"
    if is_conversation(row.get(name)):
        return parse_turns(row[name], name)
    text = fields.read_text_field(row, name)
    return (Turn("user", text),) if text and text.strip() else ()


def _parse_reference(row: Row) -> tuple[str | None, tuple[Turn, ...]]:
    """Return the reference solution and, if it is a list of messages, the calls and results that lead to it."""
    if not is_conversation(row.get("reference")):
        return fields.read_text_field(row, "reference", "canonical_solution") or None, ()
    return split_reference(parse_turns(row["reference"], "reference"))


def split_reference(turns: Sequence[Turn]) -> tuple[str, tuple[Turn, ...]]:
    """Split the messages of a reference episode into its answer and the turns before. Raises BadInput."""
    kinds = " ".join("call" if turn.calls else turn.role for turn in turns)
    if not re.fullmatch("(call (tool )+)*assistant", kinds):
        raise BadInput(
            f"the reference has the messages {', '.join(turn.role for turn in turns)}; expected the assistant's tool "
            "calls, each turn followed by its results, and then its answer"
        )
    return turns[-1].text, tuple(turns[:-1])


def _parse_question(row: Row) -> tuple[str, tuple[Turn, ...], ToolUse]:
    """Return the user's last message, the messages before it, and what tools add to them."""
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
    unwrapped = unwrap_prompt(turns[-1].text)
    if unwrapped:
        turns = (*turns[:-1], *unwrapped)

    tool_use = ToolUse(parse_schemas(row), tool_turns)
    *before, last = turns
    if last.role == "assistant" and before:  # a prefill; its thought marks are left to the model's own template
        prefill = re.sub(r"</?think>", "", last.text).lstrip()
        question = before.pop().text
        text = f"{question}\n\n{prefill}" if prefill else question
        return text, tuple(before), tool_use
    return last.text, tuple(before), tool_use
