"""Let the processes that `multiprocessing` starts import the answer, whose functions they get by name.

The answer's module is loaded from memory. Unless it is forked, a worker is a new Python that finds modules only on the
import path, and a pool replaces failing workers for ever. So the module is written to a file when it may be needed.
"""

from __future__ import annotations

import os
import sys
from typing import Any

from haloforge.judge.sandbox.calls import ShownPackageFinder

_STARTING_MODULE = "multiprocessing.spawn"
"""The start methods `spawn` and `forkserver` import this before they pass the import path on."""


def share_with_child_processes(name: str, text: str, path: str) -> None:
    """Make the module `name` importable for later workers. `path` is where a traceback says that `text` is."""
    writer = _ModuleWriter(name, text, path)
    if _STARTING_MODULE in sys.modules:
        writer.write()
    else:
        sys.meta_path.insert(0, writer)


class _ModuleWriter:
    """An import finder that finds nothing. It only watches, so that other answers pay nothing and see no file."""

    def __init__(self, name: str, text: str, path: str) -> None:
        self._name = name
        self._text = text
        self._path = path

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> None:
        if name == _STARTING_MODULE:
            self.write()

    def write(self) -> None:
        import tempfile  # late, because every sandbox would hold it

        folder = tempfile.mkdtemp()
        with open(f"{folder}/{self._name}.py", "w", encoding="ascii") as file:
            file.write(f"__import__('sys').path.extend({_list_package_roots()!a})\n")
            file.write(f"exec(compile({self._text!a}, {self._path!a}, 'exec'))\n")
        sys.path.append(folder)


def _list_package_roots() -> list[str]:
    """Return the folders of the packages that this process finds without the import path."""
    finders = [finder for finder in sys.meta_path if isinstance(finder, ShownPackageFinder)]
    roots = [path.rsplit(os.sep, name.count(".") + 1)[0] for finder in finders for name, path in finder.paths.items()]
    return list(dict.fromkeys(roots))
