"""Applies a user's mapping of columns, which overrules every guess.

A mapping such as {"prompt": "input"} says in which column a field is. A field that is mapped to "" is left unread.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.judge.importers.field_use import FieldRecord
from haloforge.judge.importers.guesses.final_answers import ANSWER_FIELDS
from haloforge.judge.tasks.fields import CHECK_FIELDS, OWN_FIELDS
from haloforge.judge.tasks.values import Row

Columns = Mapping[str, str]

REPLY_FIELDS = ("completion", "code")
"""The fields for a model's answer, which a file of tasks lacks."""
_MAPPABLE_FIELDS = (
    *(name for name in OWN_FIELDS if name not in ("text", "test_cases", "canonical_solution", "help")),
    "system", "context", "answer", "answers", "metric", "input", "expected_output", "image", "images", "picture_texts",
    "tools", "database", "expected_rows", "show_tables", "show_values", "program", "line_number", "compiler_error",
    "human_fix", "category", "evaluation_only", "messages", "expected_calls", *REPLY_FIELDS,
)  # fmt: skip
_RIVALS_OF_AN_ANSWER = (*ANSWER_FIELDS, *CHECK_FIELDS, "reward_model", "expected_output", "expected_stdout")
_RIVALS = {
    "id": ("task_id",),
    "prompt": ("text",),
    "system": ("system_prompt",),
    "tests": ("test_cases", "reward_model"),
    "answer": _RIVALS_OF_AN_ANSWER,
    "answers": _RIVALS_OF_AN_ANSWER,
    "reference": ("canonical_solution",),
    "image": ("images",),
    "images": ("image",),
    "completion": ("code",),
    "code": ("completion",),
}
"""The fields that would otherwise be read in place of a mapped one, or contradict it."""
_SHOWN_METADATA = ("system", "system_prompt", "context", "choices", "options")
"""The fields that a prompt shows although they stay in the metadata."""


def check_columns(columns: Columns) -> None:
    """Raise BadInput if a column is mapped to a field that haloforge does not have."""
    for field, column in columns.items():
        if column and field not in _MAPPABLE_FIELDS:
            raise BadInput(
                f"columns has {field}={column}, but haloforge has no field {quote_text(field)}; write its field first "
                f"and your column second, as in prompt=input. Its fields are {', '.join(_MAPPABLE_FIELDS)}"
            )


def refuse_missing_columns(columns: Columns, present: Collection[str], path: str | Path) -> None:
    """Raise BadInput if a mapped column is missing, unless the file needs no mapping, as a job's other files may."""
    mapped = {field: column for field, column in columns.items() if column}
    has_own_names = any(name in present for field in mapped for name in (field, f"{field}s"))  # such as `answers`
    if has_own_names and not any(column in present for column in mapped.values()):
        return

    for field, column in mapped.items():
        if column not in present and field not in present:
            raise BadInput(
                f"columns has {field}={column}, but no row of {path} has {quote_text(column)}; "
                f"they have {', '.join(map(quote_text, present))}"
            )


def narrow_to_own_rows(columns: Columns) -> dict[str, str]:
    """Return the mapping for rows that were imported with `columns` and written again.

    Their fields have haloforge's names. But they keep what was left unread, which the model must still not see.
    """
    return {field: "" for field in _SHOWN_METADATA if columns.get(field) == ""}


def map_columns(row: Row, columns: Columns, record: FieldRecord | None = None) -> Row:
    """Return the row with its mapped columns renamed, and without the fields that the mapping overrules."""
    if not columns:
        return row

    applying = {field: column for field, column in columns.items() if not column or column in row}
    overruled = {rival for field, column in applying.items() if column for rival in _RIVALS.get(field, ())}
    if applying.get("id") == "":
        overruled.add("task_id")

    if record:
        for field, column in applying.items():
            record.note(field, column)
        for field in (*applying, *overruled):
            record.move(field)

    removed = {*applying, *applying.values(), *overruled}
    mapped = {field: row[column] for field, column in applying.items() if column}
    return {name: value for name, value in row.items() if name not in removed} | mapped
