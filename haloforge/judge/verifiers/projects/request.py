"""The user's options for mining a project, and the project as it was found."""

from __future__ import annotations

import os
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.core.records import PROMPT_TOKENS, REFERENCE_CPU_S
from haloforge.judge.verifiers.projects.files import ProjectFiles
from haloforge.judge.verifiers.projects.workspace import PROJECT
from haloforge.judge.verifiers.projects.workspace_server import HOME


@dataclass(frozen=True)
class Options:
    """The flags of `haloforge data mine` that decide what its tasks are."""

    python: str | None = None
    test_command: str | None = None
    variables: dict[str, str] = field(default_factory=dict)
    test_seconds: float = REFERENCE_CPU_S
    prompt_tokens: int = PROMPT_TOKENS
    packages: tuple[str, ...] = ()
    """Packages that the environment must have."""


@dataclass(frozen=True)
class Request:
    root: Path
    only: str
    """The requested folder below `root`; "." is the whole project."""
    files: ProjectFiles
    parts: list[tuple[str, str]]
    """(folder, language) of each part."""
    options: Options

    def translate(self, text: str) -> str:
        """Replace the project's host path with its path in the sandbox."""
        return text.replace(str(self.root), f"{HOME}/{PROJECT}")

    @property
    def variables(self) -> dict[str, str]:
        return {name: self.translate(value) for name, value in self.options.variables.items()}

    def hide_project(self, shown: Iterable[str]) -> list[str]:
        """List the paths to hide if the mounts would expose the original project, for example in /usr/src."""
        shown = list(shown)
        if not any(self.root.is_relative_to(folder) for folder in ("/usr", *shown)):
            return []

        hidden = []
        for entry in self.root.iterdir():
            holds_mount = any(Path(folder).is_relative_to(entry) for folder in shown)
            if not holds_mount:
                hidden.append(str(entry))
        return hidden


def parse_variables(words: Iterable[str]) -> dict[str, str]:
    """Parse `--env`: NAME=VALUE, or NAME for its value in this shell. Raises BadInput."""
    variables = {}
    for argument in words:
        name, has_value, value = argument.partition("=")
        if not name.isidentifier() or not (has_value or name in os.environ):
            raise BadInput(f"--env is {argument!r}; expected NAME=VALUE, or the name of a variable that is set")
        variables[name] = value if has_value else os.environ[name]
    return variables
