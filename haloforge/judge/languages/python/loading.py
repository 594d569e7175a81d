"""Runs an answer's code as the module that it is, also where that belongs to a package of its project."""

from __future__ import annotations

import importlib.abc
import importlib.machinery
import os
import re
import sys
import types
from collections.abc import Sequence
from typing import Any

SOURCES_FOLDER = "src"
"""A folder that many projects have their packages in, which are imported as if they were installed."""


def show_sources() -> None:
    """Let the project's packages in `src` be imported."""
    if os.path.isdir(SOURCES_FOLDER):
        sys.path.append(os.path.abspath(SOURCES_FOLDER))


def load_module(module: types.ModuleType, code: types.CodeType, text: str, path: str, names: Sequence[str]) -> None:
    """Run `code` in `module`, which others import by any of `names`. Exceptions propagate.

    Args:
        text: the source of `code`.
        path: where it lies in the project.
    """
    show_sources()
    for name in names:
        sys.modules[name] = module
    package = split_module_name(path)
    if not package or not re.search(rf"^[ \t]*(?:from|import)[ \t]+(?:\.|{re.escape(package[0])}\b)", text, re.M):
        exec(code, module.__dict__)
        return
    # It imports from its own package, which may import it in turn. So Python loads it, the package first.
    full_name = ".".join(package)
    sys.modules.pop(full_name, None)
    sys.meta_path.insert(0, _OneModule(full_name, module, code, path))
    importlib.import_module(full_name)


def split_module_name(path: str) -> list[str]:
    """Return the parts of a module's full name; none if it is in no package."""
    folder, file = os.path.split(path)
    parts = [] if file == "__init__.py" else [file.removesuffix(".py")]
    while folder and (not parts or os.path.exists(os.path.join(folder, "__init__.py"))):  # the answer is on no disk
        folder, last = os.path.split(folder)
        parts.insert(0, last)
    return parts if len(parts) > 1 or file == "__init__.py" else []


class _OneModule(importlib.abc.MetaPathFinder, importlib.abc.Loader):
    """Lets Python import the answer as the module of that name."""

    def __init__(self, name: str, module: types.ModuleType, code: types.CodeType, path: str) -> None:
        self.name = name
        self.module = module
        self.code = code
        self.path = path

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> importlib.machinery.ModuleSpec | None:
        if name != self.name:
            return None
        spec = importlib.machinery.ModuleSpec(name, self, origin=self.path)
        if self.path.endswith("__init__.py"):
            spec.submodule_search_locations = [os.path.dirname(self.path)]
        return spec

    def create_module(self, spec: importlib.machinery.ModuleSpec) -> types.ModuleType:
        return self.module

    def exec_module(self, module: types.ModuleType) -> None:
        exec(self.code, module.__dict__)
