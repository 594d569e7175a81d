"""The value of an answer's object: the answer's side reads it, and the tests' side compares it.

A value is shallow: it holds references to other objects, whose values are read in turn. So cycles do no harm.
"""

from __future__ import annotations

import collections
import collections.abc
import dataclasses
import enum
import math
from collections.abc import Callable
from typing import Any, NamedTuple

from haloforge.judge.kinds.python.references import Reference, get_number, list_class_names
from haloforge.judge.kinds.python.wire import PLAIN_TYPES, convert_to_plain_base

_TOLERANCE = 1e-9
"""Floats that differ by less, relatively or absolutely, differ only by rounding."""
_PLAIN_NAMES = frozenset(name for _, name in PLAIN_TYPES)
_SEQUENCES = (list, tuple, collections.deque)


class Value(NamedTuple):
    content: Any
    are_fields: bool
    """Whether `content` maps the names of attributes to their values. If not, it is the plain data that the object is
    a kind of, as an IntEnum is an int."""


class Likeness(enum.Enum):
    SAME = enum.auto()
    SIMILAR = enum.auto()
    """The same but for rounding, the class or a wrapper. A right answer may call that equal or unequal."""
    DIFFERENT = enum.auto()


def read_value(thing: Any) -> Value:
    """Return what an object holds, without calling its `__eq__`."""
    plain = convert_to_plain_base(thing)
    if plain is not thing:
        return Value(plain, are_fields=False)
    if isinstance(thing, collections.UserList | collections.UserString):
        return Value(thing.data, are_fields=False)
    if isinstance(thing, collections.abc.Mapping):
        return Value(dict(thing), are_fields=False)
    if isinstance(thing, collections.abc.Set):
        return Value(set(thing), are_fields=False)
    return Value(_read_fields(thing), are_fields=True)


def _read_fields(thing: Any) -> dict[str, Any]:
    if isinstance(thing, enum.Enum):
        return {"name": thing.name, "value": thing.value}
    if dataclasses.is_dataclass(thing):
        return {field.name: getattr(thing, field.name) for field in dataclasses.fields(thing) if field.compare}

    try:
        state: Any = object.__getstate__(thing)
        if not state and type(thing).__reduce__ is not object.__reduce__:  # a class written in C, such as `array`
            return {"contents": thing.__reduce__()[1:]}
    except TypeError:  # it cannot be pickled, as a lock or a function
        return {}

    attributes, slots = state if isinstance(state, tuple) else (state, {})
    return {**(attributes or {}), **slots}


def is_counterpart(reference: Reference, thing: Any) -> bool:
    """Whether `thing` is the tests' own object of the reference's class, which a library or the prompt defines."""
    has_value = isinstance(thing, enum.Enum) or type(thing).__eq__ is not object.__eq__
    return has_value and type(thing).__name__ in list_class_names(reference) - _PLAIN_NAMES


class ValueComparison:
    """Compares two values, of which at least one is a reference."""

    def __init__(self, read: Callable[[Reference], Value]) -> None:
        self._read = read
        self._likeness = Likeness.SAME
        self._pairs: list[tuple[Any, Any]] = []
        self._seen: set[tuple[int, int]] = set()

    def compare(self, first: Any, second: Any) -> Likeness:
        self._pairs.append((first, second))
        while self._pairs:
            if not self._match(*self._pairs.pop()):
                return Likeness.DIFFERENT
        return self._likeness

    def _match(self, first: Any, second: Any) -> bool:
        """Return whether the two agree on the surface, and queue their members."""
        if isinstance(first, Reference) and isinstance(second, Reference):
            return self._match_objects(first, second)
        if isinstance(first, Reference):
            return self._match_with_plain(first, second)
        if isinstance(second, Reference):
            return self._match_with_plain(second, first)

        if type(first) is type(second) and isinstance(first, _SEQUENCES):
            self._pairs += zip(first, second, strict=False)
            return len(first) == len(second)
        if type(first) is dict and type(second) is dict:
            self._pairs += [(member, second[key]) for key, member in first.items() if key in second]
            return first.keys() == second.keys()
        if hasattr(first, "tolist") and hasattr(second, "tolist"):  # numpy compares element by element
            return self._match(first.tolist(), second.tolist())
        if first == second:
            return True

        self._likeness = Likeness.SIMILAR
        kinds = {type(first), type(second)}
        are_floats = kinds in ({float}, {float, int})
        return are_floats and math.isclose(first, second, rel_tol=_TOLERANCE, abs_tol=_TOLERANCE)

    def _match_objects(self, first: Reference, second: Reference) -> bool:
        numbers = (get_number(first), get_number(second))
        if numbers[0] == numbers[1] or numbers in self._seen:
            return True
        self._seen.add(numbers)

        one = self._read(first)
        other = self._read(second)
        if type(first) is not type(second):
            self._likeness = Likeness.SIMILAR
            if not one.content and one.are_fields:  # only their classes tell them apart
                return False
        self._pairs.append((one.content, other.content))
        return one.are_fields == other.are_fields

    def _match_with_plain(self, reference: Reference, plain: Any) -> bool:
        value = self._read(reference)
        if is_counterpart(reference, plain):
            self._pairs.append((value.content, read_value(plain).content))
            return True
        if not value.are_fields:
            self._pairs.append((value.content, plain))
            return True

        # `Money(5) == 5` and `Point(1, 2) == (1, 2)` may hold, if the object has these values and no others.
        self._likeness = Likeness.SIMILAR
        members = list(value.content.values())
        if len(members) == 1 and not isinstance(members[0], Reference):
            self._pairs.append((members[0], plain))
            return True
        self._pairs.append((members, list(plain) if isinstance(plain, list | tuple) else plain))
        return bool(members)
