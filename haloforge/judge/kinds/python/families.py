"""Read the family of a class, which the answer's side sends as [name, module, families of its bases].

The functions raise InvalidMessage for a malformed one.
"""

from __future__ import annotations

import builtins
from typing import Any

from haloforge.judge.kinds.python.wire import InvalidMessage

MAX_CLASSES = 1000
MAX_INHERITANCE_DEPTH = 30
_MAX_NAME_LENGTH = 200


def check_class_name(value: Any) -> str:
    if type(value) is not str or not value.isidentifier() or len(value) > _MAX_NAME_LENGTH:
        raise InvalidMessage("a class with an invalid name")
    return value


def list_family_names(family: list[Any], depth: int = 0) -> frozenset[str]:
    if depth > MAX_INHERITANCE_DEPTH:
        raise InvalidMessage("a class with too many base classes")
    return frozenset((check_class_name(family[0]),)).union(*(list_family_names(base, depth + 1) for base in family[2]))


def find_builtin_base(family: list[Any], depth: int = 0) -> type | None:
    """Return the first builtin exception that a family has."""
    if depth > MAX_INHERITANCE_DEPTH:
        raise InvalidMessage("a class with too many base classes")
    found = getattr(builtins, check_class_name(family[0]), None)
    if isinstance(found, type) and issubclass(found, BaseException):
        return found
    return next(filter(None, (find_builtin_base(base, depth + 1) for base in family[2])), None)
