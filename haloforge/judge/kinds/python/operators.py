"""What the tests do with the answer's objects, and which results of that count.

A length, an item, a truth value or a sum is asked of the answer like any method's result: the answer has to know the
right value. Two things are different, because there a blanket "yes" would pass:

- Equality. The values of both sides are compared here (values.py). The answer's `__eq__` is asked too, since it may be
  what the task tests, but its word never passes a check that the values contradict.
- An object that may pose as plain data: one that a function returned, where no reference solution shows that an object
  belongs. `abs(area() - 12.5) < 0.1` and `5 in primes()` tell it what is expected.

Where only the answer's word supports a result, the tests go on with it and a `Doubt` is recorded. Such a run can fail,
but it cannot pass.
"""

from __future__ import annotations

import collections
import contextlib
import re
from collections.abc import Collection
from itertools import islice
from typing import TYPE_CHECKING, Any, NamedTuple

from haloforge.judge.kinds.python.references import (
    Class,
    Function,
    Reference,
    get_number,
    has_method,
    list_class_names,
    peek_reference,
    unwrap_reference,
)
from haloforge.judge.kinds.python.values import Likeness, Value, ValueComparison, is_counterpart
from haloforge.judge.kinds.python.wire import ARITHMETIC, MAX_ITEMS, ORDERINGS

if TYPE_CHECKING:
    from haloforge.judge.kinds.python.tests_side import RemoteSolution

_CHECKING_METHODS = frozenset((
    "startswith", "endswith", "issubset", "issuperset", "isdisjoint", "isdigit", "isalpha", "isupper", "islower",
    "isnumeric", "isspace", "isalnum", "isidentifier", "is_integer", "casefold", "symmetric_difference", "isdecimal",
    "isprintable", "isascii", "istitle", "difference", "all", "any",
))  # fmt: skip
"""Methods that tests call to check plain data. An object of the answer in its place could say yes to all of them."""
_MUTATING_METHODS = """
add append appendleft clear difference_update discard extend extendleft insert intersection_update pop popitem popleft
remove reverse rotate setdefault sort subtract symmetric_difference_update update
"""
_PLAIN = (str, bytes, int, float, list, tuple, dict, set, collections.deque, collections.Counter)
_PLAIN_METHODS = frozenset(name for kind in _PLAIN for name in dir(kind) if name[0] != "_")
READING_METHODS = _PLAIN_METHODS.difference(_MUTATING_METHODS.split(), ["get"]) | _CHECKING_METHODS | {"equals"}
"""Read-only methods of plain data, which many classes have too. `get` only fetches an item."""
_SCALING = frozenset(prefix + name for name in ("mul", "matmul", "pow") for prefix in ("", "r", "i"))
"""Arithmetic whose operand is not how tests state an expected value."""
_CLASS_OR_ITS_CALL = re.compile(r"(?:^|\.)([A-Z]\w*)(\(\))?$")
"""The label of `SomeClass`, or of what `SomeClass()` gives."""
_MAX_LABEL_LENGTH = 200
INTERRUPTS_CHECKS = "_interrupts_checks"
"""An attribute of an error that has cut a check short. No context manager of the answer may swallow that error."""


class Doubt(NamedTuple):
    """A result that only the answer's word supports."""

    why: str
    may_be_right: bool
    """False for an object of a class that the task never names: nothing suggests that a right answer gives one."""


