"""Keeps the two copies of a list, dict or set equal for as long as both the tests and the answer hold one.

The tests and the answer run in separate processes, but must behave as in one: if a test calls
`basket.items.append(egg)`, the answer's basket must get the egg. So each container gets a number when it is first sent.
Each message lists the numbered containers that its sender has changed, and those that it no longer uses. A container
that is sent again arrives as the same object.

Both sides run this code. The answer's side is untrusted, but can only change containers that it received or sent.
"""

from __future__ import annotations

import collections
import operator
import sys
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from itertools import chain, count
from typing import Any

from haloforge.judge.kinds.python.wire import MUTABLE, SIMPLE, InvalidMessage, Reader, Writer

MAX_NEW_CONTAINERS = 2000
"""The most containers that one message of the answer may begin to share. A larger result arrives as a plain copy."""
MAX_COMPARED_MEMBERS = 2_000_000
"""The budget for detecting changes, about a tenth of a second in all.

Before each message, every shared container is compared with its snapshot, so many calls to an object with a large table
would time out. Once the budget is spent, a container stays shared only until the next call.
"""
_MEMBERS_PER_CONTAINER = 30
"""The fixed cost of checking a container, counted in members."""
_BYTES_PER_MEMBER = 64
"""Comparing this many bytes of a bytearray or numpy array counts as one member."""
_ORDERED = (list, dict, collections.deque)
_WITH_MEMBERS = (*_ORDERED, set)


@dataclass(slots=True, init=False)  # calling `__init__` for each container would slow verdicts measurably
class _Shared:
    container: Any
    members: list[Any]
    """A snapshot of its members when the two copies were last synchronised."""
    label: str
    """The label of the request in which it was first sent, such as `add()`."""
    is_own: bool
    """Whether this side sent it first."""


_PROBE = _Shared()
_PROBE.container = []
_REFCOUNT_WHEN_UNUSED = sys.getrefcount(_PROBE.container)
"""The reference count of a container that only its `_Shared` holds. It differs between versions of Python."""


class SharedContainers:
    """One side's copies of the containers that both sides hold."""

    def __init__(self, is_tests_side: bool, unshared_labels: Collection[str] = ()) -> None:
        """The requests that `unshared_labels` names send plain copies, whose changes are not synchronised."""
        self.label = ""
        """The label of the current request, which new containers get."""
        self.has_given_up = False
        """Whether a container that both sides held is no longer kept equal, because that took too long."""
        self._is_tests_side = is_tests_side
        self._unshared_labels = unshared_labels
        self._max_new = sys.maxsize if is_tests_side else MAX_NEW_CONTAINERS
        self._numbers = count(-1, -1) if is_tests_side else count(1)  # the sides' numbers never collide
        self._shared: dict[int, _Shared] = {}
        self._numbers_by_id: dict[int, int] = {}
        self._arrived: set[int] = set()
        """The containers that have arrived since the last message was sent."""
        self._new: set[int] = set()
        """The containers that the next message sends for the first time."""
        self._resent: set[int] = set()
        """The containers in the next message that were shared already."""
        self._compared_members = 0

    # -- for Writer and Reader --

    def assign_number(self, container: Any) -> int | None:
        """Return the number under which a container is sent; None if it is sent as a plain copy."""
        if self.label in self._unshared_labels:
            return None

        number = self._numbers_by_id.get(id(container))
        if number is not None:
            self._resent.add(number)
            return number
        if len(self._new) >= self._max_new:
            return None

        number = next(self._numbers)
        if number in self._shared:  # a forged message has taken one of this side's numbers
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
        """Return a message's "changes" and "forget" fields, after its values are written. Raises NotPlainData.

        Args:
            is_callback: the message belongs to a call of one of the tests' functions, so an outer call still runs.
        """
        if not self._shared:
            return {}
        is_over_budget = self._compared_members > MAX_COMPARED_MEMBERS
        checks_recent_only = is_over_budget and is_callback
        recent = self._arrived | self._resent
        candidates = recent if checks_recent_only else self._shared.keys()
        to_compare = candidates - self._new
        changes = [self._describe(number, writer) for number in self._find_changed(to_compare, recent)]

        # Describing a change can share further containers, so `written` is only known now.
        written = self._new | self._resent
        if checks_recent_only:
            just_exchanged = self._arrived | written
            forgotten = self._forget_unused(just_exchanged)
        else:
            forgotten = self._forget_unused(self._shared)

        is_request_of_tests = self._is_tests_side and not is_callback
        if len(self._new) >= self._max_new:  # some nested containers got no number, so their changes would be missed
            forgotten += self.forget(written)
        elif is_over_budget and is_request_of_tests:
            given_up = self.forget(self._shared.keys() - written)
            self.has_given_up = self.has_given_up or bool(given_up)
            forgotten += given_up

        self._arrived.clear()
        self._resent.clear()
        self._new.clear()
        return {"changes": changes, "forget": forgotten} if changes or forgotten else {}

    def _find_changed(self, numbers: set[int], recent: set[int]) -> list[int]:
        """Return the numbers of the containers that have changed. Those in `recent` were just sent or received."""
        changed = []
        for number in numbers:
            shared = self._shared.get(number)
            if shared is None:
                continue

            container = shared.container
            kind = type(container)
            now = container if kind is list else _list_members(container)
            has_members = kind is dict or isinstance(container, _WITH_MEMBERS)  # the others are listed as their bytes
            if number not in recent:  # recent ones are not charged: comparing them costs less than sending them did
                size = len(now) if has_members else len(now[-1]) // _BYTES_PER_MEMBER
                self._compared_members += _MEMBERS_PER_CONTAINER + size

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

        # Members that only moved are named by their earlier place, so they keep their identity on the other side.
        places = {id(member): place for place, member in enumerate(before) if type(member) not in SIMPLE}
        moved = [[place, places[id(member)]] for place, member in enumerate(now) if id(member) in places]
        members = now.copy()
        for place, _ in moved:
            members[place] = None
        return [number, writer.write_content(members), moved]

    def _forget_unused(self, numbers: Iterable[int]) -> list[int]:
        """Forget the containers that only this table still holds, and return their numbers."""
        # Visit outer containers first, because forgetting one may leave those inside it unused. Sent containers were
        # added from the outside in, and received ones from the inside out.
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
            if sys.getrefcount(shared.container) <= _REFCOUNT_WHEN_UNUSED:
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
        """Apply a message's "changes" and "forget" unchecked. Only for the answer's side, which trusts the tests."""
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
