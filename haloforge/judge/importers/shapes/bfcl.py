"""Reads the single-turn files of the Berkeley Function Calling Leaderboard as tasks with expected calls.

Its answers lie in a second file, which `sources/bfcl.py` joins to the questions. They list the right values of each
argument, with "" for one that may be left out.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.judge.importers.field_use import FieldRecord
from haloforge.judge.importers.shapes.common import drop_fields
from haloforge.judge.kinds.calls.expectation import ANY_CALL, ANY_OF, OPTIONAL
from haloforge.judge.tasks.values import Row

_JSON_TYPES = {"dict": "object", "float": "number", "tuple": "array", "any": "string"}


def is_bfcl_row(row: Row) -> bool:
    """Whether the row has turns, which are lists of messages, and functions or the classes that have them."""
    turns = row.get("question")
    has_turns = isinstance(turns, list) and bool(turns) and isinstance(turns[0], list)
    return has_turns and ("function" in row or "involved_classes" in row)


def translate_bfcl_row(row: Row, record: FieldRecord) -> Row:
    """Raises BadInput for the categories whose answers are not calls with values in JSON."""
    category = str(row.get("id")).rpartition("_")[0]
    if "involved_classes" in row or len(row["question"]) > 1:
        raise BadInput("of BFCL, only the single-turn files can be read; this task runs its functions over many turns")
    if category.endswith(("java", "javascript")):
        raise BadInput("the arguments of BFCL's Java and JavaScript tasks are source code; only JSON can be compared")

    functions = [function | {"parameters": _convert_types(function["parameters"])} for function in row["function"]]
    record.move("prompt", "question")
    record.move("tools", "function")
    record.move("expected_calls", "ground_truth")
    return drop_fields("question", "function", "ground_truth") | {
        "prompt": row["question"][0],
        "tools": functions,
        "expected_calls": _convert_answers(row, category),
        "loose_texts": True,
        "category": category,
    }


def _convert_types(schema: Row) -> Row:
    """Replace Python's names of types by those of JSON Schema, which servers demand."""
    converted = dict(schema)
    if isinstance(schema.get("type"), str):
        converted["type"] = _JSON_TYPES.get(schema["type"], schema["type"])
    if isinstance(schema.get("items"), dict):
        converted["items"] = _convert_types(schema["items"])
    if isinstance(schema.get("properties"), dict):
        properties = schema["properties"].items()
        converted["properties"] = {
            name: _convert_types(one) if isinstance(one, dict) else one for name, one in properties
        }
    return converted


def _convert_answers(row: Row, category: str) -> str | list[Row]:
    if category.endswith("irrelevance"):
        return []
    if category.endswith("relevance"):
        return ANY_CALL
    if "ground_truth" not in row:
        raise BadInput("this task of BFCL has no answer; keep the folder possible_answer beside its file")

    required = {function["name"]: function["parameters"].get("required", ()) for function in row["function"]}
    return [
        {"name": name, "arguments": _convert_object(arguments, required.get(name, ()))}
        for call in row["ground_truth"]
        for name, arguments in call.items()
    ]


def _convert_object(values_by_key: Row, required: Collection[str] = ()) -> Row:
    converted = {}
    for name, values in values_by_key.items():
        values = (values or [[]]) if isinstance(values, list) else [values]  # two tasks write [] for [[]]
        choices = [_convert_value(value) for value in sorted(values, key=lambda value: value == "")]
        converted[name] = {ANY_OF: choices, OPTIONAL: "" in values and name not in required}  # whatever the default
    return converted


def _convert_value(value: Any) -> Any:
    if isinstance(value, list):
        return [_convert_value(member) for member in value]
    return _convert_object(value) if isinstance(value, dict) else value
