"""`math`: checks whether a reply's final answer is the expected one.

Plain texts are compared in this process (texts.py, words.py), and formulas by math-verify in the sandbox (inside.py).
kinds.py decides which of the two an expected answer is. Rows of reasoning-gym go to its scorers (gym.py).
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from importlib.metadata import PackageNotFoundError, version
from typing import Any, NamedTuple

from haloforge.core import records as r
from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.escapes import quote_text
from haloforge.core.records import Answer, Task, VerifyResult
from haloforge.judge import sandbox
from haloforge.judge.answers.final_answer import find_final_answer, find_final_lines, read_whole_answer
from haloforge.judge.answers.turns import remove_thoughts
from haloforge.judge.kinds.answer.kind import has_final_answer
from haloforge.judge.kinds.answer.mathematics import gym, kinds, texts, words
from haloforge.judge.kinds.answer.mathematics.differences import differs_plainly
from haloforge.judge.sandbox import MIB, Limits
from haloforge.judge.verifiers.base import Verifier, classify_ending, format_reasons, make_printable
from haloforge.judge.verifiers.limits import compute_wall_limit_s, retry_if_idle

_INSIDE = f"{__package__}.inside"
_PACKAGES = ("math-verify", "latex2sympy2_extended", "sympy", gym.PACKAGE)
MAX_ANSWER_CHARACTERS = 2000
"""How many characters are read from the end of a text that marks no final answer."""
_WHOLE_NUMBER = re.compile(r"-?[0-9]{1,30}")


class _Comparison(NamedTuple):
    is_right: bool
    cpu_s: float = 0.0
    remark: str = ""
    """Why math-verify gave no result, if it did not."""


class MathVerifier(Verifier):
    """Reward 1.0 for the expected final answer, else 0.0. `metadata["answer"]` is what was compared."""

    name = "math"

    def check(self, prompts: Sequence[Task]) -> None:
        """Raises BadInput if an expected formula is broken, MissingTool without math-verify or reasoning-gym."""
        reasons = {task.id: "has no expected answer" for task in prompts if not has_final_answer(task)}
        if reasons:
            raise BadInput(f"verifier math cannot judge {format_reasons(reasons)}; auto takes programs too")

        gym.require_scorers(prompts)
        compared = [task for task in prompts if not gym.needs_scorer(task)]
        formulas = [(task.id, formula) for task in compared for formula in _list_formulas(task)]
        if formulas:
            _find_flavour()
        broken = {name: repr(formula) for name, formula in formulas if _has_unpaired_brace(formula)}
        if broken:
            raise BadInput(
                f"math-verify cannot read the expected answer of {format_reasons(broken)}\n"
                "its braces do not pair; correct it, or remove the row"
            )

    def fingerprint(self) -> dict[str, Any] | None:
        return {"level": self.level, "packages": _read_versions()} if type(self) is MathVerifier else None

    def judge(self, answer: Answer) -> VerifyResult:
        task = answer.task
        if task.solution is None or not has_final_answer(task):
            return VerifyResult(False, None, "the task has no expected answer to compare with", status=r.UNKNOWN)
        gym.require_scorers([task])

        scored = self._score(answer, task.solution.answers) if gym.has_scorer(task) else None
        if scored is None and gym.needs_scorer(task):
            reason = f"the scorer of {gym.PACKAGE} rejects the row's own answer, so its metadata does not fit"
            return VerifyResult(False, None, reason, status=r.UNKNOWN)
        final, (is_right, cpu_s, remark) = scored or self._compare(answer, task.solution.answers)

        expected_text = " or ".join(quote_text(make_printable(expected, 80)) for expected in task.solution.answers[:3])
        wanted = f"{gym.PACKAGE}'s scorer rejects it" if gym.needs_scorer(task) else f"right is {expected_text}"
        difference = f"the answer is {quote_text(make_printable(final, 80))}; {wanted}{remark}"
        reply = answer.text if answer.as_it_stands else remove_thoughts(answer.text)
        return VerifyResult(
            success=is_right,
            reward=float(is_right),
            details="right" if is_right else difference,
            metadata={"answer": make_printable(final)},
            status=r.PASSED if is_right else r.WRONG_ANSWER,
            passed=int(is_right),
            total=1,
            cpu_s=cpu_s,
            level=self.level,
            trust="output",
            code=" ".join(reply.split()),
        )

    def _score(self, answer: Answer, accepted: Sequence[str]) -> tuple[str, _Comparison] | None:
        """Like `_compare`, by reasoning-gym's scorer. Return None if that does not even accept the expected answer."""
        readings = gym.list_readings(answer)
        request = gym.format_request(answer.task, readings)
        limits = self._make_limits(answer.task.time_limit_s or max(self.cpu_s, gym.MIN_CPU_S))
        with self.box({}, limits, flavour=gym.find_flavour()) as opened:
            outcome = retry_if_idle(lambda: opened.call(f"{gym.INSIDE}:score", request))
        if not outcome.stdout.startswith(b"True\n"):
            return None

        # A scorer reads only a bare number, and a reply may have it in a sentence.
        is_right = outcome.stdout == b"True\nTrue\n"
        if not is_right and _WHOLE_NUMBER.fullmatch(accepted[0]) and not gym.needs_scorer(answer.task):
            return self._compare(answer, accepted)

        remark = "" if outcome.ok else f" (scoring it {classify_ending(outcome, limits)[1]})"
        return next(iter(readings), ""), _Comparison(is_right, outcome.cpu_s, remark)

    def _make_limits(self, cpu_s: float) -> Limits:
        return Limits(cpu_s=cpu_s, wall_s=compute_wall_limit_s(cpu_s), memory_bytes=max(self.memory_mb, 256) * MIB)

    def _compare(self, answer: Answer, accepted: Sequence[str]) -> tuple[str, _Comparison]:
        """Return the model's final answer, and whether it is one of the accepted ones."""
        task = answer.task
        formulas = _list_formulas(task)

        # Try the whole reply first, before extracting from it: the expected text may itself have a label or a \boxed.
        whole = read_whole_answer(answer.text, answer.as_it_stands)
        if any(texts.is_same_text(whole, expected) for expected in accepted):
            return whole, _Comparison(is_right=True)

        extracted = find_final_answer(answer.text, answer.as_it_stands)
        if any("\n" in expected for expected in accepted):
            lines = find_final_lines(answer.text, answer.as_it_stands)
            is_right = any(texts.is_same_text(lines, expected) for expected in accepted)
            if is_right or all("\n" in expected for expected in accepted):
                return lines, _Comparison(is_right)

        # Inside answer tags, working may precede a number or a word, so only the last line counts. For other expected
        # texts, an extra line makes the answer a different text.
        final = extracted.text
        may_show_work = formulas or any(map(words.is_in_words, accepted))
        has_several_lines = "\n" in final and "\\begin{" not in final
        if not extracted.is_marked or (may_show_work and has_several_lines):
            max_length = max(MAX_ANSWER_CHARACTERS, *(2 * len(expected) for expected in accepted))
            final = words.find_last_line(final[-max_length:], bool(formulas))
        if formulas:
            final = final[-MAX_ANSWER_CHARACTERS:]

        unlabelled = words.remove_short_label(texts.open_list_of_one(final))
        are_all_numbers = len(formulas) == len(accepted) and all(map(_WHOLE_NUMBER.fullmatch, [unlabelled, *accepted]))
        if are_all_numbers:  # integers need no sandbox
            return final, _Comparison(int(unlabelled) in map(int, accepted))

        options = words.list_options(task.text, accepted[0])
        if any(_matches(final, expected, options, expected in formulas) for expected in accepted):
            return final, _Comparison(is_right=True)

        # Only math-verify can decide the rest.
        formulas = [formula for formula in formulas if not differs_plainly(unlabelled, formula, task.text)]
        if not formulas or not final:
            return final, _Comparison(is_right=False)
        candidates = [options.get(words.find_choice(final, options), unlabelled)]
        if extracted.boxed:
            candidates.append(extracted.boxed)
        request = {
            "answers": candidates,
            "expected": [[formula, kinds.is_sequence(formula, task.text)] for formula in formulas],
            "is_marked": extracted.is_marked or unlabelled != final,
            "question": task.text[-MAX_ANSWER_CHARACTERS:],
        }
        return final, self._compare_in_sandbox(request, task.time_limit_s or self.cpu_s)

    def _compare_in_sandbox(self, request: Mapping[str, Any], cpu_s: float) -> _Comparison:
        limits = self._make_limits(cpu_s)
        with self.box({}, limits, flavour=_find_flavour()) as opened:
            outcome = retry_if_idle(lambda: opened.call(f"{_INSIDE}:compare", json.dumps(request).encode()))
        if not outcome.ok:
            return _Comparison(
                is_right=False, cpu_s=outcome.cpu_s, remark=f" (comparing them {classify_ending(outcome, limits)[1]})"
            )
        return _Comparison(outcome.stdout == b"True\n", outcome.cpu_s)


