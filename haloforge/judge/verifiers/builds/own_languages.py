"""Languages that a user defines in a few lines of config: a file name, a command that runs it, and maybe a build.

They are an argument of the verifier, and so reach every process that builds one. Nothing is registered: the code that
reads answers and words prompts needs only the language's name, which the task has.
"""

from __future__ import annotations

import hashlib
import os
import re
import shlex
import shutil
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache, cached_property
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.paths import remove_upload_folder
from haloforge.judge.answers.detect import parse_language
from haloforge.judge.languages import TOOLS, get_title
from haloforge.judge.provenance import digest_values
from haloforge.judge.provenance.stamps import stamp_files
from haloforge.judge.verifiers.builds import Build, Language, Unit
from haloforge.judge.verifiers.toolchain import find_installed_tool, find_tool_path, has_tool

FILE_MARK = "{file}"
_NAME = re.compile(r"[a-z0-9][a-z0-9_+#.-]*")
_FILE_NAME = re.compile(r"\w[\w.+-]*", re.ASCII)
_PLACEHOLDER = re.compile(r"(?<!\$)\{\w*\}")
_SHELL_SYNTAX = re.compile(r"\|\|?|&&?|;|<.*|\d?>.*")
_ASSIGNMENT = re.compile(r"\w+=")
_SANDBOX_FOLDERS = re.compile(r"/|/work|/tmp|/proc.*|/dev.*")


@dataclass(frozen=True)
class OwnLanguage:
    """One language of the setting `languages`, on this node."""

    name: str
    file: str
    run: tuple[str, ...]
    build: tuple[str, ...]
    """Empty if programs run without a build."""
    mounts: tuple[str, ...]

    @cached_property
    def _tools(self) -> dict[str, str]:
        """Each word that starts a program of this node → the name or path by which toolchain.py finds it."""
        words = [word for command in (self.build, self.run) for word in _list_programs(command)]
        return {word: _choose_tool(word) for word in words if "/" not in word or os.path.isabs(word)}

    @cached_property
    def row(self) -> Language:
        return Language(self.name, tuple(self._tools.values()), self._make_build, ignores_cflags=("stdio",))

    def _make_build(self, unit: Unit) -> Build:
        commands = (self._fill(self.build),) if self.build else ()
        return Build(commands, {self.file: unit.files[unit.main]}, self.mounts, run=self._fill(self.run))

    def _fill(self, command: tuple[str, ...]) -> tuple[str, ...]:
        """Return the command as a sandbox runs it. Raises MissingTool."""
        words = [word.replace(FILE_MARK, self.file) for word in command]
        for program in self._tools.keys() & _list_programs(command):
            words[command.index(program)] = find_tool_path(self._tools[program])
        return tuple(words)

    @property
    def is_installed(self) -> bool:
        return all(map(has_tool, self._tools.values())) and all(map(os.path.exists, self.mounts))

    def require_files(self) -> None:
        """Raise MissingTool if this node lacks a tool or a mount."""
        for word, tool in self._tools.items():
            if has_tool(tool):
                continue
            if os.path.isfile(word) and os.path.isabs(word):
                raise MissingTool(f"language {self.name} needs {word}, which is not executable; chmod +x it")
            remedy = "put it there" if "/" in word else "install it there, or give its path"
            raise MissingTool(f"language {self.name} needs {word}, absent on this node; {remedy}")

        for path in self.mounts:
            if not os.path.exists(path):
                raise MissingTool(f"language {self.name} needs {path}, absent on this node; put it there")

    def stamp(self, leave_out: tuple[str, ...] = ()) -> str:
        """Return a digest that changes with the commands, the tools' files and the mounts."""
        commands = [remove_upload_folder(word) for word in (self.file, *self.build, "", *self.run)]
        paths = [*filter(None, map(find_installed_tool, self._tools.values())), *self.mounts]

        # Each Ray job unpacks its working directory anew, in another place, so there only the content can count.
        uploaded = [path for path in paths if remove_upload_folder(path) != path]
        installed = [path for path in paths if path not in uploaded]
        return digest_values(commands, stamp_files(installed, leave_out=leave_out), *map(_digest_content, uploaded))


@cache
def _digest_content(path: str) -> str:
    root = Path(path)
    files = sorted(file for file in (root, *root.rglob("*")) if file.is_file() and "__pycache__" not in file.parts)
    return digest_values(*((file.name, hashlib.sha256(file.read_bytes()).hexdigest()) for file in files))


