"""Proxies in the tests' process for the answer's functions, classes and objects, which are not plain data.

A reference supports attribute access, calls, `with` and conversion to text. Comparisons and arithmetic are refused,
because the answer's own process would decide their result.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NoReturn

from haloforge.judge.languages.python.wire import CONVERSIONS

if TYPE_CHECKING:
    from haloforge.judge.languages.python.tests_side import RemoteSolution

_FORWARDED_DUNDERS = frozenset(("__doc__", "__name__", "__qualname__", "__version__", "__author__"))
_REFUSED = """
eq ne lt le gt ge bool hash len length_hint contains iter next reversed getitem setitem delitem add sub mul matmul
truediv floordiv mod divmod pow lshift rshift and xor or radd rsub rmul rmatmul rtruediv rfloordiv rmod rdivmod rpow
rlshift rrshift rand rxor ror iadd isub imul imatmul itruediv ifloordiv imod ipow ilshift irshift iand ixor ior neg pos
abs invert int float complex index round trunc floor ceil bytes fspath copy deepcopy reduce reduce_ex getstate await
aiter anext aenter aexit instancecheck subclasscheck dir sizeof
"""
_OPERATION_NAMES = {
    "eq": "==",
    "ne": "!=",
    "bool": "bool()",
    "hash": "hash()",
    "len": "len()",
    "iter": "a loop",
    "contains": "in",
}


def _refusing(name: str) -> Callable[..., NoReturn]:
    """Return a method that fails the tests because they use the operation `name` on a reference."""

    def refuse(self: Any, *_: Any) -> NoReturn:
        solution, _number, label = unwrap_reference(self)
        operation = _OPERATION_NAMES.get(name, name)
        solution.fail(f"the tests use {operation} on an object of the answer ({label}); that needs plain data")

    return refuse


_SLOT = "_held"
_CLASS_SLOT = "_held_by_class"


def unwrap_reference(reference: Any) -> tuple[RemoteSolution, int, str]:
    """Return the solution, the number and the label that belong to `reference`."""
    held: tuple[RemoteSolution, int, str]
    if isinstance(reference, Class):
        held = type.__getattribute__(reference, _CLASS_SLOT)
    else:
        held = object.__getattribute__(reference, _SLOT)

    solution, _, label = held
    if label in solution.unwanted:
        solution.fail(f"{label} gave an object, where the reference solution gives none")
    return held


_REFUSED_DUNDERS = frozenset(f"__{name}__" for name in _REFUSED.split()) - {"__eq__", "__ne__", "__hash__", "__dir__"}


class ReferenceType(type):
    """The metaclass of references. It hides refused methods from abstract base classes, which search `__mro__`.

    `__mro__` is reported as `_Called` or `_Entered`, stand-ins that have only the supported methods.
    """

    def __getattribute__(cls, name: str) -> Any:
        value = type.__getattribute__(cls, name)
        if name != "__mro__":
            return value
        return (_Called if any("__call__" in vars(base) for base in value) else _Entered, object)


class _Entered:
    def __enter__(self) -> None: ...

    def __exit__(self, *_: object) -> None: ...


class _Called(_Entered):
    __enter__ = _Entered.__enter__
    __exit__ = _Entered.__exit__

    def __call__(self) -> None: ...


class Reference(metaclass=ReferenceType):
    """Stands for an object of the answer that is not plain data."""

    __slots__ = (_SLOT, "__weakref__")

    def __getattribute__(self, name: str) -> Any:
        if name in _REFUSED_DUNDERS:  # hasattr(result, "__iter__")
            _refusing(name.strip("_"))(self)
        if name == "__doc__":  # forward it, instead of returning this class's docstring
            return Reference.__getattr__(self, name)
        return object.__getattribute__(self, name)

    def __init__(self, solution: RemoteSolution, number: int, label: str) -> None:
        object.__setattr__(self, _SLOT, (solution, number, label))

    def __getattr__(self, name: str) -> Any:
        solution, number, label = unwrap_reference(self)
        if (name.startswith("__") and name not in _FORWARDED_DUNDERS) or name.startswith("_pytest"):
            raise AttributeError(name)
        return solution.get_attribute(number, name, label)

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

    def __enter__(self) -> Any:
        solution, number, label = unwrap_reference(self)
        return solution.enter(number, label)

    def __exit__(self, kind: Any, error: BaseException | None, traceback: Any) -> None:
        solution, number, label = unwrap_reference(self)
        solution.leave(number, label, error)


for _dunder in {*_REFUSED.split()} - {*CONVERSIONS}:
    setattr(Reference, f"__{_dunder}__", _refusing(_dunder))


class Function(Reference):
    """Stands for a function, or another object that can be called."""

    __slots__ = ()

    def __call__(self, /, *arguments: Any, **keywords: Any) -> Any:
        solution, number, label = unwrap_reference(self)
        return solution.call(number, label, arguments, keywords)


class Class(ReferenceType):
    """The metaclass of proxies for the answer's classes."""

    __call__: Any = Function.__call__
    __setattr__: Any = Reference.__setattr__
    __delattr__: Any = Reference.__delattr__

    @staticmethod
    def make(
        name: str, base: type, solution: RemoteSolution, names: frozenset[str], conversions: frozenset[str]
    ) -> type:
        refused = {f"__{conversion}__": _refusing(conversion) for conversion in conversions}
        proxy_class = Class(name, (base,), {"__slots__": (), "__module__": "solution", **refused})
        type.__setattr__(proxy_class, "_names", names)
        Class.point(proxy_class, solution, -1, name)
        return proxy_class

    @staticmethod
    def point(kind: type, solution: RemoteSolution, number: int, label: str) -> None:
        """Make `kind` a proxy for the answer's class with this number."""
        type.__setattr__(kind, _CLASS_SLOT, (solution, number, label))

    def __new__(cls, name: str, bases: tuple[type, ...], members: dict[str, Any], **_: Any) -> Class:
        proxy = next((base for base in bases if isinstance(base, Class)), None)
        if proxy is not None:
            unwrap_reference(proxy)[0].fail(
                f"the tests derive a class from the answer's class {proxy.__name__}; that needs one process for both"
            )
        return super().__new__(cls, name, bases, members)

    @staticmethod
    def instantiate(kind: type, solution: RemoteSolution, number: int, label: str) -> Any:
        reference: Any = object.__new__(kind)
        object.__setattr__(reference, _SLOT, (solution, number, label))
        return reference

    def __getattr__(cls, name: str) -> Any:
        if name.startswith(("__", "_pytest")):
            raise AttributeError(name)
        solution, number, label = unwrap_reference(cls)
        own_name = label.rpartition(".")[2]
        if own_name[:1].isupper() and not own_name.isupper() and "(" not in label:  # CamelCase, not a constant
            return solution.get(number, name, f"{label}.{name}")
        return solution.get_attribute(number, name, label)

    def __getattribute__(cls, name: str) -> Any:
        if name.startswith("__") or name == "mro":
            return ReferenceType.__getattribute__(cls, name)
        return type(cls).__getattr__(cls, name)

    def __instancecheck__(cls, instance: Any) -> bool:
        return Class.__subclasscheck__(cls, type(instance))

    def __subclasscheck__(cls, other: Any) -> bool:
        return isinstance(other, Class) and cls.__name__ in type.__getattribute__(other, "_names")


for _dunder in ("bool", "len", "contains", "iter", "getitem", "lt", "le", "gt", "ge", "add", "sub", "reversed"):
    setattr(Class, f"__{_dunder}__", _refusing(_dunder))
