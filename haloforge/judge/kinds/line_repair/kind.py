"""The kind `line_repair`."""

from __future__ import annotations

from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Any

from haloforge.core.records import LineRepair, Task
from haloforge.judge.kinds.record import Kind, Row
from haloforge.judge.tasks.strict import take

if TYPE_CHECKING:
    from haloforge.judge.verifiers.base import Verifier


class LineRepairKind(Kind):
    name = "line_repair"
    keys = ("program", "line_number", "compiler_error", "human_fix")
    figures = ("compiled", "human_fix")

    def read(self, row: Row, folder: Path) -> dict[str, Any]:
        repair = LineRepair(
            program=take(row, "program", str),
            line_number=take(row, "line_number", int),
            compiler_error=take(row, "compiler_error", str, ""),
            human_fix=take(row, "human_fix", str, None),
        )
        return {"repair": repair}

    def write(self, task: Task) -> Row:
        return {name: value for name, value in asdict(task.repair).items() if value} if task.repair else {}

    def find_verifier(self) -> type[Verifier]:
        from haloforge.judge.kinds.line_repair.verifier import LineRepairVerifier

        return LineRepairVerifier


KINDS = (LineRepairKind(),)
