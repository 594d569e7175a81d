"""Exceptions on the tests' side: the answer's are rebuilt from their names and data, and the tests' own are sent."""

from __future__ import annotations

import builtins
import contextlib
import os
import sys
from typing import TYPE_CHECKING, Any

from haloforge.judge.kinds.python.families import (
    MAX_CLASSES,
    MAX_INHERITANCE_DEPTH,
    check_class_name,
    find_builtin_base,
)
from haloforge.judge.kinds.python.references import Reference
from haloforge.judge.kinds.python.wire import InvalidMessage, NotPlainData, describe_family

if TYPE_CHECKING:
    from haloforge.judge.kinds.python.tests_side import RemoteSolution

_CONTROL_FLOW_EXCEPTIONS = (KeyboardInterrupt, GeneratorExit, StopIteration, StopAsyncIteration)
"""If an answer could raise these in the tests' process, they would end a loop or the whole run and fail no test."""
_EXCEPTION_MODULES = frozenset((
    "json.decoder", "decimal", "zlib", "struct", "binascii", "_csv", "re", "sre_constants", "statistics",
    "dataclasses", "configparser", "queue", "_queue", "ipaddress", "zoneinfo", "copy", "shutil", "subprocess",
    "graphlib", "tomllib", "asyncio.exceptions", "sqlite3", "urllib.error", "xml.etree.ElementTree",
    "numpy.linalg", "numpy.exceptions",
))  # fmt: skip
"""Modules whose exceptions keep their class; those of test frameworks never do: one of them skips a test."""


