"""Keeps the two copies of a list, dict or set equal for as long as both the tests and the answer hold one.

In one process, `basket.items.append(egg)` fills the basket, and a list that a constructor kept changes when the object
does. So each container that crosses gets a number. Each message says which numbered containers its sender has changed,
and which it no longer holds. A container that crosses again arrives as the same object.

Both sides run this code. The answer's side may lie, but it can only change containers that it got or gave.
"""

from __future__ import annotations

import collections
import operator
import sys
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from itertools import chain, count
from typing import Any

from haloforge.judge.languages.python.wire import MUTABLE, SIMPLE, InvalidMessage, Reader, Writer

MAX_NEW_CONTAINERS = 2000
"""A result of which the answer keeps more containers than this arrives as a plain copy."""
MAX_COMPARED_MEMBERS = 2_000_000
"""Each message looks at all shared containers. After so many members, which take about a tenth of a second, a
container stays shared only until the next call. Otherwise many calls to an object with a large table would time out."""
_MEMBERS_PER_CONTAINER = 30
"""Looking at a container costs about as much as comparing so many members."""
_ORDERED = (list, dict, collections.deque)
_WITH_MEMBERS = (*_ORDERED, set)


@dataclass(slots=True, init=False)  # a call of `__init__` for each container would show in a verdict's time
class _Shared:
    container: Any
    members: list[Any]
    """What it held when the two sides last agreed."""
    label: str
    """What the tests call the request with which it first crossed."""
    is_own: bool
    """Whether this side sent it first."""


_NOT_HELD = _Shared()
_NOT_HELD.container = []
_UNUSED = sys.getrefcount(_NOT_HELD.container)
"""The count of a container that nothing else holds. It is measured, because versions of Python count differently."""


