"""What Python answers and tests may import: listed packages of haloforge's own Python, or a user's environment."""

from __future__ import annotations

import os
import pkgutil
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from haloforge.core.errors import BadInput, MissingTool
from haloforge.judge import sandbox
from haloforge.judge.languages.python.editable import (
    find_editable_modules,
    find_own_modules,
    list_import_folders,
    list_private_files,
)
from haloforge.judge.languages.python.interpreter import find_named_interpreter, is_project
from haloforge.judge.provenance.stamps import stamp_files
from haloforge.judge.sandbox import Flavour, UserPython
from haloforge.judge.verifiers.toolchain import ask_tool

_OLDEST_PYTHON = (3, 11)
"""haloforge's own code runs in the sandbox too."""
_PRINT_VERSION = "import sys; print(*sys.version_info[:2])"


@dataclass(frozen=True, slots=True)
class Libraries:
    """Methods raise MissingTool if this machine lacks the environment or a package."""

    packages: tuple[str, ...] = ()
    """Names as pip knows them."""
    environment: str | None = None
    """A virtual or conda environment, its Python, or a project with one. All of its packages are visible."""

    def make_flavour(self, modules: Sequence[str], with_pytest: bool = False) -> Flavour:
        """Return the flavour of a sandbox that has the libraries, and preloads `modules`."""
        return _make_flavour(self, tuple(modules), with_pytest)

    def list_modules(self) -> frozenset[str]:
        """List the top-level modules besides the standard library's."""
        return _list_modules(self)

    @property
    def runs_our_bytecode(self) -> bool:
        return not self.environment or _find_python(self).version == sys.version_info[:2]

    def stamp(self) -> str:
        """Return a text that changes when a library does."""
        try:
            if not self.environment:
                return stamp_files(sandbox.packages(self.packages))
            python = _find_python(self)
        except MissingTool:  # the verifier will report it
            return "missing"

        # Every installation writes its package's RECORD anew, which lies two levels down.
        installed = stamp_files([python.interpreter, *python.sites], depth=2)
        return installed + stamp_files(path for _, path in python.editable)


@cache
def _make_flavour(libraries: Libraries, modules: tuple[str, ...], with_pytest: bool) -> Flavour:
    tools = ("pytest",) if with_pytest else ()
    if not libraries.environment:
        preloaded = sandbox.modules(libraries.packages)  # imported first, because `wire` checks whether numpy is loaded
        return Flavour((*preloaded, *modules), sandbox.packages((*tools, *libraries.packages)))

    # Preloading happens outside the sandbox, where a user's library could read secrets, and leave them to the answer.
    preloaded = ("numpy",) if "numpy" in libraries.list_modules() else ()
    return Flavour((*preloaded, *modules), sandbox.packages(tools), _find_python(libraries))


@cache
def _list_modules(libraries: Libraries) -> frozenset[str]:
    if libraries.environment:
        python = _find_python(libraries)
        names = [module.name for module in pkgutil.iter_modules(python.sites)]
        names += [name for site in python.sites for name in os.listdir(site) if name.isidentifier()]  # namespaces
        names += [name for name, _ in python.editable]
    else:
        names = [os.path.basename(path) for path in sandbox.packages(libraries.packages) if not path.endswith("-info")]
    return frozenset(name.partition(".")[0] for name in names)


@cache
def _find_python(libraries: Libraries) -> UserPython:
    name = str(libraries.environment)
    try:
        python = find_named_interpreter(name)
    except BadInput as e:
        if os.path.lexists(name):
            raise MissingTool(str(e)) from e
        raise MissingTool(
            f"the Python environment {name} does not exist on this machine; create it there, or name another by "
            "--python (in a Ray job, by its absolute path)"
        ) from e

    version = tuple(map(int, ask_tool(str(python.path), "-I", "-S", "-B", "-c", _PRINT_VERSION).split()))
    if version < _OLDEST_PYTHON:
        found = f"is Python {version[0]}.{version[1]}" if version else "does not start"
        raise MissingTool(f"{python.path} {found}; --python needs an environment of Python 3.11 or newer")

    editable = find_editable_modules(python)
    folder = Path(name).expanduser().resolve()
    is_installed = any(path.is_relative_to(folder) for path in editable.values())
    if is_project(folder) and not is_installed:
        editable = find_own_modules(folder / "src" if (folder / "src").is_dir() else folder, folder.name) | editable

    for package in libraries.packages:
        if package not in (*sys.stdlib_module_names, *editable) and not python.has(package):
            raise MissingTool(f"the Python package {package!r} is not installed for {python.path}; install it there")

    hidden = [file for path in editable.values() if path.is_dir() for file in list_private_files(path)]
    return UserPython(
        interpreter=str(python.path),
        version=version,
        mounts=(*python.list_parts(), *map(str, editable.values())),
        sites=tuple(map(str, list_import_folders(python))),
        editable=tuple((module, str(path)) for module, path in editable.items()),
        hidden=tuple(map(str, hidden)),
    )
