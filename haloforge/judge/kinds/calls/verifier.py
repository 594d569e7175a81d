"""Judges the calls in an answer. Nothing is run, so it needs no sandbox."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any

from haloforge.core import records as r
from haloforge.core.errors import BadInput
from haloforge.core.records import Answer, Task, VerifyResult
from haloforge.judge.answers.calls import read_calls, write_calls
from haloforge.judge.answers.turns import remove_thoughts
from haloforge.judge.kinds.calls.comparing import find_mismatch
from haloforge.judge.kinds.calls.expectation import Call, read_expectation
from haloforge.judge.kinds.calls.signatures import read_signatures
from haloforge.judge.kinds.calls.validating import explain_unfit_expectation
from haloforge.judge.verifiers.base import Verifier, format_reasons, make_printable


class CallsVerifier(Verifier):
    """Reward 1.0 for the expected calls, else 0.0."""

    name = "calls"

    def check(self, prompts: Sequence[Task]) -> None:
        """A public set keeps its faulty tasks, so that scores can be compared with the published ones."""
        own_tasks = [task for task in prompts if not task.origin.set_name]
        reasons = {task.id: reason for task in own_tasks if (reason := self._find_fault(task))}
        if reasons:
            raise BadInput(f"cannot judge {format_reasons(reasons)}")

    def _find_fault(self, task: Task) -> str:
        """Return why the task's functions could not take a call that it expects, or why its reference is wrong."""
        expectation = read_expectation(json.loads(task.tests))
        if fault := explain_unfit_expectation(expectation, read_signatures(task.tool_use.schemas)):
            return fault

        verdict = self.judge(Answer(task.reference, task)) if task.reference else None
        return f"its reference is wrong: {verdict.details}" if verdict and not verdict.success else ""

    def fingerprint(self) -> dict[str, Any] | None:
        return {"name": self.name}

    def judge(self, answer: Answer) -> VerifyResult:
        task = answer.task
        signatures = read_signatures(task.tool_use.schemas)
        reply = remove_thoughts(answer.text).strip()

        try:
            calls = read_calls(reply, signatures)
        except ValueError as e:
            calls = ()
            mismatch = f"a call cannot be read: {e}"
        else:
            given = [Call(call.name, json.loads(call.arguments)) for call in calls]
            mismatch = find_mismatch(given, read_expectation(json.loads(task.tests)), signatures)
        if not reply:  # or a model could learn to say nothing where no call is expected
            mismatch = "the answer is empty"

        return VerifyResult(
            success=not mismatch,
            reward=float(not mismatch),
            details=make_printable(mismatch) or "right",
            status=r.WRONG_ANSWER if mismatch else r.PASSED,
            passed=int(not mismatch),
            total=1,
            level=self.level,
            trust="output",
            code=write_calls(calls) or reply,
        )
