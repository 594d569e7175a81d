"""Decides whether a request that the teacher has written becomes a task. Each check raises BadInput with the reason."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any

from jsonschema import Draft202012Validator, SchemaError
from jsonschema.validators import validator_for

from haloforge.core.errors import BadInput
from haloforge.core.records import Answer, ToolCall
from haloforge.data.generating.from_tools.questions import Function, Wish
from haloforge.judge.api.answers import write_calls
from haloforge.judge.api.importers import parse_calls, parse_prompt
from haloforge.judge.api.tasks import Call, Row, Signature, explain_misfit
from haloforge.judge.api.verdicts import Judge


class SchemaChecker:
    """Raises BadInput if a function's parameters are no JSON schema."""

    def __init__(self, functions: Sequence[Function]) -> None:
        self._signatures = {}
        for function in functions:
            name = function["name"]
            parameters = function["parameters"]
            try:
                validator_for(parameters, Draft202012Validator).check_schema(parameters)
            except SchemaError as e:
                raise BadInput(f"the parameters of {name} are no JSON schema: {e.message}") from None
            self._signatures[name] = Signature({"properties": {}} | parameters)  # or the teacher could invent some

    def check(self, name: str, arguments: Mapping[str, Any]) -> None:
        if misfit := explain_misfit(Call(name, dict(arguments)), self._signatures):
            raise BadInput(f"a call does not fit its schema: {misfit}")


def read_written_task(written: Mapping[str, Any] | None, wish: Wish, checker: SchemaChecker) -> Row:
    """Return the fields `prompt` and `expected_calls`, and `reference` if nothing is to be called."""
    if written is None:
        raise BadInput("the reply lacks the task")
    request = written.get("request")
    if not (isinstance(request, str) and request.strip() and isinstance(written.get("calls"), list)):
        raise BadInput("the task lacks its request or its calls")

    try:
        calls = [{"name": call.name, "arguments": json.loads(call.arguments)} for call in _parse(written)]
    except BadInput as e:
        raise BadInput(f"a call cannot be read: {e}") from None
    if bool(calls) != wish.need.has_calls:
        raise BadInput("the task is not of the sort that was asked for")
    for call in calls:
        checker.check(call["name"], call["arguments"])

    row = {"prompt": request.strip(), "expected_calls": calls}
    if calls:
        return row
    reply = written.get("reply")
    if not (isinstance(reply, str) and reply.strip()):
        raise BadInput("the task has neither a call nor a reply")
    return row | {"reference": reply.strip()}


def require_agreement(row: Row, second: Mapping[str, Any] | None, judge: Judge) -> None:
    """Judge the second answer, and the task's own, as a run would judge a model's."""
    if second is None or not isinstance(second.get("calls"), list):
        raise BadInput("the second reply lacks the task")
    try:
        answer = write_calls(_parse(second)) or "No call."
    except BadInput as e:
        raise BadInput(f"the second answer cannot be read: {e}") from None

    task = parse_prompt(row)
    for text, reason in ((answer, "a second answer differs"), (task.reference or "", "its own answer is wrong")):
        verdict = judge.verify(Answer(text, task))
        if not verdict.success:
            raise BadInput(f"{reason}: {verdict.details}")


def _parse(written: Mapping[str, Any]) -> tuple[ToolCall, ...]:
    return parse_calls(written["calls"], "calls")
