"""Proxies in the tests' process for the answer's functions, classes and objects, which are not plain data.

A proxy has the special methods of its object and no others, so Python's own fallbacks and abstract base classes work
as in one process. What a special method may decide is up to operators.py.
"""

from __future__ import annotations

import collections.abc
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from haloforge.judge.kinds.python.wire import ENUM_BASES

if TYPE_CHECKING:
    from haloforge.judge.kinds.python.tests_side import RemoteSolution

_FORWARDED_DUNDERS = frozenset((
    "__doc__", "__name__", "__qualname__", "__version__", "__author__", "__dict__", "__slots__", "__members__",
    "__match_args__",
))  # fmt: skip
_ENUM_METHODS = ("len", "iter", "reversed", "contains", "getitem")
"""The special methods that tests use on a class itself."""
_SLOT = "_held"
_CLASS_SLOT = "_held_by_class"


def peek_reference(reference: Any) -> tuple[RemoteSolution, int, str]:
    """Return the solution, the number and the label that belong to `reference`."""
    if isinstance(reference, Class):
        return type.__getattribute__(reference, _CLASS_SLOT)
    return object.__getattribute__(reference, _SLOT)


def unwrap_reference(reference: Any) -> tuple[RemoteSolution, int, str]:
    """Like `peek_reference`, but fail the run if the reference solution gives no object in this place."""
    held = peek_reference(reference)
    solution, _, label = held
    if label in solution.unwanted:
        solution.fail(f"{label} gave an object, where the reference solution gives none")
    return held


def get_number(reference: Any) -> int:
    return peek_reference(reference)[1]


def list_class_names(reference: Any) -> frozenset[str]:
    """Return the names of an object's class and its ancestors."""
    return _get_class_attribute(reference if isinstance(reference, Class) else type(reference), "_names")


def has_method(value: Any, name: str) -> bool:
    """Whether `value` stands for an object that has this special method, named without underscores."""
    return isinstance(value, Reference) and name in _get_class_attribute(type(value), "_methods")


def find_enum_base(names: frozenset[str]) -> type | None:
    """Return int, float or str if these are the names of an enum and its ancestors, and it derives from that type."""
    if "Enum" not in names:
        return None
    return next((base for name, base in ENUM_BASES.items() if name in names), None)


_get_class_attribute = type.__getattribute__


def _forward(name: str) -> Callable[..., Any]:
    """Return the special method of this name."""

    def forward(self: Any, *operands: Any) -> Any:
        return peek_reference(self)[0].operators.apply(self, name, operands)

    return forward


class Reference:
    """Stands for an object of the answer that is not plain data."""

    _names: frozenset[str] = frozenset()
    _methods: frozenset[str] = frozenset()

    def __init__(self, solution: RemoteSolution, number: int, label: str) -> None:
        object.__setattr__(self, _SLOT, (solution, number, label))

    def __getattribute__(self, name: str) -> Any:
        if name.startswith("_pytest"):
            raise AttributeError(name)
        if name.startswith("__") and name not in _FORWARDED_DUNDERS:
            return object.__getattribute__(self, name)
        return peek_reference(self)[0].operators.get_attribute(self, name)

    def __setattr__(self, name: str, value: Any) -> None:
        solution, number, _ = unwrap_reference(self)
        solution.assign(number, name, value)

    def __delattr__(self, name: str) -> None:
        solution, number, _ = unwrap_reference(self)
        solution.delete(number, name)

    def __str__(self) -> str:
        solution, number, label = unwrap_reference(self)
        return solution.text(number, label, "str")

    def __repr__(self) -> str:
        solution, number, label = unwrap_reference(self)
        return solution.text(number, label, "repr")

    def __format__(self, how: str) -> str:
        solution, number, label = unwrap_reference(self)
        return solution.text(number, label, how or "str")

    __eq__ = _forward("eq")
    __ne__ = _forward("ne")
    __hash__ = _forward("hash")
    __dir__ = _forward("dir")
    __copy__ = _forward("copy")
    __deepcopy__ = _forward("deepcopy")


