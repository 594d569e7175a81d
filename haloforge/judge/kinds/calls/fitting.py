"""Reads a task's expected calls as their author meant them, with the help of its question and its schemas."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Any

from haloforge.core.records import Task, ToolCall
from haloforge.core.secrecy import map_values
from haloforge.judge.answers.calls import write_calls
from haloforge.judge.kinds.calls.comparing import make_text_plain
from haloforge.judge.kinds.calls.expectation import Call, choose_example, read_expectation
from haloforge.judge.kinds.calls.signatures import Signature, read_signatures


def fit_task(task: Task) -> Task:
    """Return the task with its expected values in their declared types, also in a reference that was made of them."""
    fields = json.loads(task.tests)
    written = read_expectation(fields).calls or ()

    # A copied value may have invisible differences, which a model can know of only if its question has them too.
    question = "".join(turn.text for turn in task.conversation)
    calls = written
    if make_text_plain(question) == question:
        calls = tuple(Call(name, map_values(_make_plain, arguments)) for name, arguments in written)

    signatures = read_signatures(task.tool_use.schemas)
    fitted = [fit_call(call, signatures) for call in calls]
    if json.dumps(fitted) == json.dumps(written):  # as texts, because in Python 1 == 1.0
        return task

    tests = json.dumps(fields | {"expected_calls": [call._asdict() for call in fitted]}, ensure_ascii=False)
    reference = write_example(fitted) if task.reference == write_example(written) else task.reference
    return replace(task, tests=tests, reference=reference)


def fit_call(call: Call, signatures: Mapping[str, Signature]) -> Call:
    signature = signatures.get(call.name)
    return Call(call.name, signature.read_value(call.arguments, signature.root)) if signature else call


def write_example(calls: Iterable[Call]) -> str:
    """Return an answer that makes the expected calls."""
    return write_calls([ToolCall(name, json.dumps(choose_example(arguments))) for name, arguments in calls])


def _make_plain(value: Any, _path: str) -> Any:
    return make_text_plain(value) if isinstance(value, str) else value
