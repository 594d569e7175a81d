"""Packs the values of a user's columns that JSON cannot hold, such as bytes, so that they come back unchanged."""

from __future__ import annotations

import base64
import math
from collections.abc import Callable
from datetime import timedelta
from typing import Any
from uuid import UUID

from haloforge.core.errors import BadInput

_JSON_TYPES = (str, int, bool, type(None))


def is_json(value: Any) -> bool:
    """Whether the value is the same after it has been written as JSON and read again."""
    if type(value) is dict:
        return all(type(key) is str and is_json(member) for key, member in value.items())
    if type(value) is list:
        return all(map(is_json, value))
    return type(value) in _JSON_TYPES or (type(value) is float and math.isfinite(value))


def pack(value: Any) -> list[Any]:
    """Return the name of the value's type, and its content as JSON. Raises BadInput for a type of no file format."""
    if is_json(value):
        return ["json", value]

    match value:
        case dict():
            return ["dict", [[pack(key), pack(member)] for key, member in value.items()]]
        case list() | tuple() | set():
            return [type(value).__name__, [pack(member) for member in value]]
        case bytes():
            return ["bytes", base64.b64encode(value).decode()]
        case timedelta():
            return ["timedelta", [value.days, value.seconds, value.microseconds]]
        case float() | UUID():
            return [type(value).__name__, str(value)]
    raise BadInput(f"a column holds a {type(value).__name__}, which cannot be stored; convert it to a text or a number")


def unpack(packed: list[Any]) -> Any:
    name, content = packed
    return _UNPACKERS[name](content)


_UNPACKERS: dict[str, Callable[[Any], Any]] = {
    "json": lambda value: value,
    "dict": lambda pairs: {unpack(key): unpack(member) for key, member in pairs},
    "list": lambda members: list(map(unpack, members)),
    "tuple": lambda members: tuple(map(unpack, members)),
    "set": lambda members: set(map(unpack, members)),
    "bytes": base64.b64decode,
    "timedelta": lambda parts: timedelta(*parts),
    "float": lambda text: math.nan if text == "nan" else float(text),  # `math.nan` keeps containers equal
    "UUID": UUID,
}
