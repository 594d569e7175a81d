"""Calls a tool, and turns whatever happens into a text for the model."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import Any, NamedTuple

from haloforge.core.long_numbers import from_json
from haloforge.core.records import ToolCall
from haloforge.judge.verifiers.reward_contracts import wait_for

# The ways in which a call fails.
ERROR = "error"
TIMEOUT = "timeout"
MALFORMED = "malformed"


class ToolResult(NamedTuple):
    text: str
    failure: str = ""
    """ERROR, TIMEOUT or MALFORMED; "" if the call worked."""
    ends_episode: bool = False
    """The call has taken the environment's state with it."""

    def shorten(self, max_characters: int) -> ToolResult:
        text = self.text[:max_characters].encode(errors="replace").decode()  # no tokenizer takes a lone surrogate
        left_out = len(self.text) - max_characters
        return self._replace(text=f"{text}\n[{left_out} more characters]" if left_out > 0 else text)


def report_failure(failure: str, reason: str) -> ToolResult:
    """Word a failure as TRL does, so that a model meets the same text in both trainers."""
    return ToolResult(str({"error": reason}), failure)


def call_tool(function: Callable[..., Any], call: ToolCall) -> ToolResult:
    arguments = from_json(call.arguments)
    try:
        inspect.signature(function).bind(**arguments)
    except TypeError as e:
        return report_failure(MALFORMED, f"{call.name}: {e}")

    try:
        return ToolResult(str(wait_for(function(**arguments))))
    except (Exception, SystemExit) as e:
        return report_failure(TIMEOUT if isinstance(e, TimeoutError) else ERROR, str(e) or type(e).__name__)
