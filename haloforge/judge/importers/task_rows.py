"""Turns a foreign row into haloforge's own, which `tasks/rows.py` reads strictly.

A user's mapping of columns comes first, then the format of a public data set (`shapes/`), then the guesses on single
fields (`guesses/`). A row whose tests cannot be read is refused, so that no task silently goes unverified.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

from haloforge.core.errors import BadInput
from haloforge.core.records import MIN_CPU_S, REWARD_KIND
from haloforge.judge import compare
from haloforge.judge.importers import shapes
from haloforge.judge.importers.columns import Columns, map_columns
from haloforge.judge.importers.field_use import FieldRecord
from haloforge.judge.importers.guesses import checks, fields, final_answers, images, questions, sql
from haloforge.judge.importers.guesses.expected_calls import EXPECTED_CALLS, import_expected_calls
from haloforge.judge.importers.guesses.line_repairs import REPAIR_FIELDS, import_repair
from haloforge.judge.importers.guesses.plain import drop_table_nulls, make_plain_row
from haloforge.judge.importers.guesses.projects import hide_project_keys, import_place
from haloforge.judge.importers.guesses.tagged_calls import read_tagged_row
from haloforge.judge.importers.guesses.tool_use import SCHEMA_FIELDS
from haloforge.judge.importers.guesses.unread_tests import UnreadTests, find_own_name, refuse_blank_answer
from haloforge.judge.importers.shapes.image_questions import name_images
from haloforge.judge.kinds import list_kind_names, list_kinds
from haloforge.judge.profiles import PROFILES
from haloforge.judge.tasks.fields import EVALUATION_KEY, OWN_FIELDS
from haloforge.judge.tasks.values import Row, convert_types

KeepUnread = bool | Literal["all"]
"""How much of a row is left to a custom verifier.

True leaves it the fields that haloforge cannot read as a task. "all" leaves everything but the question, for a reward
function.
"""

_QUESTION_FIELDS = ("question", "problem", "instruction", "text")
"""The fields that may hold the question if a row for a custom verifier has no `prompt`."""
_GUESSED_KINDS = (*checks.KINDS_WITH_TESTS, "compile_only", "answers", "project", "sql", "line_repair", "calls")
"""The kinds whose rows may be written in several ways. Any other kind gets its fields as they are."""
_TEXT_SETTINGS = ("language", "entry_point", "compare", "validator_flags", "cflags")
_LABELS = (EVALUATION_KEY, "category", "library", "docs", shapes.OWN_KEY)
"""Fields that stay in the metadata, where haloforge reads them."""


@dataclass(frozen=True, slots=True)
class ImportOptions:
    keep_unread: KeepUnread = False
    columns: Columns = field(default_factory=dict)
    hidden: Collection[str] = ()
    """Which of `language`, `system`, `context`, `choices` and an SQL database's `values` the prompts lack.

    With `unfinished_episodes`, a reference episode without an answer is not refused.
    """


@dataclass(frozen=True, slots=True)
class ImportedRow:
    row: Row
    """haloforge's own row. Its id is "" if it is to be generated from the content."""
    record: FieldRecord
    identified_by: Row | None = None
    """The row to generate the id from, if that is another."""


def import_row(written: Row, folder: Path, options: ImportOptions) -> ImportedRow:
    """Import a row whose relative paths begin in `folder`. It need not have a prompt.

    Raises:
        BadInput: a field is invalid. The message names it, its value, and what was expected.
    """
    written = hide_project_keys(written, folder)
    if options.keep_unread == "all":
        imported = _import_question_only(convert_types(written), folder, options, REWARD_KIND)
        imported.record.note("the reward function", *written)
        return imported

    try:
        return _import_task(written, folder, options)
    except UnreadTests as e:
        if options.keep_unread:
            return _import_without_tests(written, folder, options, str(e))
        names = find_own_name(map_columns(make_plain_row(written), options.columns))
        if names is None:
            raise
        return _import_renamed(written, folder, options, *names)
    except BadInput as e:
        if options.keep_unread and not isinstance(e, questions.UnfinishedEpisode):
            return _leave_to_verifier(written, folder, options, str(e))
        raise


def has_images(written: Row, folder: Path, options: ImportOptions) -> bool:
    """Whether a row has images, in any of the places where data sets keep them. Raises BadInput for a damaged one."""
    row = map_columns(written, options.columns)
    translated = shapes.translate_row(row, shapes.find_set_format(row), FieldRecord(), {}, options.hidden)
    return bool(images.parse_images(translated, folder))


def _leave_to_verifier(written: Row, folder: Path, options: ImportOptions, reason: str) -> ImportedRow:
    """Import only the question of a row that is no task for `reason`, so that a custom verifier can judge it."""
    imported = _import_question_only(make_plain_row(written), folder, options, "compile_only")
    imported.row["origin"] = {"unread_tests": reason}
    return imported


