"""Load an answer's code as a module, which may belong to a package of its project."""

from __future__ import annotations

import importlib.abc
import importlib.machinery
import os
import re
import sys
import types
from collections.abc import Sequence
from typing import Any

from haloforge.judge.kinds.python.child_processes import share_with_child_processes

MISSING_LIBRARY_ADVICE = "name it in verifier.python_packages, or name an environment that has it by --python"
SOURCES_FOLDER = "src"
"""Packages in this folder can be imported as if they were installed."""


def show_sources() -> None:
    """Let the project's packages in `src` be imported."""
    if os.path.isdir(SOURCES_FOLDER):
        sys.path.append(os.path.abspath(SOURCES_FOLDER))


def load_module(module: types.ModuleType, code: types.CodeType, text: str, path: str, names: Sequence[str]) -> None:
    """Run `code` in `module`, which others import by any of `names`. Exceptions propagate.

    Args:
        text: the source of `code`.
        path: the module's path in the project.
    """
    show_sources()
    share_with_child_processes(module.__name__, text, path)
    for name in names:
        sys.modules[name] = module

    name_parts = split_module_name(path)
    if not name_parts or not re.search(rf"^[ \t]*(?:from|import)[ \t]+(?:\.|{re.escape(name_parts[0])}\b)", text, re.M):
        exec(code, module.__dict__)
        return

    # The answer imports from its own package, which may import it in turn. So let Python load it, the package first.
    full_name = ".".join(name_parts)
    sys.modules.pop(full_name, None)
    sys.meta_path.insert(0, _OneModule(full_name, module, code, path))
    importlib.import_module(full_name)


def split_module_name(path: str) -> list[str]:
    """Return the parts of a module's dotted name, or [] if it is in no package."""
    folder, file = os.path.split(path)
    parts = [] if file == "__init__.py" else [file.removesuffix(".py")]
    # If the answer is an __init__.py, its folder is a package although that file is not on disk.
    while folder and (not parts or os.path.exists(os.path.join(folder, "__init__.py"))):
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
