"""The kind `answers`. `auto` compares texts and mathematics; answers about images need the verifier `vision`."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from haloforge.core.records import MATH, Solution, Task
from haloforge.judge.kinds.record import Kind, Row
from haloforge.judge.tasks.strict import take, take_list

if TYPE_CHECKING:
    from haloforge.judge.verifiers.base import Verifier


@dataclass(frozen=True, slots=True)
class GymSolution(Solution):
    """The expected answer of a row of reasoning-gym that has a scorer. It is "" if only the scorer can judge."""

    kind: str = ""
    metadata: str = "{}"
    """The row's `metadata` as JSON, from which the scorer reads the puzzle."""


class AnswerKind(Kind):
    name = "answers"
    keys = ("answers", "metric", "picture_texts", "scorer")
    is_code = False
    figures = ()

    def read(self, row: Row, folder: Path) -> dict[str, Any]:
        answers = take_list(row, "answers", str)
        metric = take(row, "metric", str)
        if scorer := take(row, "scorer", dict, None):
            kind, metadata = take(scorer, "kind", str), take(scorer, "metadata", str)
            return {"solution": GymSolution(answers, metric, kind=kind, metadata=metadata)}

        shows = take_list(row, "picture_texts", str) if "picture_texts" in row else None
        return {"solution": Solution(answers, metric, shows)}

    def write(self, task: Task) -> Row:
        solution = task.solution
        if not solution:
            return {}
        row: Row = {"answers": list(solution.answers), "metric": solution.metric}
        if solution.shows is not None:
            row["picture_texts"] = list(solution.shows)
        if isinstance(solution, GymSolution):
            row["scorer"] = {"kind": solution.kind, "metadata": solution.metadata}
        return row

    def find_verifier(self) -> type[Verifier]:
        from haloforge.judge.kinds.answer.mathematics.verifier import MathVerifier

        return MathVerifier

    def claims(self, task: Task) -> bool:
        return has_final_answer(task)

    def list_answers(self, task: Task) -> tuple[str, ...]:
        return task.solution.answers if task.solution else ()


def has_final_answer(task: Task) -> bool:
    return task.solution is not None and task.solution.metric == MATH


KINDS = (AnswerKind(),)