class SharedContainers:
    """One side's copies of the containers that both sides hold."""

    def __init__(self, is_tests_side: bool, copied: Collection[str] = ()) -> None:
        """`copied` has the labels under which containers are sent as plain copies."""
        self.label = ""
        """The label that new containers get."""
        self.has_given_up = False
        """Whether a container that both sides held is no longer kept equal, because that took too long."""
        self._is_tests_side = is_tests_side
        self._copied = copied
        self._max_new = sys.maxsize if is_tests_side else MAX_NEW_CONTAINERS
        self._numbers = count(-1, -1) if is_tests_side else count(1)
        self._shared: dict[int, _Shared] = {}
        self._numbers_by_id: dict[int, int] = {}
        self._arrived: set[int] = set()
        """The containers that have arrived since the last message was sent."""
        self._new: set[int] = set()
        """Those that cross for the first time with the next message,"""
        self._resent: set[int] = set()
        """and those that it has again."""
        self._compared = 0

    # -- for Writer and Reader --

    def number(self, container: Any) -> int | None:
        """Return the number under which a container is sent; None if it is sent as a plain copy."""
        if self.label in self._copied:
            return None

        number = self._numbers_by_id.get(id(container))
        if number is not None:
            self._resent.add(number)
            return number
        if len(self._new) >= self._max_new:
            return None

        number = next(self._numbers)
        if number in self._shared:  # a lying answer has used the number
            self.forget([number])
        self._add(number, container, is_own=True)
        self._new.add(number)
        return number

    def adopt(self, number: int, received: Any) -> Any:
        """Return this side's copy of a container that has arrived. Raises InvalidMessage."""
        if type(number) is not int:
            raise InvalidMessage("an invalid number of a container")
        if type(received) not in MUTABLE and not isinstance(received, MUTABLE):  # e.g. a proxy for an array of objects
            return received

        self._arrived.add(number)
        if number in self._shared:
            return self._shared[number].container
        self._add(number, received, is_own=False)
        return received

    # -- sending --

    def describe_changes(self, writer: Writer, is_callback: bool = False) -> dict[str, Any]:
        """Return the fields that a message needs once its values are written. Raises NotPlainData.

        Args:
            is_callback: the message belongs to a call of one of the tests' functions, so an outer call still runs.
        """
        if not self._shared:
            return {}
        is_costly = self._compared > MAX_COMPARED_MEMBERS
        is_brief = is_costly and is_callback  # then only what has just crossed is looked at
        recent = self._arrived | self._resent
        numbers = recent if is_brief else self._shared.keys()
        changes = [self._describe(number, writer) for number in self._find_changed(numbers - self._new, recent)]

        written = self._new | self._resent
        forgotten = self._forget_unused(self._arrived | written if is_brief else self._shared)
        if len(self._new) >= self._max_new:  # some of their members have no number, and would go stale
            forgotten += self.forget(written)
        elif is_costly and self._is_tests_side and not is_callback:
            given_up = self.forget(self._shared.keys() - written)
            self.has_given_up = self.has_given_up or bool(given_up)
            forgotten += given_up

        self._arrived.clear()
        self._resent.clear()
        self._new.clear()
        return {"changes": changes, "forget": forgotten} if changes or forgotten else {}

    def _find_changed(self, numbers: set[int], recent: set[int]) -> list[int]:
        """Return the numbers of the containers that have changed. Those in `recent` have just crossed."""
        changed = []
        for number in numbers:
            shared = self._shared.get(number)
            if shared is None:
                continue

            container = shared.container
            kind = type(container)
            now = container if kind is list else _list_members(container)
            has_members = kind is dict or isinstance(container, _WITH_MEMBERS)  # the others are listed as their bytes
            if number not in recent:  # or it costs less than it did to send it
                self._compared += _MEMBERS_PER_CONTAINER + (len(now) if has_members else len(now[-1]) // 64)

            is_same = operator.is_ if has_members else operator.eq
            if len(now) != len(shared.members) or not all(map(is_same, now, shared.members)):
                changed.append(number)
        return changed

    def _describe(self, number: int, writer: Writer) -> list[Any]:
        """Return the change of a container as [number, members, [[place, earlier place], …]]."""
        shared = self._shared[number]
        before = shared.members
        now = shared.members = _list_members(shared.container)
        if not isinstance(shared.container, _ORDERED):
            return [number, writer.write_content(shared.container), []]

        # Members that only moved are named by their earlier place, so the other side keeps its very objects.
        places = {id(member): place for place, member in enumerate(before) if type(member) not in SIMPLE}
        moved = [[place, places[id(member)]] for place, member in enumerate(now) if id(member) in places]
        members = now.copy()
        for place, _ in moved:
            members[place] = None
        return [number, writer.write_content(members), moved]

    def _forget_unused(self, numbers: Iterable[int]) -> list[int]:
        """Forget the containers that only this table still holds, and return their numbers."""
        # A container frees its members. This side numbers its own from the outside in, and gets the others inside out.
        own: list[int] = []
        received: list[int] = []
        for number in numbers:
            shared = self._shared.get(number)
            if shared is None:
                continue
            if shared.is_own:
                own.append(number)
            else:
                received.append(number)

        forgotten = []
        for number in chain(own, reversed(received)):
            shared = self._shared[number]
            if sys.getrefcount(shared.container) <= _UNUSED:
                del self._shared[number]
                self._numbers_by_id.pop(id(shared.container), None)
                forgotten.append(number)
        return forgotten

    # -- receiving --

    def list_changes(self, message: dict[str, Any]) -> Iterator[tuple[list[Any], str, bool]]:
        """Yield a message's changes, each with the label of its container and whether this side sent that first."""
        for change in message.get("changes", ()):
            if shared := self._shared.get(change[0]):
                yield change, shared.label, shared.is_own

    def apply(self, change: list[Any], content: Any) -> None:
        """Repeat a change in this side's copy. `content` is the change's second part, decoded."""
        number, _, moved = change
        shared = self._shared[number]
        for place, earlier in moved:
            content[place] = shared.members[earlier]
        _refill(shared.container, content)
        shared.members = _list_members(shared.container)

    def apply_all(self, message: dict[str, Any], reader: Reader) -> None:
        """Do what a message of the tests says of containers. The tests' side checks each change instead."""
        for change, _, _ in self.list_changes(message):
            self.apply(change, reader.read(change[1]))
        self.forget(message.get("forget", ()))

    def forget(self, numbers: Iterable[int]) -> list[int]:
        """Stop keeping these containers equal, and return the numbers of those that were shared."""
        known = []
        for number in set(numbers):
            shared = self._shared.pop(number, None)
            if shared:
                self._numbers_by_id.pop(id(shared.container), None)
                known.append(number)
        return known

    def _add(self, number: int, container: Any, is_own: bool) -> None:
        shared = _Shared()
        shared.container = container
        shared.members = container.copy() if type(container) is list else _list_members(container)
        shared.label = self.label
        shared.is_own = is_own
        self._shared[number] = shared
        self._numbers_by_id[id(container)] = number


def _list_members(container: Any) -> list[Any]:
    """Return what a container holds: of a dict its keys and then its values. No method of a subclass is called."""
    if type(container) is dict:
        return [*container, *container.values()]
    if isinstance(container, list):
        return list.copy(container)
    if isinstance(container, dict):
        kind = _find_base(container)
        return [*kind.keys(container), *kind.values(container)]
    if isinstance(container, set | collections.deque):
        return [*_find_base(container).__iter__(container)]
    if isinstance(container, bytearray):
        return [bytes(container)]
    return [container.shape, container.tobytes()]  # numpy's array


def _refill(container: Any, content: Any) -> None:
    """Replace what a container holds. Raises InvalidMessage if `content` does not fit it."""
    kind = _find_base(container)
    if type(content) is not (list if isinstance(container, _ORDERED) else kind):
        raise InvalidMessage(f"a {type(content).__name__} as the content of a {kind.__name__}")

    if kind in (list, bytearray):
        kind.__setitem__(container, slice(None), content)
    elif isinstance(container, dict):
        kind.clear(container)
        middle = len(content) // 2
        for key, value in zip(content[:middle], content[middle:], strict=True):
            kind.__setitem__(container, key, value)
    elif kind is set:
        set.intersection_update(container, content)
        set.update(container, content)
    elif kind is collections.deque:
        kind.clear(container)
        kind.extend(container, content)
    elif container.shape != getattr(content, "shape", None):
        raise InvalidMessage("an array that changed its shape in place")
    else:
        container[...] = content


def _find_base(container: Any) -> Any:
    """Return the built-in type that stores a container's members."""
    kinds: tuple[type, ...] = (collections.OrderedDict, *MUTABLE)
    return next(kind for kind in kinds if isinstance(container, kind))