class Operators:
    """Applies the tests' operations to references."""

    def __init__(self, solution: RemoteSolution, class_names: Collection[str]) -> None:
        self.class_names = set(class_names)
        """The classes that the task names. Those that the tests take from the answer are added."""
        self._solution = solution
        self._first_doubt: Doubt | None = None
        self._memberships: dict[str, Doubt | None] = {}
        """Label → the doubt about its "yes" to `in`; None once it has also said "no"."""
        self._informed: set[int] = set()
        """The results of arithmetic on a posing object and plain data. They may know what is expected."""
        self._questions: dict[int, tuple[Any, str]] = {}
        """The number of a posing object's reading method → that object, and the method's name."""
        self._given_values: set[int] = set()
        """The objects that the tests constructed with arguments."""
        self._probed: set[type] = set()

    def find_doubt(self) -> Doubt | None:
        """Return the gravest doubt of the run, if there is any."""
        doubts = filter(None, [self._first_doubt, *self._memberships.values()])
        return min(doubts, key=lambda doubt: doubt.may_be_right, default=None)

    # -- attributes and calls --

    def get_attribute(self, reference: Any, name: str) -> Any:
        _, number, label = unwrap_reference(reference)
        if name in _CHECKING_METHODS and hasattr(plain := self._read_plain_member(reference), name):
            return getattr(plain, name)

        value = self._solution.get(number, name, extend_label(label, f".{name}"))
        if number in self._informed and callable(value):  # as in `abs(result - expected).max()`
            self._doubt_posing(reference, "arithmetic")
        elif name in READING_METHODS and callable(value) and self._may_pose(reference):
            if isinstance(value, Function):
                self._questions[get_number(value)] = (reference, name)
            else:
                self._doubt_posing(reference, f"{name}()")
        return value

    def call(self, function: Any, arguments: tuple[Any, ...], keywords: dict[str, Any]) -> Any:
        _, number, label = unwrap_reference(function)
        given = (*arguments, *keywords.values())
        if number in self._questions:
            owner, name = self._questions[number]
            if _has_plain_data(given) or (name in _CHECKING_METHODS and not given):
                self._doubt_posing(owner, f"{name}()")

        result = self._solution.call(number, label, arguments, keywords)
        if given and isinstance(function, Class) and isinstance(result, Reference):
            self._given_values.add(get_number(result))
        return result

    # -- special methods --

    def apply(self, reference: Any, name: str, operands: tuple[Any, ...]) -> Any:
        """Call the special method `name` of the object."""
        if name in ("eq", "ne"):
            return self._compare(reference, operands[0], name)
        if name == "hash":
            return self._hash(reference)
        if name in ("exit", "aexit"):
            return self._leave(reference, name, error=operands[1])
        if name in ("iter", "next") and has_method(reference, "next"):
            return self._advance(reference, name)
        if name == "bool" and get_number(reference) not in self._informed:
            return self._ask(reference, name)  # also where the reference gives a bool, as `re.match(…)` may

        if name == "get":  # it is an attribute of one of the tests' classes
            if self._may_pose(reference):
                return reference
            self._solution.leave_split("its tests use a descriptor of the answer")

        unwrap_reference(reference)
        if name == "enter":
            return _keep_label(reference, self._ask(reference, name))
        if name == "deepcopy":
            operands = ()  # the memo of this process
        if self._may_pose(reference):
            return self._apply_to_posing(reference, name, operands)
        return self._ask(reference, name, *operands)

    def _ask(self, reference: Any, name: str, *operands: Any) -> Any:
        _, number, label = peek_reference(reference)
        is_in_place = name in ARITHMETIC and name.startswith("i")
        if name == "next":
            label = extend_label(label, " items")  # as the items of a generator
        elif not is_in_place and name not in ("iter", "copy", "deepcopy"):
            label = extend_label(label, f".__{name}__()")
        return self._solution.call_special(number, label, name, operands)

    def _advance(self, iterator: Any, name: str) -> Any:
        """Iterate over an object that is an iterator. It may stand wherever a generator may."""
        if name == "iter":
            return _keep_label(iterator, self._ask(iterator, name))

        for item in self._ask(iterator, name):
            return item
        raise StopIteration

    def _leave(self, manager: Any, name: str, error: BaseException | None) -> Any:
        _, number, label = unwrap_reference(manager)
        is_ordinary = isinstance(error, Exception) and not isinstance(error, AssertionError)
        may_handle = error is None or (is_ordinary and not hasattr(error, INTERRUPTS_CHECKS))

        swallows = False
        with contextlib.nullcontext() if may_handle else contextlib.suppress(Exception):
            swallows = self._solution.leave(number, label, name, error) and may_handle
        return _make_awaitable(swallows) if name == "aexit" else swallows

    def _hash(self, reference: Any) -> int:
        number = get_number(reference)
        return self._solution.hash(number) if has_method(reference, "eq") else number

    # -- objects that may pose as plain data --

    def _may_pose(self, reference: Any) -> bool:
        label = peek_reference(reference)[2]
        if self._solution.expects_object(label):
            return False

        match = _CLASS_OR_ITS_CALL.search(label)
        if match is None:
            return True
        if match[2]:
            return not self._solution.has_constructors
        return not isinstance(reference, Class) or match[1].isupper()  # a constant

    def _apply_to_posing(self, reference: Any, name: str, operands: tuple[Any, ...]) -> Any:
        if name == "contains":
            return self._find_member(reference, operands[0])
        if name in ORDERINGS or name in ARITHMETIC:
            if not all(map(self._solution.can_send, operands)):
                return NotImplemented  # the tests' own object decides
            plain = self._read_plain_member(reference) if _has_plain_data(operands) else None
            if plain is not None and hasattr(plain, f"__{name}__"):
                return getattr(plain, f"__{name}__")(*operands)
            if name in ORDERINGS:
                return self._order(reference, name, operands[0])

        result = self._ask(reference, name, *operands)
        learns_expected = name in ARITHMETIC and name not in _SCALING and _has_plain_data(operands)
        if learns_expected or get_number(reference) in self._informed:
            if isinstance(result, Reference):
                self._informed.add(get_number(result))

            # Python reads a member of an IntEnum like a plain number, without asking us.
            is_plain = not isinstance(result, Reference) or isinstance(result, int | float | str)
            if is_plain and result is not NotImplemented and name not in ("getitem", "setitem", "delitem"):
                self._doubt_posing(reference, "arithmetic")
        return result

    def _read_plain_member(self, reference: Any) -> Any:
        """Return the number or text that a member of an enum such as IntEnum is, or None."""
        is_member = isinstance(reference, Reference) and "Enum" in list_class_names(reference)
        if not is_member or get_number(reference) in self._informed:
            return None
        value = self._read_value(reference)
        return value.content if type(value.content) in (int, float, str) else None

    def _order(self, reference: Any, name: str, other: Any) -> Any:
        result = self._ask(reference, name, other)
        if result is NotImplemented:
            return result

        if not isinstance(other, Reference):
            self._doubt_posing(reference, "an ordering")
        elif name in ("lt", "gt") and result and has_method(other, name) and self._ask(other, name, reference) is True:
            self._solution.fail(f"{peek_reference(reference)[2]} is both less and greater than another object")
        return result

    def _find_member(self, container: Any, member: Any) -> bool:
        """Answer `member in container`. A "yes" counts if a loop finds the member, or if the object can say "no"."""
        label = peek_reference(container)[2]
        has_said_no = label in self._memberships and self._memberships[label] is None
        is_confirmed = has_said_no
        if not has_said_no and has_method(container, "iter") and not has_method(container, "next"):
            with contextlib.suppress(Exception):
                is_confirmed = member in islice(container, MAX_ITEMS)

        is_member = bool(self._ask(container, "contains", member))
        if not is_member:
            self._memberships[label] = None
        elif not is_confirmed:
            self._memberships[label] = Doubt(_explain_posing(container, "`in`"), self._is_named(container))
        return is_member

    # -- equality --

    def _compare(self, reference: Any, other: Any, name: str) -> Any:
        """Answer `==` or `!=`."""
        is_object = isinstance(other, Reference)
        if not is_object and not self._solution.is_decoding and is_counterpart(reference, other):
            is_same = ValueComparison(self._read_value).compare(reference, other) is Likeness.SAME
            return name == "eq" if is_same else NotImplemented

        # While a set is being decoded, its members are distinct objects.
        if self._solution.is_decoding or not (has_method(reference, "eq") or has_method(other, "eq")):
            return (get_number(reference) == get_number(other)) == (name == "eq") if is_object else NotImplemented
        if not self._solution.can_send(other):
            return NotImplemented  # such as `pytest.approx`

        if not is_object and get_number(reference) in self._informed:
            self._doubt_posing(reference, "arithmetic")

        # The values are read first, so that `__eq__` cannot adapt them.
        likeness = ValueComparison(self._read_value).compare(reference, other)
        if not is_object and not self._is_named(reference):
            return (likeness is Likeness.SAME) == (name == "eq")

        result = self._ask(reference, name, other)
        if isinstance(result, Reference):  # as of a DataFrame
            self._doubt(reference, f"== on {peek_reference(reference)[2]} gives an object")
            return result

        says_equal = bool(result) == (name == "eq")
        is_contradicted = likeness is (Likeness.DIFFERENT if says_equal else Likeness.SAME)
        for side in (reference, other):
            if has_method(side, "eq") and (says_equal or is_contradicted):
                self._refuse_indifference(side, is_contradicted and says_equal)
        if is_contradicted:
            label = peek_reference(reference)[2]
            claim = "equal to something with another value" if says_equal else "unequal to one with the same value"
            self._doubt(reference, f"the answer's own == calls {label} {claim}, and only values can be compared")
        return result

    def _read_value(self, reference: Reference) -> Value:
        return self._solution.read_value(get_number(reference))

    def _refuse_indifference(self, reference: Any, has_other_value: bool) -> None:
        """Fail the run if the object would equal others whatever its value. That is no matter of doubt."""
        _, number, label = peek_reference(reference)
        if type(reference) not in self._probed and self._solution.probe(number, "anything"):
            self._solution.fail(f"{label} equals anything")
        self._probed.add(type(reference))

        if number in self._given_values and self._read_value(reference) == Value({}, are_fields=True):
            self._solution.fail(f"{label} holds none of its arguments, so it equals any other")
        if has_other_value and self._solution.probe(number, "blank"):
            self._solution.fail(f"{label} equals any object of its class")

    # -- doubts --

    def _is_named(self, reference: Any) -> bool:
        return not self._may_pose(reference) or not self.class_names.isdisjoint(list_class_names(reference))

    def _doubt(self, reference: Any, why: str) -> None:
        if not self._is_named(reference):
            self._solution.fail(why)
        self.doubt_task(why)

    def doubt_task(self, why: str) -> None:
        """Record a result that a right answer may give too, so that the task cannot tell right from wrong."""
        self._first_doubt = self._first_doubt or Doubt(why, may_be_right=True)

    def _doubt_posing(self, reference: Any, operation: str) -> None:
        self._doubt(reference, _explain_posing(reference, operation))


def extend_label(label: str, more: str) -> str:
    """Append `more` to a label unless it is too long already, as after walking a linked list."""
    return label + more if len(label) < _MAX_LABEL_LENGTH else label


def _keep_label(reference: Any, result: Any) -> Any:
    """Return `reference` in place of a result that is the same object."""
    is_itself = isinstance(result, Reference) and get_number(result) == get_number(reference)
    return reference if is_itself else result


def _explain_posing(reference: Any, operation: str) -> str:
    label = peek_reference(reference)[2]
    return f"the tests check {label} by {operation} like plain data, but it is an object that could say anything"


def _has_plain_data(values: tuple[Any, ...]) -> bool:
    return not all(isinstance(value, Reference | Class) for value in values)


async def _make_awaitable(value: Any) -> Any:
    return value
