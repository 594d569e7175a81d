"""`math`: whether a text's final answer is the expected one. Mathematics is compared in the sandbox (inside.py)."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from importlib.metadata import PackageNotFoundError, version
from typing import Any

from haloforge.core import records as r
from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.records import Answer, Task, VerifyResult
from haloforge.judge import sandbox
from haloforge.judge.answers.final_answer import find_final_answer, remove_markup
from haloforge.judge.answers.turns import remove_thoughts
from haloforge.judge.sandbox import MIB, Limits, Outcome
from haloforge.judge.tasks.files import log_progress
from haloforge.judge.verifiers.base import Verifier, classify_ending, format_reasons, make_printable
from haloforge.judge.verifiers.limits import compute_wall_limit_s, retry_if_idle
from haloforge.judge.verifiers.mathematics import words

_INSIDE = f"{__name__}.inside"
_PACKAGES = ("math-verify", "latex2sympy2_extended", "sympy")
MAX_ANSWER_CHARACTERS = 2000
"""How many characters are read from the end of a text that marks no final answer."""
CHECKED_AT_ONCE = 200
_WHOLE_NUMBER = re.compile(r"-?[0-9]{1,30}")
_NUMBER = re.compile(r"-?\d{1,30}(?:\.\d{1,30})?")
_is_readable: dict[str, bool] = {}
"""Expected answer → whether math-verify reads it, of those that this process has checked."""


def has_final_answer(task: Task) -> bool:
    return task.solution is not None and task.solution.metric == r.MATH


class MathVerifier(Verifier):
    """Reward 1.0 for the expected final answer, else 0.0. `metadata["answer"]` is what was compared."""

    name = "math"

    def check(self, prompts: Sequence[Task]) -> None:
        """Raises BadInput if an expected answer cannot be read, MissingTool without math-verify."""
        if others := {task.id: "has no expected answer" for task in prompts if not has_final_answer(task)}:
            raise BadInput(f"verifier math cannot judge {format_reasons(others)}; auto takes programs too")
        formulas = {task.id: _list_formulas(task) for task in prompts}
        if any(formulas.values()):
            _find_flavour()
        asked = {text for some in formulas.values() for text in some if not _NUMBER.fullmatch(text)}
        texts = sorted(asked.difference(_is_readable))
        batches = [texts[at : at + CHECKED_AT_ONCE] for at in range(0, len(texts), CHECKED_AT_ONCE)]
        with ThreadPoolExecutor(self.max_workers) as pool:
            done = zip(batches, pool.map(self._list_unreadable, batches), strict=True)
            checked = ((text, text not in unread) for batch, unread in done for text in batch)
            _is_readable.update(log_progress(checked, "checked", f"of {len(texts):,} expected answers"))
        unreadable = {text for text in asked if not _is_readable[text]}
        bad_by_task = {name: unreadable.intersection(some) for name, some in formulas.items()}
        if reasons := {name: repr(min(bad)) for name, bad in bad_by_task.items() if bad}:
            raise BadInput(
                f"math-verify cannot read the expected answer of {format_reasons(reasons)}\n"
                "write it as LaTeX, or remove the row"
            )

    def fingerprint(self) -> dict[str, Any] | None:
        return {"level": self.level, "packages": _read_versions()} if type(self) is MathVerifier else None

    def judge(self, answer: Answer) -> VerifyResult:
        task = answer.task
        if task.solution is None or not has_final_answer(task):
            return VerifyResult(False, None, "the task has no expected answer to compare with", status=r.UNKNOWN)
        found, formulas = find_final_answer(answer.text, answer.as_it_stands), _list_formulas(task)
        final = found.text[-MAX_ANSWER_CHARACTERS:]
        if not found.is_marked or ("\n" in final and "\\begin{" not in final):
            final = words.find_last_line(final, bool(formulas))
        options = words.list_options(task.text, task.solution.answers[0])
        is_right, cpu_s, why = any(_matches(final, one, options) for one in task.solution.answers), 0.0, ""
        bare = words.remove_short_label(final)
        are_whole_numbers = all(map(_WHOLE_NUMBER.fullmatch, [bare, *task.solution.answers]))
        if are_whole_numbers:  # these need no sandbox
            is_right = int(bare) in map(int, task.solution.answers)
        elif formulas and final and not is_right:
            asked = {
                "answers": [options.get(words.find_choice(final, options), bare), *filter(None, [found.boxed])],
                "expected": formulas,
                "is_marked": found.is_marked or bare != final,
                "question": task.text[-MAX_ANSWER_CHARACTERS:],
            }
            limits = self._limit(task.time_limit_s or self.cpu_s)
            outcome = self._call("compare", asked, limits)
            is_right, cpu_s = outcome.ok and outcome.stdout == b"True\n", outcome.cpu_s
            why = "" if outcome.ok else f" (comparing them {classify_ending(outcome, limits)[1]})"
        wanted = " or ".join(repr(make_printable(one, 80)) for one in task.solution.answers[:3])
        reply = answer.text if answer.as_it_stands else remove_thoughts(answer.text)
        return VerifyResult(
            success=is_right,
            reward=float(is_right),
            details="right" if is_right else f"the answer is {make_printable(final, 80)!r}; right is {wanted}{why}",
            metadata={"answer": make_printable(final)},
            status=r.PASSED if is_right else r.WRONG_ANSWER,
            passed=int(is_right),
            total=1,
            cpu_s=cpu_s,
            level=self.level,
            trust="output",
            code=" ".join(reply.split()),
        )

    def _list_unreadable(self, texts: list[str]) -> list[str]:
        """List the texts that math-verify cannot read. One that uses up its batch's time gets a second try."""
        unread = []
        while texts:
            lines = self._call("check", texts, self._limit(self.cpu_s)).stdout.split() or [b"False"]
            unread += [text for text, line in zip(texts, lines, strict=False) if line != b"True"]
            texts = texts[len(lines) :]
        return unread

    def _limit(self, cpu_s: float) -> Limits:
        return Limits(cpu_s=cpu_s, wall_s=compute_wall_limit_s(cpu_s), memory_bytes=max(self.memory_mb, 256) * MIB)

    def _call(self, function: str, argument: object, limits: Limits) -> Outcome:
        with self.box({}, limits, flavour=_find_flavour()) as opened:
            return retry_if_idle(lambda: opened.call(f"{_INSIDE}:{function}", json.dumps(argument).encode()))


def _list_formulas(task: Task) -> list[str]:
    """List the expected answers that are formulas rather than words."""
    answers = task.solution.answers if task.solution else ()
    return [one for one in answers if not words.is_in_words(one)]


def _matches(final: str, expected: str, options: Mapping[str, str]) -> bool:
    """Whether the answer is right by its letter or its words, or is written as the expected one."""
    if letter := words.read_letter(expected, options):
        return words.find_choice(final, options) == letter
    if words.is_in_words(expected):
        return words.says_words(options.get(words.find_choice(final, options), final), expected)
    return final == remove_markup(expected)


@cache
def _find_flavour() -> sandbox.Flavour:
    try:
        return sandbox.Flavour((_INSIDE,), sandbox.packages(_PACKAGES[:1]))
    except MissingTool as e:
        raise MissingTool("tasks with a mathematical answer need math-verify: pip install 'haloforge[math]'") from e


@cache
def _read_versions() -> dict[str, str]:
    try:
        return {name: version(name) for name in _PACKAGES}
    except PackageNotFoundError:
        return {}
