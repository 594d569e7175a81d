"""Prepares rows of reasoning-gym for their scorers, which gym_inside.py runs. Only the full score is a pass."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from functools import cache

from haloforge.core.errors import MissingTool
from haloforge.core.records import Answer, Task
from haloforge.judge import sandbox
from haloforge.judge.answers.final_answer import find_final_answer, find_final_lines, read_whole_answer
from haloforge.judge.importers.guesses.gym_rows import KINDS_WITH_SEVERAL_ANSWERS
from haloforge.judge.kinds.answer.kind import GymSolution
from haloforge.judge.verifiers.base import format_reasons

PACKAGE = "reasoning-gym"
INSIDE = f"{__package__}.gym_inside"
MIN_CPU_S = 10.0
"""Some scorers load their data, or simplify a formula, for longer than a program's default limit."""


@cache
def find_flavour() -> sandbox.Flavour | None:
    """Return None if the package is not installed."""
    with suppress(MissingTool):
        return sandbox.Flavour((INSIDE,), sandbox.packages([PACKAGE]))
    return None


def has_scorer(task: Task) -> bool:
    return isinstance(task.solution, GymSolution) and find_flavour() is not None


def needs_scorer(task: Task) -> bool:
    return isinstance(task.solution, GymSolution) and task.solution.kind in KINDS_WITH_SEVERAL_ANSWERS


def require_scorers(tasks: Sequence[Task]) -> None:
    """Raise MissingTool if a task has several right answers, and the package is not installed."""
    lacking = {task.id: "has several right answers" for task in tasks if needs_scorer(task) and not has_scorer(task)}
    if lacking:
        raise MissingTool(
            f"only the scorers of {PACKAGE} can judge {format_reasons(lacking)}\npip install 'haloforge[{PACKAGE}]'"
        )


def list_readings(answer: Answer) -> list[str]:
    """Return the final answer as it is written, and without markup. The likeliest reading is first."""
    whole = read_whole_answer(answer.text, answer.as_it_stands)
    final = find_final_answer(answer.text, answer.as_it_stands)
    lines = find_final_lines(answer.text, answer.as_it_stands).strip()

    if "<answer>" in answer.text.lower():
        readings = [whole, final.text, lines]
    elif final.is_marked:
        readings = [final.text, lines]
    else:
        readings = [whole, final.text, lines, whole.rpartition("\n")[2].strip()]
    return [reading for reading in dict.fromkeys(readings) if reading]


def format_request(task: Task, readings: Sequence[str]) -> bytes:
    solution = task.solution
    assert isinstance(solution, GymSolution)
    entry = {"question": task.text, "answer": solution.answers[0] or None, "metadata": json.loads(solution.metadata)}
    return json.dumps({"kind": solution.kind, "entry": entry, "answers": readings}).encode()
