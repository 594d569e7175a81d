"""An episode as a list of steps for a person to read. Calls are numbered, because one message may make several."""

from __future__ import annotations

import itertools
import re
from collections.abc import Mapping
from typing import Any, NamedTuple

from haloforge.core.records import ENVIRONMENT_LOST, TOO_MANY_CALLS
from haloforge.run.reports.skip_reasons import SKIP_REASONS

_FAILURE = re.compile(r"""\{'error': ['"]""")
"""How the result of a failed call begins (`report_failure`). An episode stores no other mark on it."""


class Step(NamedTuple):
    title: str
    text: str
    is_failure: bool = False


def list_turns(episode: Mapping[str, Any]) -> list[Step]:
    steps = [Step("The environment adds to the prompt", episode["observation"])] if episode["observation"] else []
    call_numbers = itertools.count(1)
    result_numbers = itertools.count(1)  # results come in the order of their calls
    for message in episode["messages"]:
        if message["role"] == "tool":
            has_failed = _is_failure(message)
            title = f"{'Failure' if has_failed else 'Result'} of call {next(result_numbers)}: {message['name']}"
            steps.append(Step(title, message["content"], has_failed))
            continue

        for title, key in (("The model thinks", "reasoning_content"), ("The model writes", "content")):
            if message.get(key):
                steps.append(Step(title, message[key]))
        for call in message.get("tool_calls", ()):
            arguments = "\n".join(f"{name}: {value}" for name, value in call["function"]["arguments"].items())
            steps.append(Step(f"Call {next(call_numbers)}: {call['function']['name']}", arguments))

    if episode["end"] in (TOO_MANY_CALLS, ENVIRONMENT_LOST):
        steps.append(Step("The episode", SKIP_REASONS[episode["end"]].description, is_failure=True))
    return steps


def has_failed_call(verdict: Mapping[str, Any]) -> bool:
    return "episode" in verdict and any(map(_is_failure, verdict["episode"]["messages"]))


def _is_failure(message: Mapping[str, Any]) -> bool:
    return message["role"] == "tool" and _FAILURE.match(message["content"]) is not None
