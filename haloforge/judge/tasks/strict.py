"""Takes typed values from haloforge's own rows. Nothing is converted: a value of another type is refused."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.judge.tasks.values import shorten

_TYPE_NAMES = {
    str: "a text", int: "a whole number", float: "a number", bool: "true or false", list: "a list", dict: "an object",
}  # fmt: skip
_REQUIRED: Any = object()


def take(row: Mapping[str, Any], name: str, type_: type, default: Any = _REQUIRED) -> Any:
    """Return a field's value, or `default` if the row lacks it. Raises BadInput."""
    if name not in row:
        if default is _REQUIRED:
            raise BadInput(f"{name} is missing")
        return default

    value = row[name]
    if type(value) is not type_ and (type(value), type_) != (int, float):
        raise BadInput(f"{name} is {shorten(value)}; expected {_TYPE_NAMES[type_]}")
    return value


def take_list(row: Mapping[str, Any], name: str, type_: type) -> tuple[Any, ...]:
    """Return the members of a list, which all have this type. A missing list has none. Raises BadInput."""
    members = tuple(take(row, name, list, ()))
    for member in members:
        if type(member) is not type_:
            raise BadInput(f"{name} has {shorten(member)}; expected {_TYPE_NAMES[type_]}")
    return members


def take_record(record_type: type, fields: Mapping[str, Any], name: str) -> Any:
    """Make a dataclass from the object in the field `name`. Raises BadInput if it has other keys."""
    try:
        return record_type(**fields)
    except TypeError as e:
        raise BadInput(f"{name} is {shorten(fields)}: {e}") from e


def drop_missing(row: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields that have a value. An empty text is one: `validator_flags` differs from none."""
    return {name: value for name, value in row.items() if value is not None}