class Function(Reference):
    """Stands for a function, or another object that can be called."""

    def __call__(self, /, *arguments: Any, **keywords: Any) -> Any:
        return peek_reference(self)[0].operators.call(self, arguments, keywords)


class Class(type):
    """The metaclass of proxies for the answer's classes."""

    __call__: Any = Function.__call__
    __setattr__: Any = Reference.__setattr__
    __delattr__: Any = Reference.__delattr__
    __dir__ = _forward("dir")

    @staticmethod
    def make(name: str, names: frozenset[str], methods: frozenset[str]) -> type:
        """Return a proxy class with these special methods. `names` are those of the class and its ancestors."""
        members: dict[str, Any] = {f"__{method}__": _forward(method) for method in methods - {"call"}}
        members["__hash__"] = Reference.__hash__ if "hash" in methods else None
        members |= {"__module__": "solution", "_names": names, "_methods": methods}
        bases: tuple[type, ...] = (Function if "call" in methods else Reference,)
        if plain_base := find_enum_base(names):
            bases += (plain_base,)
            members["__hash__"] = plain_base.__hash__  # a text has another hash in the answer's process
        proxy_class = Class(name, bases, members)

        for abstract_name in names.intersection(("Sequence", "MutableSequence", "Mapping", "MutableMapping", "Set")):
            getattr(collections.abc, abstract_name).register(proxy_class)
        return proxy_class

    @staticmethod
    def point(kind: type, solution: RemoteSolution, number: int, label: str) -> None:
        """Make `kind` a proxy for the answer's class with this number."""
        type.__setattr__(kind, _CLASS_SLOT, (solution, number, label))

    def __new__(cls, name: str, bases: tuple[type, ...], members: dict[str, Any], **_: Any) -> Class:
        proxy = next((base for base in bases if isinstance(base, Class)), None)
        if proxy is not None:
            unwrap_reference(proxy)[0].leave_split(f"its tests derive a class from the answer's {proxy.__name__}")
        return super().__new__(cls, name, bases, members)

    @staticmethod
    def instantiate(kind: type, solution: RemoteSolution, number: int, label: str, *content: Any) -> Any:
        """Return a proxy of this class. `content` is the number or text of a member of an enum such as IntEnum."""
        base: Any = find_enum_base(_get_class_attribute(kind, "_names")) or object
        reference = base.__new__(kind, *content)
        object.__setattr__(reference, _SLOT, (solution, number, label))
        return reference

    def __getattribute__(cls, name: str) -> Any:
        is_dunder = name.startswith("__")
        bare_name = name.strip("_")
        is_only_for_enums = bare_name in _ENUM_METHODS and bare_name not in _get_class_attribute(cls, "_methods")
        if name.startswith("_pytest") or (is_dunder and is_only_for_enums):
            raise AttributeError(name)

        # Python itself reads a class's name and `__dict__`.
        is_forwarded = name in _FORWARDED_DUNDERS and bare_name not in ("name", "qualname", "dict")
        if (is_dunder and not is_forwarded) or name == "mro":
            return type.__getattribute__(cls, name)
        return peek_reference(cls)[0].operators.get_attribute(cls, name)

    def __bool__(cls) -> bool:
        return True

    def __instancecheck__(cls, instance: Any) -> bool:
        return Class.__subclasscheck__(cls, type(instance))

    def __subclasscheck__(cls, other: Any) -> bool:
        if isinstance(other, Class):
            return cls.__name__ in list_class_names(other)
        is_named_tuple = issubclass(other, tuple) and hasattr(other, "_fields")  # these cross as plain data
        return is_named_tuple and other.__name__ == cls.__name__


for _name in _ENUM_METHODS:
    setattr(Class, f"__{_name}__", _forward(_name))
