"""The kind `calls`. A task keeps its expectation in `tests`, as JSON."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING, Any

from haloforge.core.records import Task
from haloforge.judge.kinds.calls.expectation import FIELDS, read_expectation
from haloforge.judge.kinds.record import Kind, Row

if TYPE_CHECKING:
    from haloforge.judge.verifiers.base import Verifier


class CallsKind(Kind):
    name = "calls"
    keys = FIELDS
    is_code = False
    figures = ()
    answers_by_calls = True

    def read(self, row: Row, folder: Path) -> dict[str, Any]:
        read_expectation(row)
        return {"tests": json.dumps({name: row[name] for name in FIELDS if name in row}, ensure_ascii=False)}

    def write(self, task: Task) -> Row:
        return dict(json.loads(task.tests))

    def flatten(self, task: Task, by_digest: bool) -> Row:
        """The schemas count in a digest, because their defaults decide verdicts."""
        return self.write(task) | ({"schemas": list(task.tool_use.schemas)} if by_digest else {})

    def fit_to_schemas(self, task: Task) -> Task:
        """A public set's values stay as its reader has them, so that scores can be compared with the published ones."""
        from haloforge.judge.kinds.calls.fitting import fit_task

        return task if task.origin.set_name else fit_task(task)

    def find_verifier(self) -> type[Verifier]:
        from haloforge.judge.kinds.calls.verifier import CallsVerifier

        return CallsVerifier


KINDS = (CallsKind(),)
