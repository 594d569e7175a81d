"""Helpers that the readers of all dataset formats share."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Any

from haloforge.core.records import MIN_CPU_S
from haloforge.judge.importers.field_use import FieldRecord
from haloforge.judge.importers.guesses import fields
from haloforge.judge.tasks.values import Row


def drop_fields(*names: str) -> Row:
    """Return the changes that remove these fields from a row."""
    return dict.fromkeys(names)


def has_fields(*names: str) -> Callable[[Row], bool]:
    """Return a predicate that tests whether a row has all of these fields."""
    return lambda row: names[0] in row and all(row.get(name) is not None for name in names)


def read_text_field(row: Row, *names: str) -> str:
    """Return the first non-empty value of these fields, or "". Raises BadInput if it is not a string."""
    return fields.read_text_field(row, *filter(row.get, names)) or ""


def join_lines(value: Any) -> Any:
    """Join a list of lines into one text. Return any other value unchanged."""
    return "\n".join(map(str, value)) if isinstance(value, list) else value


_UNITS = {"ms": 1e-3, "mil": 1e-3, "min": 60, "k": 1 / 1024, "g": 1024, "b": 1 / 2**20}
"""Maps a unit's prefix to its size in seconds or MB. Any other unit counts as 1."""


def parse_limits(row: Row, record: FieldRecord) -> Row:
    """Parse the limits of contest datasets: time ("2 seconds", "500 ms", 2.0), memory ("256 megabytes", "1.5 GB")."""
    changes: Row = {}
    if row.get("memory_limit_bytes") and "memory_mb" not in row:
        record.note("memory_mb", "memory_limit_bytes")
        changes |= {"memory_mb": max(1, int(row["memory_limit_bytes"]) // 1_000_000), "memory_limit_bytes": None}

    for source_field, target_field in (("time_limit", "time_limit_s"), ("memory_limit", "memory_mb")):
        limit = row.get(source_field)
        if isinstance(limit, Mapping):  # CodeContests: {seconds, nanos}
            limit = (limit.get("seconds") or 0) + (limit.get("nanos") or 0) / 1e9
        quantity = re.match(r"\s*(\d+(?:\.\d+)?)\s*([a-z]*)", str(limit or "").lower())
        if quantity and target_field not in row:
            number, unit = quantity.groups()
            unit_size = next((size for prefix, size in _UNITS.items() if unit.startswith(prefix)), 1)
            value = float(number) * unit_size
            record.note(target_field, source_field)
            changes |= {
                target_field: max(value, MIN_CPU_S) if target_field == "time_limit_s" else max(1, int(value)),
                source_field: None,
            }
    return changes
