"""The user's options for mining a project, and the project as it was found."""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.core.records import PROMPT_TOKENS, REFERENCE_CPU_S
from haloforge.judge.kinds.project.files import ProjectFiles
from haloforge.judge.kinds.project.workspace import PROJECT
from haloforge.judge.kinds.project.workspace_server import HOME


@dataclass(frozen=True)
class Options:
    """The flags of `haloforge data mine` that decide what its tasks are."""

    python: str | None = None
    """The interpreter that has the project's dependencies."""
    test_command: str | None = None
    """A shell command that runs the tests, in place of the detected one."""
    variables: dict[str, str] = field(default_factory=dict)
    """Environment variables for the tests."""
    test_seconds: float = REFERENCE_CPU_S
    prompt_tokens: int = PROMPT_TOKENS
    packages: tuple[str, ...] = ()
    """Packages that the environment must have."""


@dataclass(frozen=True)
class Request:
    """A project to mine, with the user's options. Each language derives its test environment from this."""

    root: Path
    """The project's folder on the host."""
    subfolder: str
    """The requested folder below `root`; "." is the whole project."""
    files: ProjectFiles
    parts: list[tuple[str, str]]
    """The folder and language of each part. A project may have several, such as a server and its web client."""
    options: Options

    def to_sandbox_paths(self, text: str) -> str:
        """Replace the project's host path with its path in the sandbox."""
        return text.replace(str(self.root), f"{HOME}/{PROJECT}")

    @property
    def variables(self) -> dict[str, str]:
        """The tests' environment variables, as the sandbox needs them."""
        return {name: self.to_sandbox_paths(value) for name, value in self.options.variables.items()}

    def list_paths_to_hide(self, mounts: Sequence[str] = ()) -> list[str]:
        """List the host's paths through which an answer could read the original project, and so its solution.

        Args:
            mounts: the folders that the sandbox sees besides /usr.
        """
        is_exposed = any(self.root.is_relative_to(folder) for folder in ("/usr", *mounts))
        if not is_exposed:
            return []

        # A mount inside the project, such as its virtual environment, must stay visible.
        hidden = []
        for entry in self.root.iterdir():
            holds_mount = any(Path(folder).is_relative_to(entry) for folder in mounts)
            if not holds_mount:
                hidden.append(str(entry))
        return hidden


def parse_variables(arguments: Iterable[str]) -> dict[str, str]:
    """Parse `--env`: NAME=VALUE, or NAME for its value in this shell. Raises BadInput."""
    variables = {}
    for argument in arguments:
        name, equals_sign, value = argument.partition("=")
        has_value = bool(equals_sign) or name in os.environ
        if not name.isidentifier() or not has_value:
            raise BadInput(f"--env is {argument!r}; expected NAME=VALUE, or the name of a variable that is set")
        if name in variables:
            raise BadInput(f"--env gives {name} twice; give it once")
        variables[name] = value if equals_sign else os.environ[name]
    return variables