class RemoteErrors:
    """The exception classes of one run that both sides know."""

    def __init__(self, solution: RemoteSolution) -> None:
        self.out_of_memory = False
        """Whether a MemoryError came."""
        self._solution = solution
        self._classes: dict[str, type[BaseException]] = {}
        self._numbers: dict[type, int] = {}
        """The numbers of the answer's classes that the tests have taken."""

    def take_class(self, family: list[Any], name: str, number: int) -> type[BaseException]:
        """Return the class that the tests get when they ask for one of the answer's."""
        error_class = self._find_class(family, name)
        if issubclass(AssertionError, error_class):  # `except solution.MyError` must not catch what a check raises
            return type(name, (RuntimeError,), {"__module__": "solution"})
        if self._classes.get(name) is error_class:
            self._numbers[error_class] = number
        return error_class

    def is_answers_class(self, kind: type) -> bool:
        return kind.__module__ == "solution" and kind.__name__ in self._classes

    def _find_class(self, family: list[Any], name: str = "", depth: int = 0) -> type[BaseException]:
        """Return the local class for an answer's exception: a builtin itself, or a stand-in that is created once."""
        own, module, bases = family
        if own != name and isinstance(getattr(builtins, check_class_name(own), None), type):
            name = own  # another name for a builtin one
        name = name or own
        if depth > MAX_INHERITANCE_DEPTH or len(self._classes) > MAX_CLASSES:
            raise InvalidMessage("a class with too many base classes")
        found = getattr(builtins, name, None)
        if isinstance(found, type) and issubclass(found, BaseException):
            if found is SystemExit or (issubclass(found, Exception) and found not in _CONTROL_FLOW_EXCEPTIONS):
                return found
        elif name in self._classes:
            return self._classes[name]
        elif type(module) is str and module in _EXCEPTION_MODULES:
            found = getattr(sys.modules.get(module), name, None)
            if isinstance(found, type) and issubclass(found, Exception):
                return found
        parents: list[type[BaseException]] = []
        for base in bases:
            if find_builtin_base(base):
                made = self._find_class(base, depth=depth + 1)
                if parents and not _are_related(parents[0], made):
                    continue  # one that is a ValueError and a TypeError and a KeyError would be what any test expects
                if not any(issubclass(other, made) for other in parents):
                    parents = [other for other in parents if not issubclass(made, other)] + [made]
        if isinstance(found, type) or not parents:
            parents = [RuntimeError]
        if name not in self._classes:
            members = self._make_members()
            try:
                self._classes[name] = type(name, tuple(parents), members)
            except TypeError:  # bases that do not go together
                self._classes[name] = type(name, (parents[0],), members)
        return self._classes[name]

    def _make_members(self) -> dict[str, Any]:
        """Return the members of a stand-in for an exception class. They leave to the answer what its class does."""

        def initialise(error: BaseException, *arguments: Any, **keywords: Any) -> None:
            error.args = arguments
            number = self._numbers.get(type(error))
            if number is not None and not self._solution.is_decoding:  # the tests construct it
                made = self._solution.call(number, type(error).__name__, arguments, keywords)
                if type(made) is type(error):
                    error.args = made.args
                    vars(error).update(vars(made))

        def get_attribute(error: BaseException, name: str) -> Any:
            if name.startswith("_") or "_number" not in vars(error) or self._solution.is_decoding:
                raise AttributeError(f"{type(error).__name__!r} object has no attribute {name!r}")
            return getattr(Reference(self._solution, vars(error)["_number"], f"error {type(error).__name__}"), name)

        return {"__init__": initialise, "__getattr__": get_attribute, "__str__": _get_message, "__module__": "solution"}

    def decode(self, encoded: dict[str, Any]) -> BaseException:
        """Rebuild an exception sent by the answer's side."""
        kind = self._find_class(encoded["f"])
        self.out_of_memory = self.out_of_memory or kind is MemoryError
        message = encoded.get("s")
        if type(message) is not str:
            raise InvalidMessage("an exception without a text")
        arguments = self._solution.reader.read(encoded["a"]) if encoded.get("a") is not None else (message,)
        if type(arguments) is not tuple:
            raise InvalidMessage("an exception with invalid arguments")
        error = _instantiate(kind, arguments)
        if encoded.get("d"):
            attributes = self._solution.reader.read(encoded["d"])
            if type(attributes) is not dict:
                attributes = {}
            for name, value in attributes.items():
                is_public = type(name) is str and name.isidentifier() and name[0] != "_"
                if is_public and not hasattr(Exception, name) and not callable(value):
                    with contextlib.suppress(AttributeError, TypeError):
                        setattr(error, name, value)
        vars(error)["_said"] = message
        if type(encoded.get("r")) is int:
            vars(error)["_number"] = encoded["r"]
        return error

    def encode(self, error: BaseException) -> dict[str, Any]:
        self.register(type(error))
        try:
            arguments = self._solution.writer.write(error.args)
        except NotPlainData:
            arguments = None
        return {"f": describe_family(type(error)), "a": arguments}

    def register(self, kind: type[BaseException]) -> None:
        """Let the answer raise an exception that the tests define, but not a framework's, which could skip a test."""
        file = getattr(sys.modules.get(kind.__module__), "__file__", None)
        own = kind.__module__ not in sys.stdlib_module_names and (not file or file.startswith(os.getcwd()))
        if own and issubclass(kind, Exception):
            self._classes.setdefault(kind.__name__, kind)


def _instantiate(kind: type[BaseException], arguments: tuple[Any, ...]) -> BaseException:
    """Return an exception with these `args`. Its constructor may want others, as that of JSONDecodeError does."""
    with contextlib.suppress(Exception):
        return kind(*arguments)
    if kind.__module__ != "builtins":
        with contextlib.suppress(Exception):
            return kind.__new__(kind, *arguments)
    return type(kind.__name__, (Exception,), {"__str__": _get_message})(*arguments)


def is_from_answer(error: BaseException) -> bool:
    return "_said" in vars(error)


def _are_related(error: type[BaseException], other: type[BaseException]) -> bool:
    """Return whether the builtin base of one exception class is, or derives from, that of the other."""
    first = _find_builtin_ancestor(error)
    second = _find_builtin_ancestor(other)
    return issubclass(first, second) or issubclass(second, first)


def _find_builtin_ancestor(kind: type) -> type:
    return next(base for base in kind.__mro__ if base.__module__ == "builtins")


def _get_message(self: BaseException) -> str:
    return getattr(self, "_said", None) or Exception.__str__(self)
