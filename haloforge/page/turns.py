"""An episode as a list of steps for a person to read. Calls are numbered, because one message may make several."""

from __future__ import annotations

import itertools
from collections.abc import Mapping
from typing import Any, NamedTuple

from haloforge.core.records import ENVIRONMENT_LOST, TOO_MANY_CALLS
from haloforge.generators.episodes import UNREAD_CALL
from haloforge.migrations.episodes import list_failed_results
from haloforge.run.reports.skip_reasons import SKIP_REASONS


class Step(NamedTuple):
    title: str
    text: str
    is_failure: bool = False


def list_turns(episode: Mapping[str, Any]) -> list[Step]:
    steps = [Step("The environment adds to the prompt", episode["observation"])] if episode["observation"] else []
    call_numbers = itertools.count(1)
    result_positions = itertools.count()  # results come in the order of their calls
    failed_results = list_failed_results(episode)
    for message in episode["messages"]:
        if message["role"] == "tool":
            position = next(result_positions)
            has_failed = position in failed_results
            title = f"{'Failure' if has_failed else 'Result'} of call {position + 1}: {_name_tool(message['name'])}"
            steps.append(Step(title, message["content"], has_failed))
            continue

        for title, key in (("The model thinks", "reasoning_content"), ("The model writes", "content")):
            if message.get(key):
                steps.append(Step(title, message[key]))
        for call in message.get("tool_calls", ()):
            function = call["function"]
            arguments = "\n".join(f"{name}: {value}" for name, value in function["arguments"].items())
            steps.append(Step(f"Call {next(call_numbers)}: {_name_tool(function['name'])}", arguments))

    if episode["end"] in (TOO_MANY_CALLS, ENVIRONMENT_LOST):
        steps.append(Step("The episode", SKIP_REASONS[episode["end"]].description, is_failure=True))
    return steps


def has_failed_call(verdict: Mapping[str, Any]) -> bool:
    return "episode" in verdict and bool(list_failed_results(verdict["episode"]))


def _name_tool(name: str) -> str:
    return "malformed, so it names no tool" if name == UNREAD_CALL.name else name
