"""The interface of a project's test suite, common to all languages."""

from __future__ import annotations

import stat
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from posixpath import normpath
from typing import NamedTuple

from haloforge.core import records as r
from haloforge.core.errors import MissingTool
from haloforge.judge.kinds.project import layout, workspace_server
from haloforge.judge.kinds.project.stored import Part, Project, read_files
from haloforge.judge.kinds.project.workspace import PROJECT
from haloforge.judge.kinds.project.workspace_server import Files

MAX_MESSAGE_CHARACTERS = 400
START_S = 900.0
"""The time limit for importing or building a project's tests."""
TIME_MULTIPLE = 10.0
"""The time limit of tests, as a multiple of their recorded time."""
SKIPPED = "skipped"
"""A test status in addition to the statuses of a verdict."""
CANARY = "makes a test pass that must fail"
"""Reported if the canary passes. That is a test which runs after the answer and must fail."""
USES_TESTS = "reaches for the tests' code"
USES_COPY = "imports a built or installed copy of some code"
READS_NAME = "reads the name of the running test"
STATUS_OF_ENDING = {workspace_server.TIMEOUT: r.TIMEOUT, workspace_server.MEMORY: r.MEMORY_LIMIT}


class SuiteBroken(MissingTool):
    """The project's own tests do not start on this machine."""


class Edit(NamedTuple):
    """A file of the project in which one function differs."""

    path: str
    text: str
    function: str
    """The function's name, qualified by its classes."""
    lines: range
    """The function's lines in `text`, from its first decorator on; the first line of a file is 1."""


class TimeLimit(NamedTuple):
    each_s: float
    total_s: float


class Watching(NamedTuple):
    """Makes a run "watched": it gets a canary, and reports suspicious accesses ("reaches") by the edited code."""

    allowed: frozenset[str] | None
    """The permitted accesses; any other may end the run. None allows all."""


@dataclass(frozen=True)
class SuiteRun:
    """The result of a test run, which stops at the first test that does not pass."""

    status: str
    passed: int = 0
    failed: str = ""
    """The test that failed, if known."""
    message: str = ""
    cpu_s: float = 0.0
    reaches: frozenset[str] = frozenset()
    """In a watched run, what the code did that could forge a verdict. Each is a phrase such as USES_TESTS."""
    failures: tuple[str, ...] = ()
    """The names of the failed tests, if `failed` is a whole file."""
    errors: Mapping[str, str] = field(default_factory=dict)
    """In a watched run, the errors outside of any test: source (such as a hook) → message."""


class Recorded(NamedTuple):
    """The result of one test on the unchanged project."""

    test: str
    status: str
    message: str
    seconds: float
    lines: dict[str, list[int]]
    """The lines that the test ran, by file."""


class Suite(ABC):
    """The tests of one part of a project, in sandboxes that stay open until `close`. Not thread-safe."""

    records_tests_alone = False
    """Whether each test passed in a process of its own when it was recorded."""

    def __init__(self, project: Project, part: Part, level: str) -> None:
        self.project = project
        self.level = level
        self.part = part
        """The part under test; mining replaces it with a copy that has the recorded tests."""
        self.folder = normpath(f"{PROJECT}/{part.folder}")
        """The part's folder in the sandbox."""

    @abstractmethod
    def run(
        self, tests: Sequence[str], edit: Edit | None, limit: TimeLimit, watching: Watching | None = None
    ) -> SuiteRun:
        """Run tests with the edit applied. Raises SuiteBroken or SandboxFault if the edit is not to blame."""

    @abstractmethod
    def close(self) -> None:
        """End the sandboxes; the next run starts new ones."""

    def scan_reaches(self, path: str, text: str) -> Iterable[str]:
        """List the suspicious accesses that show in a file's text, and that a watched run would not notice."""
        return ()

    def list_lost(self, tests: Sequence[str]) -> list[str]:
        """List those of `tests` that no longer exist, if `run` would silently skip them."""
        return []

    def list_files(self) -> Files:
        """Return the sandbox's files: the project, its built files, and links to the environment."""
        environment = self.part.environment
        self.project.require_environment()
        files = dict(self.project.files)
        for name, source in environment.built.items():
            path = Path(source).resolve()
            files[name] = read_files(path.parent, [path.name])[path.name]
        links = {name: (stat.S_IFLNK | 0o777, target.encode()) for name, target in environment.links.items()}
        return {f"{PROJECT}/{name}": file for name, file in files.items()} | links

    def list_test_paths(self) -> list[str]:
        """Return the project's tests, and all files in their folders."""
        return [path for path in self.project.files if layout.belongs_to_tests(path) and path not in self.part.reach]

    def encode(self, path: str, text: str) -> Files:
        return {f"{PROJECT}/{path}": self.project.encode_source(path, text)}


def compute_time_limit(part: Part, tests: Sequence[int], least_s: float, multiple: float = TIME_MULTIPLE) -> TimeLimit:
    """Derive limits from the recorded times, allowing for set-up in each test, since any of them may run first."""
    seconds = [part.seconds[number] for number in tests]
    fixed_s = least_s + multiple * part.setup.get("first_s", 0.0)
    return TimeLimit(fixed_s + multiple * max(seconds, default=0.0), fixed_s + multiple * sum(seconds))


def quote_end(output: str, lines: int = 12) -> str:
    """Return the last lines of what a command printed, for a message."""
    nonempty = [line[:200] for line in output.strip().splitlines() if line.strip()]
    return "".join(f"\n  | {line}" for line in nonempty[-lines:])
