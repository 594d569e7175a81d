"""Converts between a Task and haloforge's own row, without loss: `read_row(write_row(task)) == task`.

Importers write this row, and jobs store it. It holds only JSON, always names its kind, and keeps a user's other columns
apart, under `metadata`. Reading it guesses nothing and opens no file. A field that has its default is left out.
"""

from __future__ import annotations

import json
from dataclasses import asdict
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.records import Checker, ImageFile, Origin, Task, ToolCall, ToolUse, Turn
from haloforge.judge.kinds import get_kind, list_kinds
from haloforge.judge.messages import format_messages
from haloforge.judge.tasks import packing
from haloforge.judge.tasks.strict import drop_missing, take, take_list, take_record
from haloforge.judge.tasks.values import Row

_PLAIN_FIELDS = {
    "language": str, "entry_point": str, "time_limit_s": float, "memory_mb": int, "compare": str,
    "validator_flags": str, "cflags": str, "reference": str, "graded_as": str, "in_process": bool, "asked_as": str,
}  # fmt: skip
"""The fields that a row and a Task hold alike, with their types."""
_COMMON_KEYS = frozenset((
    "id", "tests_kind", "prompt", "before", "tool_turns", "tools", "few_shot", "images", "checker", "reference_turns",
    "other_references", "origin", "metadata", "packed_metadata", *_PLAIN_FIELDS,
))  # fmt: skip
_DEFAULTS = Task("", "")


def read_row(row: Row, folder: Path = Path()) -> Task:
    """Return the task of one of haloforge's own rows, whose relative paths begin in `folder`.

    Raises:
        BadInput: a field is missing, unknown to the row's kind, or of another type.
    """
    kind_name = take(row, "tests_kind", str)
    if kind_name not in list_kinds():
        raise BadInput(f"tests_kind is {kind_name!r}; expected one of {', '.join(list_kinds())}")
    kind = list_kinds()[kind_name]
    if unknown := row.keys() - _COMMON_KEYS - set(kind.keys):
        raise BadInput(f"a row of the kind {kind_name} has no field {min(unknown)!r}")

    fields = {name: take(row, name, type_) for name, type_ in _PLAIN_FIELDS.items() if name in row}
    for name in row.keys() & ("before", "few_shot", "reference_turns"):
        fields[name] = _read_turns(row, name)
    if "tools" in row or "tool_turns" in row:
        fields["tool_use"] = ToolUse(take_list(row, "tools", str), _read_turns(row, "tool_turns"))
    if "images" in row:
        fields["images"] = tuple(_read_image(image, folder) for image in take_list(row, "images", dict))
    if "checker" in row:
        fields["checker"] = take_record(Checker, take(row, "checker", dict), "checker")
    if "origin" in row:
        fields["origin"] = take_record(Origin, take(row, "origin", dict), "origin")

    return Task(
        id=take(row, "id", str),
        text=take(row, "prompt", str),
        tests_kind=kind_name,
        other_references=take_list(row, "other_references", str),
        metadata=packing.unpack(row["packed_metadata"])
        if "packed_metadata" in row
        else take(row, "metadata", dict, {}),
        **fields,
        **kind.read(row, folder),
    )


def write_row(task: Task) -> Row:
    """Return the row that `read_row` reads as this task. Raises BadInput if a column's value cannot be stored."""
    row = write_content(task)
    if task.origin != _DEFAULTS.origin:
        row["origin"] = {name: value for name, value in asdict(task.origin).items() if value}

    if not packing.is_json(task.metadata):
        row["packed_metadata"] = packing.pack(task.metadata)
    elif task.metadata:
        row["metadata"] = task.metadata
    return row


def write_content(task: Task) -> Row:
    """Return the task's row without its origin and metadata."""
    row: Row = {"id": task.id, "prompt": task.text, "tests_kind": task.tests_kind}
    row |= get_kind(task).write(task)
    for name in _PLAIN_FIELDS:
        if getattr(task, name) != getattr(_DEFAULTS, name):
            row[name] = getattr(task, name)

    optional = {
        "before": format_messages(task.before),
        "tool_turns": format_messages(task.tool_use.turns),
        "tools": list(task.tool_use.schemas),
        "few_shot": format_messages(task.few_shot),
        "images": [{"path": image.path, "digest": image.digest} for image in task.images],
        "checker": task.checker and drop_missing(asdict(task.checker)),
        "reference_turns": format_messages(task.reference_turns),
        "other_references": list(task.other_references),
    }
    return row | {name: value for name, value in optional.items() if value}


def _read_image(image: Row, folder: Path) -> ImageFile:
    return ImageFile(str(folder / take(image, "path", str)), take(image, "digest", str))


def _read_turns(row: Row, name: str) -> tuple[Turn, ...]:
    return tuple(
        Turn(
            role=take(message, "role", str),
            text=take(message, "content", str),
            calls=tuple(map(_read_call, take_list(message, "tool_calls", dict))),
            tool_name=take(message, "name", str, ""),
            call_id=take(message, "tool_call_id", str, ""),
        )
        for message in take_list(row, name, dict)
    )


def _read_call(call: dict[str, Any]) -> ToolCall:
    function = take(call, "function", dict)
    arguments = json.dumps(take(function, "arguments", dict), ensure_ascii=False)
    return ToolCall(take(function, "name", str), arguments, take(call, "id", str, ""))
