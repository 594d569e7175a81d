"""What the user asks `haloforge improve` for."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from haloforge.data.generating.backends import TokenBudget
from haloforge.data.questions import ShownDatabase

TABLES_KEY = "choice of tables"
VALUES_KEY = "choice of values"


@dataclass(frozen=True)
class ProjectTests:
    """How a project's tests are run, as in `data mine`."""

    python: str | None = None
    test_command: str | None = None
    env: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class TeacherRequest:
    """The teacher, as in `data answer`."""

    model: str
    backend: str
    url: str | None = None
    budget: TokenBudget = field(default_factory=TokenBudget)


@dataclass(frozen=True)
class DocsRequest:
    """The docs from which the teacher writes the tasks, as in `data generate --docs`."""

    paths: Sequence[Path]
    library: str | None = None
    language: str | None = None
    limit: int | None = None


@dataclass(frozen=True)
class Request:
    source: Path | str
    """A project's folder or a source of tasks, or the first of `docs`. The hub's data sets are named by a text."""
    overrides: Mapping[str, Any] = field(default_factory=dict)
    """The settings of `raft train`, by dotted key."""
    tests: ProjectTests = field(default_factory=ProjectTests)
    kinds: Sequence[str] = ()
    """The kinds of tasks to make of a project. Empty: those that suit the model."""
    database: ShownDatabase | None = None
    """The database that the questions in `source` are about."""
    teacher: TeacherRequest | None = None
    docs: DocsRequest | None = None

    def describe(self) -> dict[str, Any]:
        """Return what was given, and so must not change when a folder is resumed.

        The keys are phrases, because they complete the error message "was begun with another …".
        """
        options: dict[str, Any] = {
            "way to run the tests": {name: value for name, value in asdict(self.tests).items() if value} or None,
            "teacher": self.teacher and self.teacher.model,
            "choice of kinds": list(self.kinds) or None,
        }
        if self.docs:
            options["library or language"] = self.docs.library or self.docs.language
            options["limit of tasks"] = self.docs.limit
        if self.database:
            options["database"] = str(self.database.path)
            options[TABLES_KEY] = list(self.database.tables) or None
            options[VALUES_KEY] = None if self.database.values else False

        given = {key: value for key, value in options.items() if value is not None}
        return {"source": str(self.source), **self.overrides, **given}
