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
from haloforge.judge.kinds.calls.comparing import Schema, find_mismatch, list_required
from haloforge.judge.kinds.calls.expectation import Call, is_choice, read_expectation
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
        """Return why no call of the task's functions could be right, or why its reference is not."""
        parameters = _read_parameters(task)
        calls = read_expectation(json.loads(task.tests)).calls or ()
        for call in calls if parameters else ():
            if fault := _explain_misfit(call, parameters):
                return fault

        verdict = self.judge(Answer(task.reference, task)) if task.reference else None
        return f"its reference is wrong: {verdict.details}" if verdict and not verdict.success else ""

    def fingerprint(self) -> dict[str, Any] | None:
        return {"name": self.name}

    def judge(self, answer: Answer) -> VerifyResult:
        task = answer.task
        parameters = _read_parameters(task)
        reply = remove_thoughts(answer.text).strip()

        try:
            calls = read_calls(reply, parameters)
        except ValueError as e:
            calls = ()
            mismatch = f"a call cannot be read: {e}"
        else:
            given = [Call(call.name, json.loads(call.arguments)) for call in calls]
            mismatch = find_mismatch(given, read_expectation(json.loads(task.tests)), parameters)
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


def _read_parameters(task: Task) -> dict[str, Schema]:
    functions = (json.loads(schema)["function"] for schema in task.tool_use.schemas)
    by_name = {function["name"]: function.get("parameters") for function in functions}
    return {name: schema if isinstance(schema, dict) else {} for name, schema in by_name.items()}


def _explain_misfit(call: Call, parameters: dict[str, Schema]) -> str:
    if call.name not in parameters:
        return f"it expects a call of {call.name}, but its functions are {', '.join(parameters)}"

    schema = parameters[call.name]
    for name in list_required(schema):
        if name not in call.arguments:
            return f"{call.name} requires {name}, which the expected call lacks"

    properties = schema.get("properties")
    if isinstance(properties, dict) and not schema.get("additionalProperties"):
        for name, value in call.arguments.items():
            if name not in properties and not is_choice(value):
                return f"{call.name} has no parameter {name}; it has {', '.join(properties) or 'none'}"
    return ""
