"""The experiment's folder. The processes talk only through its files, each of which appears whole or not at all."""

from __future__ import annotations

import json
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

from haloforge.core.files import RowFile, write_text
from haloforge.core.records import Task
from haloforge.judge.api.tasks import read_row

POLL_S = 0.2


@dataclass(frozen=True)
class Folder:
    """`tasks` is the input, `results` is all else that a report needs, and `work` may be deleted after a run."""

    path: Path

    def locate_tasks(self, name: str) -> Path:
        return self.path / "tasks" / f"{name}.jsonl"

    def read_tasks(self, name: str) -> list[Task]:
        return _read_tasks(self.locate_tasks(name))

    @property
    def answers(self) -> Path:
        """A file for each request that is judged, with a text for each task's id."""
        return self.path / "results" / "answers"

    @property
    def records(self) -> Path:
        """A file for each trained arm, with its settings, its cost and its drift."""
        return self.path / "results" / "arms"

    @property
    def verdicts(self) -> Path:
        return self.path / "results" / "verdicts.jsonl"

    @property
    def logs(self) -> Path:
        return self.path / "results" / "logs"

    @property
    def requests(self) -> Path:
        """The requests that have no answers yet."""
        return self.path / "work" / "requests"

    @property
    def tokens(self) -> Path:
        """A file for each request that a trainer reads, with the token ids of prompts and answers."""
        return self.path / "work" / "tokens"

    @property
    def adapters(self) -> Path:
        return self.path / "work" / "adapters"

    @property
    def claims(self) -> Path:
        """A folder for each arm that a trainer has taken."""
        return self.path / "work" / "claims"


@cache
def _read_tasks(file: Path) -> list[Task]:
    if not file.exists():
        raise SystemExit(f"{file} is missing: run `prepare` first")
    return [read_row(row) for row in RowFile(file).read()]


def read_json(file: Path) -> Any:
    return json.loads(file.read_text())


def write_json(file: Path, value: Any) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    write_text(file, json.dumps(value), sync=False)