def _import_without_tests(written: Row, folder: Path, options: ImportOptions, reason: str) -> ImportedRow:
    """Import all but the row's tests if possible, or else only its question."""
    with suppress(BadInput):
        imported = _import_task(written | {"tests_kind": "compile_only"}, folder, options)
        imported.row["origin"] = imported.row.get("origin", {}) | {"unread_tests": reason}
        return imported
    return _leave_to_verifier(written, folder, options, reason)


def _import_renamed(written: Row, folder: Path, options: ImportOptions, name: str, own_name: str) -> ImportedRow:
    """Import a row whose field `name` means haloforge's `own_name`."""
    other_fields = {key: value for key, value in written.items() if key != name}
    try:
        imported = _import_task(other_fields | {own_name: written[name]}, folder, options)
    except BadInput as e:
        raise BadInput(f'{name!r} is read as "{own_name}", but {e}') from e
    imported.record.note(own_name, name)
    return imported


def _import_question_only(written: Row, folder: Path, options: ImportOptions, tests_kind: str) -> ImportedRow:
    """Import only what the model is shown. The whole row becomes the `metadata`, whatever its columns are called."""
    record = FieldRecord()
    mapped = map_columns(written, options.columns, record)
    row = drop_table_nulls(mapped)
    if "prompt" not in row:
        name = next((name for name in _QUESTION_FIELDS if isinstance(row.get(name), str)), "")
        record.move("prompt", name)
        row = row | {"prompt": row.get(name, "")}

    own = questions.import_question(row, options.hidden, record) | _import_images(row, folder, record)
    own["prompt"] = name_images(own["prompt"], len(own.get("images", ())))
    if few_shot := questions.import_few_shot({"few_shot": row.get("few_shot", "")}, record):
        own["few_shot"] = few_shot
    own |= {"id": _import_id(row, record), "tests_kind": tests_kind, "metadata": written | mapped}
    return ImportedRow(own, record)


def _import_task(written: Row, folder: Path, options: ImportOptions) -> ImportedRow:
    record = FieldRecord()
    plain = make_plain_row(written)
    row = map_columns(plain, options.columns, record)

    # Elsewhere the tags are an ordinary part of the prompt, and the model's reply is judged as a text.
    has_functions = EXPECTED_CALLS in row or any(name in row for name in SCHEMA_FIELDS)
    if has_functions and not fields.read_bool_field(row, shapes.OWN_KEY):
        row = read_tagged_row(row)

    mapped = {name: row[name] for name, column in options.columns.items() if column in plain}
    if mapped.keys() & {"answer", "answers"}:
        row = row | {"tests_kind": "answers"}

    if sql.is_sql_row(row):
        question = _import_fields(sql.remove_sql_fields(row, record), plain, mapped, folder, options, record)
        own = sql.add_sql_fields(question, row, folder, options.hidden, record)
        # So the id does not depend on which columns count as personal.
        return ImportedRow(sql.drop_personal_examples(own), record, identified_by=own)

    own = _import_fields(row, plain, mapped, folder, options, record)
    if own["tests_kind"] == "compile_only" and not checks.says_no_tests(row):
        refuse_blank_answer(dict.fromkeys(map_columns(written, options.columns)) | row)
    return ImportedRow(own, record)


def _import_fields(row: Row, plain: Row, mapped: Row, folder: Path, options: ImportOptions, record: FieldRecord) -> Row:
    """Import a row of any kind but SQL.

    Args:
        plain: the row before its columns were mapped.
        mapped: the fields that the mapping has set.
    """
    # A data set is known by its columns as they were written. A user who says where the checks are overrules it.
    marked = plain | row if mapped else row
    shape = None if mapped.keys() & {"tests", "answer", "answers"} else shapes.find_set_format(marked)
    origin = shapes.find_origin(marked, shape, record)
    empty_field = checks.find_empty_field(row)
    row = shapes.translate_row(row, shape, record, mapped, options.hidden)

    hidden = ("system", "context") if origin.get("is_measured") else options.hidden  # a benchmark's prompt is fixed
    own = questions.import_question(row, hidden, record) | questions.import_reference(row, options.hidden, record)
    own |= _import_images(row, folder, record)
    kind_fields, read_fields = _import_checks(row, own, plain, folder, record)
    own["prompt"] = name_images(own["prompt"], len(own.get("images", ())))
    own |= _import_settings(row, record) | kind_fields | {"id": _import_id(row, record)}
    _check_settings(own)

    if empty_field and own["tests_kind"] == "compile_only":
        origin["empty_field"] = empty_field
    if origin:
        own["origin"] = origin

    # The fields that are not read become the task's metadata, also those that the mapping has set aside.
    set_aside = {name: plain[name] for name, column in options.columns.items() if not column and name in plain}
    own["metadata"] = {name: value for name, value in (set_aside | row).items() if name not in read_fields}
    record.keep(*_LABELS)
    if "category" not in row:
        record.note("category", "difficulty")
    if isinstance(own["metadata"].get("solution"), str) and "reference" not in own:
        record.note("solution to learn from", "solution")
    return own


