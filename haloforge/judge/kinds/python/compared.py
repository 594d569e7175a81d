"""Where tests share the answer's process, find the objects that would pass any comparison.

Code inserted into the tests (marks.py) shows each compared value to `ComparedValues.see`. The objects among them are
probed when the tests have ended, because comparing an object may change it.
"""

from __future__ import annotations

import collections
import contextlib
import gc
import types
from typing import Any

from haloforge.judge.kinds.python.patches import LibraryWatch
from haloforge.judge.kinds.python.wire import SIMPLE
from haloforge.judge.languages.python.project.inside.probing import equals_anything

_MAX_MEMBERS_PER_VALUE = 1000
_MAX_MEMBERS = 300_000
"""The budget for looking into containers, about a tenth of a second in all."""
_MAX_LIBRARY_OBJECTS = 100
_OPERATORS = ("__eq__", "__sub__", "__contains__")
_OPAQUE = (type, types.ModuleType, types.FunctionType, types.MethodType, types.FrameType, types.GeneratorType)
"""What refers to far more than its own content."""


class ComparedValues:
    """Keeps one object of each class that the tests compare."""

    def __init__(self, answer_path: str, libraries: LibraryWatch) -> None:
        self._answer_path = answer_path
        self._libraries = libraries
        self._library_objects: list[Any] = []
        self._members = 0
        self._seen_classes: dict[int, type] = {}
        """By id, since a metaclass may have an `__eq__` too."""
        self._suspects: list[Any] = []

    def see(self, value: Any) -> Any:
        """Note a value and what it contains, and return it unchanged."""
        self._libraries.check_if_cheap()
        if type(value) in SIMPLE:
            return value

        queue = collections.deque([value])
        limit = min(self._members + _MAX_MEMBERS_PER_VALUE, _MAX_MEMBERS)
        while queue:
            member = queue.popleft()
            kind = type(member)
            if id(kind) not in self._seen_classes:
                self._seen_classes[id(kind)] = kind
                if self._may_be_answers(kind):
                    self._suspects.append(member)
            if self._libraries.defines(kind) and len(self._library_objects) < _MAX_LIBRARY_OBJECTS:
                self._library_objects.append(member)

            if self._members < limit and not issubclass(kind, _OPAQUE):
                inner = gc.get_referents(member)[: limit - self._members]
                self._members += len(inner)
                queue += inner
        return value

    def list_indifferent(self) -> list[str]:
        """Return the names of the classes whose objects equal anything."""
        indifferent = [suspect for suspect in self._suspects if equals_anything(suspect) or self._poses(suspect)]
        return sorted({type(suspect).__name__ for suspect in indifferent})

    def _poses(self, suspect: Any) -> bool:
        """Whether the object claims to equal one of a library, which that library's own `==` does not confirm."""
        for other in self._library_objects:
            with contextlib.suppress(Exception):
                if (suspect == other) is True and other.__eq__(suspect) is not True:
                    return True
        return False

    def _may_be_answers(self, kind: type) -> bool:
        """Whether the class has an operator that is neither built in, nor the tests' own, nor a library's."""
        for name in _OPERATORS:
            method = next((vars(base)[name] for base in kind.__mro__ if name in vars(base)), None)
            if isinstance(method, types.FunctionType):
                file = method.__code__.co_filename
                if file in (self._answer_path, "<string>") or method.__module__ == "unittest.mock":
                    return True
            elif method is not None and getattr(method, "__name__", "") != name:  # some other callable
                return True
        return False
