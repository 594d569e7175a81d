"""Calls a tool, and turns whatever happens into a text for the model."""

from __future__ import annotations

import inspect
import json
import math
from collections.abc import Callable, Mapping
from dataclasses import fields, is_dataclass
from types import NoneType
from typing import Any, NamedTuple

from haloforge.core.records import ToolCall
from haloforge.judge.kinds.reward.contracts import wait_for
from haloforge.judge.tasks.values import convert_types
from haloforge.judge.tools.parameters import BadArguments

# The ways in which a call fails.
ERROR = "error"
TIMEOUT = "timeout"
MALFORMED = "malformed"

MAX_LIST_CHARACTERS = 1_000_000
"""A reward gets only the first members of a longer list, because the sample stores them."""


class ToolResult(NamedTuple):
    text: str
    failure: str = ""
    """ERROR, TIMEOUT or MALFORMED; "" if the call worked."""
    ends_episode: bool = False
    """The call has taken the environment's state with it."""
    list_literal: str | None = None
    """The result as a Python literal, if it is a list. TRL gives that to a reward as it is, and all else as text."""
    is_spoiled: bool = False
    """The call may have failed only because its server has lost the episode's state."""

    def shorten(self, max_characters: int) -> ToolResult:
        text = self.text[:max_characters].encode(errors="replace").decode()  # no tokenizer takes a lone surrogate
        left_out = len(self.text) - max_characters
        return self._replace(text=f"{text}\n[{left_out} more characters]" if left_out > 0 else text)


def report_failure(failure: str, reason: str) -> ToolResult:
    """Word a failure as TRL does, so that a model meets the same text in both trainers."""
    return ToolResult(str({"error": reason}), failure)


def call_tool(
    function: Callable[..., Any], call: ToolCall, convert: Callable[[Mapping[str, Any]], dict[str, Any]] = dict
) -> ToolResult:
    """Call the function with the arguments that `convert` makes of the model's."""
    arguments = json.loads(call.arguments)
    try:
        inspect.signature(function).bind(**arguments)
    except TypeError as e:
        return report_failure(MALFORMED, f"{call.name}: {e}")

    try:
        result = wait_for(function(**convert(arguments)))
        return ToolResult(str(result), list_literal=_write_list(result) if isinstance(result, list) else None)
    except BadArguments as e:
        return report_failure(MALFORMED, f"{call.name}: {e}")
    except (Exception, SystemExit) as e:
        return report_failure(TIMEOUT if isinstance(e, TimeoutError) else ERROR, str(e) or type(e).__name__)


def _write_list(members: list[Any]) -> str:
    literals = []
    length = 0
    for member in members:
        literal = repr(_make_literal(member))
        length += len(literal)
        if length > MAX_LIST_CHARACTERS:
            break
        literals.append(literal)
    return f"[{', '.join(literals)}]"


def _make_literal(value: Any) -> Any:
    """Return the nearest value that a Python literal can hold. A row of a database becomes a tuple or a dict."""
    if type(value) in (str, bytes, int, bool, NoneType):
        return value
    if isinstance(value, float):
        return float(value) if math.isfinite(value) else str(value)
    if isinstance(value, list):
        return [_make_literal(member) for member in value]
    if isinstance(value, tuple):
        return tuple(map(_make_literal, value))
    if isinstance(value, set | frozenset):
        return set(map(_make_literal, value))
    if hasattr(value, "keys"):
        return {_make_literal(key): _make_literal(member) for key, member in dict(value).items()}
    if is_dataclass(value):
        return {field.name: _make_literal(getattr(value, field.name)) for field in fields(value)}

    converted = convert_types(value)
    return str(value) if converted is value else _make_literal(converted)