def _list_programs(command: tuple[str, ...]) -> list[str]:
    """Return the first word, and after `env NAME=VALUE` also the program that env starts."""
    if command[:1] != ("env",):
        return list(command[:1])
    return ["env", *[word for word in command[1:] if "=" not in word and not word.startswith("-")][:1]]


def _choose_tool(word: str) -> str:
    """Return the program that the user's shell would start. A tool of a built-in language keeps its name, by which its
    folders are known."""
    if word in TOOLS and has_tool(word):
        return word
    path = shutil.which(word)
    return os.path.abspath(path) if path else word


def parse_languages(languages: Mapping[str, Any] | None) -> dict[str, OwnLanguage]:
    """Read the setting `languages`, whose paths are absolute. It touches no file. Raises BadInput."""
    return {name: _parse_language(name, fields) for name, fields in (languages or {}).items()}


def _parse_language(name: str, fields: Any) -> OwnLanguage:
    key = f"languages.{name}"
    if not isinstance(name, str) or not _NAME.fullmatch(name) or name == "any":
        raise BadInput(f"languages has the name {name!r}; expected one word in lower case, as after ``` in Markdown")
    if built_in := parse_language(name):
        raise BadInput(f"{key}: that name means {get_title(built_in)}, which is built in; choose another name")

    required = {"file", "run"}
    if not isinstance(fields, Mapping) or not required <= fields.keys() <= required | {"build", "mounts"}:
        raise BadInput(f"{key} is {fields!r}; expected file and run, and optionally build and mounts")

    file = fields["file"]
    if not isinstance(file, str) or not _FILE_NAME.fullmatch(file):
        raise BadInput(f"{key}.file is {file!r}; expected a file's name without a folder, such as main.{name}")

    run = _parse_command(f"{key}.run", fields["run"])
    build = _parse_command(f"{key}.build", fields["build"]) if fields.get("build") else ()
    if not any(FILE_MARK in word or file in word for word in (*build, *run)):
        raise BadInput(f"{key}.run is {fields['run']!r}, which does not name the answer's file; add {FILE_MARK}")

    first_program = (build or run)[0]
    if FILE_MARK in first_program or ("/" in first_program and not os.path.isabs(first_program)):
        raise BadInput(
            f"{key}.{'build' if build else 'run'} begins with {first_program!r}; expected the name or the absolute "
            "path of an interpreter or a compiler"
        )
    return OwnLanguage(name, file, run, build, _parse_mounts(f"{key}.mounts", fields.get("mounts") or []))


def _parse_command(key: str, command: Any) -> tuple[str, ...]:
    if not isinstance(command, str) or not command.strip() or "\0" in command:
        raise BadInput(f'{key} is {command!r}; expected a command, such as "jq -c -f {FILE_MARK}"')
    try:
        words = tuple(shlex.split(command))
    except ValueError as e:
        raise BadInput(f"{key} is {command!r}: {e}") from e

    for placeholder in _PLACEHOLDER.findall(command):
        if placeholder != FILE_MARK:
            raise BadInput(
                f"{key} has {placeholder}, but the only placeholder is {FILE_MARK}; if the braces are meant for the "
                "tool, put a space inside them"
            )
    if operator := next(filter(_SHELL_SYNTAX.fullmatch, words), None):
        raise BadInput(
            f"{key} has {operator}, but no shell runs it. A case's input is on standard input already; for a pipe or "
            "several commands, write sh -c '…'"
        )
    if _ASSIGNMENT.match(words[0]):
        raise BadInput(f"{key} begins with {words[0]}, but no shell runs it; write env {words[0]} …")
    return words


def _parse_mounts(key: str, mounts: Any) -> tuple[str, ...]:
    if not isinstance(mounts, list | tuple) or not all(isinstance(path, str) for path in mounts):
        raise BadInput(f"{key} is {mounts!r}; expected a list of paths")

    paths = tuple(map(os.path.normpath, mounts))
    for path in paths:
        if not os.path.isabs(path):
            raise BadInput(f"{key} has {path!r}; expected an absolute path")
        if _SANDBOX_FOLDERS.fullmatch(path):
            raise BadInput(f"{key} has {path}, which the sandbox needs for itself; name the tool's own folder")
    return paths


def suggest_definition(name: str) -> str:
    """Return the lines of config that would add a language, to end an error."""
    word = name if _NAME.fullmatch(name) else "mylang"
    return (
        "To add a language, pass --config with a file that says how its programs run:\n"
        "  languages:\n"
        f'    {word}: {{file: main.{word}, run: "INTERPRETER {FILE_MARK}"}}'
    )
