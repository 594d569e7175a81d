"""`Trial`: the state of one sample while it is being judged, from which its verdict is made."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from haloforge.core import records as r
from haloforge.core.escapes import quote_text
from haloforge.core.records import Answer, Case, Task, VerifyResult
from haloforge.judge import compare
from haloforge.judge.answers.assemble import Program, assemble_program
from haloforge.judge.verifiers import rewards
from haloforge.judge.verifiers.base import make_printable
from haloforge.judge.verifiers.rewards import RewardLevel

_STOPPING_STATUSES = (r.TIMEOUT, r.VIOLATION, r.UNKNOWN)
"""After a case with one of these statuses, the remaining cases are skipped and count as failed."""
_SHOWN_CHARACTERS = 60


@dataclass
class Trial:
    """The results so far for one sample. `status` is "" until it is decided."""

    task: Task
    program: Program
    cases: Sequence[Case] = ()
    rule: compare.CompareRule = field(default_factory=compare.CompareRule)
    """How its outputs are compared. It depends on all cases, so it is found once, before the first of them runs."""
    status: str = ""
    details: str = ""
    error: str | None = None
    passed: int = 0
    total: int = 0
    cpu_s: float = 0.0
    trust: str = ""
    level: str = ""
    metadata: dict[str, Any] = field(default_factory=dict)

    def end(self, status: str, details: str) -> None:
        self.status = status
        self.details = details

    def take_warnings(self, warned: bytes | str) -> None:
        """Record the compiler's warnings of a successful build; `warned` is empty unless they are penalised."""
        self.metadata["warnings"] = bool(warned)
        self.error = make_printable(warned) if warned else None

    def run_cases(self, run: Callable[[Case], tuple[str, str]]) -> None:
        """Run the cases and count those that pass. The first failure sets the status; see also _STOPPING_STATUSES.

        Args:
            run: returns a case's failure status ("" if its output is right) and details.
        """
        count = len(self.cases)
        for number, case in enumerate(self.cases, start=1):
            status, details = run(case)
            if not status:
                self.passed += 1
            elif not self.status:
                self.end(status, f"case {number} of {count}: {details}")
            if status in _STOPPING_STATUSES:
                break
        if not self.status:
            self.end(r.PASSED, f"{self.passed} of {count} cases")

    def result(self, pay: Callable[[str, int, int], float | None] = rewards.gcc) -> VerifyResult:
        """Return the verdict. `pay` computes the reward from (status, checks passed, total checks)."""
        reward = pay(self.status, self.passed, self.total)
        if self.status == r.COMPILED and self.metadata.get("warnings"):
            reward = RewardLevel.COMPILE_WARNINGS.value
        elif self.status == r.COMPILED and self.metadata.get("ran"):
            reward = RewardLevel.RUNS_NO_CRASH.value
        return VerifyResult(
            success=self.status in (r.PASSED, r.COMPILED),
            reward=reward,
            details=self.details,
            error=self.error,
            metadata=self.metadata,
            status=self.status,
            passed=self.passed,
            total=self.total,
            cpu_s=self.cpu_s,
            level=self.level,
            trust=self.trust,
            code=self.program.code,
        )


def assemble_answer(answer: Answer, language: str | None = None) -> Program:
    """Assemble the program that judges an answer; `language` overrides the task's."""
    task = replace(answer.task, language=language) if language else answer.task
    return assemble_program(answer.text, task, as_it_stands=answer.as_it_stands)


def compare_output(case: Case, stdout: bytes, rule: compare.CompareRule) -> tuple[str, str]:
    """Compare an output with the expected one. Return its failure status ("" if it is right) and details."""
    if compare.matches_expected(case.expected_stdout, stdout, rule):
        return "", ""
    printed = make_printable(stdout, _SHOWN_CHARACTERS)
    expected = make_printable(case.expected_stdout, _SHOWN_CHARACTERS)
    if printed == expected:  # the difference may lie in the white space, which these forms lack
        printed = stdout[: 4 * _SHOWN_CHARACTERS].decode(errors="replace")[:_SHOWN_CHARACTERS]
        expected = case.expected_stdout[:_SHOWN_CHARACTERS]
    return r.WRONG_ANSWER, f"printed {quote_text(printed)}, expected {quote_text(expected)}"
