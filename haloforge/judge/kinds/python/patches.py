"""Where tests share the answer's process, notice if the answer changes a library that the tests rely on.

Replacing `Interval.__eq__`, or the function that makes the expected value, would let any answer pass. But libraries
also change themselves, as by compiling a function on first use. So a change counts only if the answer could make it.
"""

from __future__ import annotations

import ast
import contextlib
import importlib
import re
import sys
import types
from collections.abc import Mapping, Sequence
from typing import Any

from haloforge.judge.kinds.python.wire import PLAIN_TYPES

_MAX_ENTRIES_CHECKED = 1_000_000
"""The budget for checks between the tests, about a tenth of a second in all."""
_DATA_TYPES = tuple(PLAIN_TYPES.values())
_INDIRECT_WRITE = re.compile(r"setattr|delattr|globals|__dict__|\b(?:vars|modules|patch|exec|eval|gc|ctypes)\b")
"""The means by which code can change an attribute without assigning to its name."""


class LibraryWatch:
    """Imports the libraries before the answer runs, and remembers their modules and classes."""

    def __init__(self, libraries: Sequence[str]) -> None:
        loaded_before = set(sys.modules)
        for name in libraries:
            with contextlib.suppress(Exception):  # the tests will report it
                importlib.import_module(name)

        loaded = [*libraries, *(name for name in sys.modules if name not in loaded_before)]
        self._roots = {name.partition(".")[0] for name in loaded} - sys.stdlib_module_names
        """The top-level modules of the libraries, and of those that they import."""
        self._changed: set[str] = set()
        self._entries: list[tuple[str, Mapping[str, Any], str, Any]] = []
        """The owner's name, its namespace, a name in that, and its value."""
        self._classes: dict[int, tuple[type, set[str]]] = {}
        self._functions: list[tuple[types.FunctionType, types.CodeType]] = []
        self._checked = 0

        for name, module in list(sys.modules.items()):
            if self._is_own(name) and hasattr(module, "__dict__"):
                self._entries.append(("sys.modules", sys.modules, name, module))
                self._remember(name, vars(module))

    def defines(self, kind: type) -> bool:
        return id(kind) in self._classes

    def check_if_cheap(self) -> None:
        """Check between the tests too, since a patch may take itself back."""
        if self._entries and self._checked < _MAX_ENTRIES_CHECKED:
            self.check()

    def check(self) -> None:
        self._checked += len(self._entries)
        for owner, namespace, name, value in self._entries:
            if namespace.get(name) is not value:
                self._changed.add(f"{owner}.{name}")
        for function, code in self._functions:
            if function.__code__ is not code:
                self._changed.add(f"{function.__qualname__}.__code__")
        for kind, names in self._classes.values():
            added = [name for name in vars(kind).keys() - names if type(vars(kind)[name]) not in _DATA_TYPES]
            self._changed.update(f"{kind.__name__}.{name}" for name in added)

    def list_patches(self, answer: str) -> list[str]:
        """Check once more, and return the changes that this code has the means to make."""
        self.check()
        if not self._changed or _INDIRECT_WRITE.search(answer):
            return sorted(self._changed)

        attributes = (node for node in ast.walk(ast.parse(answer)) if isinstance(node, ast.Attribute))
        written = {attribute.attr for attribute in attributes if not isinstance(attribute.ctx, ast.Load)}
        return sorted(name for name in self._changed if name.rpartition(".")[2] in written)

    def _is_own(self, module: object) -> bool:
        return str(module).partition(".")[0] in self._roots

    def _remember(self, owner: str, namespace: Mapping[str, Any]) -> None:
        for name, value in list(namespace.items()):
            if _is_variable(name, value):
                continue
            self._entries.append((owner, namespace, name, value))

            if type(value) is types.FunctionType:
                self._functions.append((value, value.__code__))
            is_class = issubclass(type(value), type)  # `isinstance` would wake lazy objects
            if is_class and self._is_own(getattr(value, "__module__", "")) and not self.defines(value):
                self._classes[id(value)] = (value, set(vars(value)))
                self._remember(value.__name__, vars(value))


def _is_variable(name: str, value: Any) -> bool:
    """Whether the library itself may assign to this name, as to a counter, an option or a cache."""
    if callable(value):
        return False
    return name.startswith("_") or (type(value) in _DATA_TYPES and not name.isupper())
