"""Reads typed fields from a row. CSV files and careless exports store numbers and booleans as text."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.judge.tasks.values import Row, shorten


def read_text_field(row: Row, *names: str) -> str | None:
    """Return the value of the first of these fields that the row has. Raises BadInput if it is not a string."""
    name = read_first_field(row, names)
    if name and not isinstance(row[name], str):
        raise BadInput(f"{name} is {shorten(row[name])}; expected a text")
    return row[name] if name else None


def read_texts_field(row: Row, name: str) -> tuple[str, ...]:
    """Read a list of texts, or a single one. A missing field has none."""
    value = row.get(name) or []
    texts = value if isinstance(value, list) else [value]
    if not all(isinstance(text, str) for text in texts):
        raise BadInput(f"{name} is {shorten(value)}; expected a list of texts")
    return tuple(texts)


def read_first_field(row: Row, names: Sequence[str]) -> str | None:
    """Return the name of the first of these fields that is present and not null."""
    return next((name for name in names if row.get(name) is not None), None)


def read_bool_field(row: Row, name: str) -> bool:
    """Read a boolean field. A missing one is False."""
    value = row.get(name)
    parsed = {"true": True, "false": False, "": False}.get(value.strip().lower()) if isinstance(value, str) else value
    if value is not None and not isinstance(parsed, bool):
        raise BadInput(f"{name} is {shorten(value)}; expected true or false")
    return bool(parsed)


def read_positive_field(row: Row, name: str, kind: type[int] | type[float], least: float = 0) -> Any:
    """Read a number that is above 0 and at least `least`. Return None if the field is missing."""
    value = row.get(name)
    if value is None:
        return None
    number = value
    with suppress(ValueError):
        number = float(value) if isinstance(value, str) else value

    is_in_range = isinstance(number, int | float) and not isinstance(number, bool) and 0 < number < 1e9
    if not is_in_range or kind(number) != number or number < least:
        bound = f"of at least {least}" if least else "above 0"
        raise BadInput(f"{name} is {shorten(value)}; expected a {'whole ' if kind is int else ''}number {bound}")
    return kind(number)


def read_name(row: Row, *names: str) -> str | None:
    """Read the row's id, which is a string or an integer. Raises BadInput if it is anything else."""
    name = read_first_field(row, names)
    value = row[name] if name else None
    if value is None:
        return None
    is_text_or_integer = isinstance(value, str | int) and not isinstance(value, bool)
    if not is_text_or_integer or value == "":
        raise BadInput(f"id is {shorten(value)}; expected a text or a whole number")
    return str(value)
