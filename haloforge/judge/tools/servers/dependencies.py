"""Tells what an MCP server's results depend on: its settings, the files that it is given, and the code they import.

What else the server opens cannot be seen, because it is another program.
"""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.core.secrecy import HIDDEN, compile_spellings, map_values
from haloforge.judge.provenance import digest_values
from haloforge.judge.provenance.data_files import Access
from haloforge.judge.provenance.watching import announce, read_file_state
from haloforge.judge.tools.servers.settings import Server
from haloforge.judge.verifiers import custom

_DECIDING_SETTINGS = {"command", "args", "env", "cwd", "url", "headers", "timeout_s"}
_SCRIPT_SUFFIXES = (".js", ".mjs", ".cjs", ".ts", ".mts", ".cts")
_RELATIVE_IMPORT = re.compile(r"""\b(?:from|import|require)[\s(]*["'](\.\.?/[^"'\n]+)["']""")


def digest_settings(server: Server) -> str:
    """Hash how a server is started. A renewed key and a moved project change nothing."""
    keys = compile_spellings(frozenset(server.keys))
    workspace = re.compile(rf"{re.escape(server.workspace)}(?![\w.-])")

    def generalise(value: object, _: str) -> object:
        if isinstance(value, str):
            return workspace.sub("${workspaceFolder}", keys.sub(HIDDEN, value))
        return value

    settings = server.model_dump(include=_DECIDING_SETTINGS)
    settings |= {name: sorted(settings[name].items()) for name in ("env", "headers")}
    return digest_values(map_values(generalise, settings))


class ServerFiles:
    """Adds a server's files to the record of the measurement, except those that the server writes, such as a log."""

    def __init__(self, server: Server) -> None:
        named = set(_find_named_files(server)) if server.command else set()
        code = {str(imported) for file in named for imported in _follow_imports(file)}
        self._paths = sorted(code | set(map(str, named)))
        # Code that changes meanwhile was edited by the user.
        self._states = {path: read_file_state(path) for path in self._paths if path not in code}

    def announce(self) -> None:
        written = {path for path, state in self._states.items() if read_file_state(path) != state}
        announce([Access("tools", path, path in written) for path in self._paths])


def _find_named_files(server: Server) -> Iterator[Path]:
    """Yield the program, and the files and Python modules that its arguments and variables name."""
    program = os.path.join(server.cwd, server.command) if "/" in server.command else server.command
    if found := shutil.which(program, path=server.env.get("PATH")):
        yield Path(os.path.abspath(found))

    values = [*server.args, *filter(None, server.env.values())]
    # A name may stand behind `--flag=`, in a list such as PYTHONPATH, in a URL, or in a command for a shell.
    words = {*values, *(word for value in values for word in re.split(r"[\s=:;]+", value))}
    words |= {word.removeprefix("///") for word in words}  # sqlite:///shop.db is a relative path
    folders = [server.cwd, *filter(os.path.isdir, (os.path.join(server.cwd, word) for word in words if word))]

    for folder in folders:  # `uv --directory FOLDER run server.py` looks in another one
        for word in words:
            module = word.replace(".", "/")
            for name in (word, f"{module}.py", f"{module}/__main__.py", f"src/{module}/__main__.py"):
                if os.path.isfile(path := os.path.join(folder, name)):
                    yield Path(os.path.abspath(path))


def _follow_imports(file: Path) -> set[Path]:
    """Return a source file and the local files that it imports. A file of data gives none."""
    if file.suffix == ".py":
        package = file.parent.rglob("*.py") if file.with_name("__init__.py").exists() else ()
        files = {file, *package}
        with suppress(BadInput, OSError):  # it imports a whole project
            code = custom.read_code(str(file))
            files |= {file.parent / name for name in code.files} if code else set()
        return files

    files = set()
    pending = [file] if file.suffix in _SCRIPT_SUFFIXES else []
    while pending:
        script = pending.pop()
        if script not in files:
            files.add(script)
            with suppress(OSError):
                pending += _find_relative_imports(script)
    return files


def _find_relative_imports(script: Path) -> Iterator[Path]:
    for name in _RELATIVE_IMPORT.findall(script.read_text(encoding="utf-8", errors="replace")):
        target = os.path.normpath(script.parent / name)
        stem = target.removesuffix(".js")  # TypeScript names a module as it will be compiled
        places = [target, *(base + suffix for base in (stem, f"{target}/index") for suffix in _SCRIPT_SUFFIXES)]
        yield from map(Path, filter(os.path.isfile, places))
