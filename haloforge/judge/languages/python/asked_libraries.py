"""Find the libraries that a task asks for, and take them away from an answer to see whether it needs them."""

from __future__ import annotations

import re
from collections.abc import Sequence

from haloforge.core.records import Task

_IMPORT = re.compile(r"^[ \t]*(?:from[ \t]+(\w+)|import[ \t]+([\w., ]+))", re.M)
PLAIN_LIBRARIES = frozenset(("numpy", "pytest"))
"""No task is about these. An answer uses numpy's arrays without importing it, since they count as plain data."""

_STAND_IN = """
import os, sys, types
from importlib.machinery import ModuleSpec

class StandIn(types.ModuleType):
    __all__ = __path__ = ()

    def __getattr__(self, name):
        if name.startswith("__"):
            raise AttributeError(name)
        return self

    def __call__(self, *arguments, **keywords):
        os._exit(1)  # an exception could be caught

class Finder:
    def find_spec(self, name, path=None, target=None):
        return ModuleSpec(name, self) if name.partition(".")[0] in LIBRARIES else None

    def create_module(self, spec):
        return StandIn(spec.name)

    def exec_module(self, module):
        pass

for name in [name for name in sys.modules if name.partition(".")[0] in LIBRARIES]:
    del sys.modules[name]
sys.meta_path.insert(0, Finder())
"""
"""After this code, each of LIBRARIES can be imported and named in annotations, but a call of it ends the program."""


def list_asked_libraries(task: Task, available: frozenset[str]) -> list[str]:
    """List the libraries that the prompt names and the reference imports; without a reference, the tests."""
    if not available:
        return []
    libraries = sorted(scan_imports(task.reference or task.tests) & available - PLAIN_LIBRARIES)
    return [name for name in libraries if re.search(rf"(?i)\b(?:py)?{name}\b", task.text)]


def scan_imports(text: str) -> set[str]:
    """Return the top-level modules that a text imports. It need not be valid Python: a reference may have prose."""
    listed = (source or names for source, names in _IMPORT.findall(text))
    return {name for names in listed for name in re.findall(r"(?:^|,) *(\w+)", names)}


def remove_libraries(code: str, libraries: Sequence[str]) -> str:
    """Return a program that runs `code` without these libraries."""
    return f"exec({_STAND_IN!r}, {{'LIBRARIES': {list(libraries)!r}}})\nexec(compile({code!r}, __file__, 'exec'))\n"