def _list_formulas(task: Task) -> list[str]:
    """List the expected answers that are mathematics rather than text."""
    answers = task.solution.answers if task.solution else ()
    return [expected for expected in answers if kinds.is_mathematics(expected, task.text)]


def _has_unpaired_brace(formula: str) -> bool:
    unescaped = re.sub(r"\\[\\{}]", "", formula)
    return "\\" in unescaped and unescaped.count("{") != unescaped.count("}")


def _matches(final: str, expected: str, options: Mapping[str, str], is_formula: bool) -> bool:
    """Whether the answer is right without math-verify: by its option letter, its words or its exact text."""
    if letter := words.read_letter(expected, options):
        return words.find_choice(final, options) == letter
    if is_formula:
        return texts.is_same_text(texts.open_list_of_one(final), expected)

    chosen = options.get(words.find_choice(final, options), final)
    if words.is_in_words(expected) or expected.isalnum():  # `0x2C` is `0x2c`, as `Yes` is `yes`
        return words.says_words(texts.open_list_of_one(chosen), expected)
    return texts.says_text(chosen, expected) or texts.is_same_text(texts.open_list_of_one(final), expected)


@cache
def _find_flavour() -> sandbox.Flavour:
    try:
        return sandbox.Flavour((_INSIDE,), sandbox.packages(_PACKAGES[:1]))
    except MissingTool as e:
        raise MissingTool("tasks with a mathematical answer need math-verify: pip install 'haloforge[math]'") from e


@cache
def _read_versions() -> dict[str, str]:
    versions = {}
    for name in _PACKAGES:
        with suppress(PackageNotFoundError):
            versions[name] = version(name)
    return versions