def _import_checks(row: Row, own: Row, plain: Row, folder: Path, record: FieldRecord) -> tuple[Row, tuple[str, ...]]:
    """Return the fields of the row's kind, and the names of all fields that are no metadata."""
    read_fields: tuple[str, ...] = OWN_FIELDS
    kind_fields: Row = {}
    record.keep("tests_kind")

    kind = row.get("tests_kind")
    if kind == "calls" or (EXPECTED_CALLS in row and not kind):
        kind_fields = import_expected_calls(row, "reference" in own, record)
        return kind_fields, read_fields + list_kinds()["calls"].keys
    if kind and kind not in _GUESSED_KINDS and kind in list_kind_names():
        keys = list_kinds()[kind].keys
        record.keep(*keys)
        return {name: row[name] for name in ("tests_kind", *keys) if name in row}, read_fields + keys

    if "images" in own:
        read_fields += images.IMAGE_FIELDS
        kind_fields = images.import_answers(row, record)
    elif answer_field := final_answers.find_answer_field(row):
        read_fields += (answer_field, "metric")
        kind_fields = final_answers.import_answers(row, answer_field, own["prompt"], record)
    if kind_fields:
        return kind_fields | {"tests_kind": "answers"}, read_fields

    if place := import_place(row, folder):
        read_fields += ("place",)
        kind_fields = {"place": place}
        record.keep("place", "source")
    elif kind_fields := import_repair(row):
        read_fields += REPAIR_FIELDS
        record.keep(*REPAIR_FIELDS)

    # A field that repeats the tests as they were written has no further ones, although a set's reader rewrites them.
    written_tests = [plain[name] for name, became in record.became.items() if became == "tests" and name in plain]
    copies = tuple(name for name, value in row.items() if value in written_tests) if written_tests else ()
    record.note("tests", *copies)
    return kind_fields | checks.import_checks(row, read_fields + copies, record), read_fields


def _import_id(row: Row, record: FieldRecord) -> str:
    record.note("id", fields.read_first_field(row, ("id", "task_id")) or "id")
    return fields.read_name(row, "id", "task_id") or ""


def _import_images(row: Row, folder: Path, record: FieldRecord) -> Row:
    files = images.parse_images(row, folder)
    if not files:
        return {}
    record.note("images", "image", "images")
    return {"images": [{"path": image.path, "digest": image.digest} for image in files]}


def _import_settings(row: Row, record: FieldRecord) -> Row:
    """Return the fields that rows of every kind may have."""
    settings: Row = {name: fields.read_text_field(row, name) for name in _TEXT_SETTINGS if name in row}
    settings |= {name: read(row) for name, read in _SETTING_READERS.items() if name in row}
    record.keep(*settings)

    settings["few_shot"] = questions.import_few_shot(row, record) or None
    settings["entry_point"] = settings.get("entry_point") or None
    return {name: value for name, value in settings.items() if value is not None}


def _check_settings(own: Row) -> None:
    """Raise BadInput if the comparison rule does not fit the expected outputs, or the compiler flags do not parse."""
    has_own_rule = "compare" in own or "validator_flags" in own
    if has_own_rule and "checker" not in own:  # a checker replaces the rule, and may have flags of its own
        rule = compare.parse_rule(own.get("compare"), own.get("validator_flags"))
        cases = own["tests"] if own["tests_kind"] == "stdio" else ()
        for expected in filter(None, (*(case["output"] for case in cases), own.get("expected_output"))):
            if reason := compare.explain_unusable(expected, rule):
                raise BadInput(f"compare is {own.get('compare')!r}, and a test's {reason}")

    try:
        shlex.split(own.get("cflags", ""))
    except ValueError as e:
        raise BadInput(f"cflags is {own['cflags']!r}: {e}") from e


def _read_profile(row: Row) -> str:
    value = fields.read_text_field(row, "graded_as") or ""
    name = next((name for name in PROFILES if name.lower() == value.lower()), "")
    if value and not name:
        raise BadInput(f"graded_as is {value!r}; choose one of {', '.join(PROFILES)}")
    return name


_SETTING_READERS = {
    "time_limit_s": lambda row: fields.read_positive_field(row, "time_limit_s", float, MIN_CPU_S),
    "memory_mb": lambda row: fields.read_positive_field(row, "memory_mb", int),
    "in_process": lambda row: fields.read_bool_field(row, "in_process"),
    "other_references": lambda row: list(fields.read_texts_field(row, "other_references")),
    "checker": checks.import_checker,
    "graded_as": _read_profile,
}
