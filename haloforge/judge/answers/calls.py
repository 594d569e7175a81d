"""Finds the calls in a turn's text. The rules are the same for every family and every server.

A parser leaves some there: Qwen2.5-Coder, for one, writes its calls as fenced JSON, which no server takes for a call.
And a verifier gets every answer as a text, in which the calls that a parser has read stand as `write_calls` has them.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Sequence
from typing import Any

from haloforge.core.records import ToolCall, Turn

_CALL_START = "<tool_call>"
_THOUGHT = re.compile(r"\s*<think>(.*?)</think>", re.S)
_WRAPPING = re.compile(r"(?:[\s,;]|`{3,}\w*|`|</?\|?\w+\|?>|\[TOOL_CALLS\])*")
"""Matches what may stand before, between and after calls in JSON: fences, tags and separators."""
_ARGUMENT_KEYS = {"arguments", "parameters"}
_CALL_KEYS = {"name", "type", "id", *_ARGUMENT_KEYS}

_FENCE = re.compile(r"(`{3,})[^\n`]*\n(.*?)(?:\1|\Z)", re.S)
_CALL_MARKUP = re.compile(
    r"""(?<!["'`])(?:
        </?\|?(?:tool_calls?|function_calls?|python_tag)\w*\|?>
      | <function(?:=|\ name=) | <(?:\w+:)?invoke\ name= | <arg_key>
      | <｜(?:tool▁call|DSML｜) | \[TOOL_CALLS\]
      | \bto=(?!self\b|user\b)[\w.-]+ [^<\n]* <\|(?:channel|constrain|message)\|>
    )""",
    re.X,
)
"""Matches the marks of a call in any family, unless they are quoted."""
_ARGUMENTS_KEY = re.compile(r"""["'](?:arguments|parameters|args|params|input|action_input)["']\s*:""")


def split_thought(text: str) -> tuple[str, str]:
    """Return the thought that a turn begins with and closes, and the rest."""
    match = _THOUGHT.match(text)
    return (match[1], text[match.end() :]) if match else ("", text)


def write_calls(calls: Sequence[ToolCall]) -> str:
    """Write calls as a text, between the tags that most chat templates use."""
    objects = ({"name": call.name, "arguments": json.loads(call.arguments)} for call in calls)
    return "\n".join(f"{_CALL_START}\n{json.dumps(call, ensure_ascii=False)}\n</tool_call>" for call in objects)


def read_calls(text: str, tool_names: Collection[str]) -> tuple[ToolCall, ...]:
    """Return the calls of a text that is only JSON calls, or that ends with calls between tags.

    Raises:
        ValueError: something else in it looks like a call.
    """
    written = read_json_calls(text, tool_names)
    if not written:
        prose, tag, rest = text.partition(_CALL_START)
        written = read_json_calls(rest, tool_names)
        is_unread = not written and (tag or _has_call_as_code(prose, tool_names))
        if is_unread or looks_like_call(prose, tool_names):
            raise ValueError("it is not in the form that the instructions show")
    return tuple(ToolCall(call["name"], _read_arguments(call)) for call in written)


def read_turn(text: str) -> Turn:
    """Return the message that a reference stands for: its words, and the calls between tags that follow them."""
    prose, tag, rest = text.partition(_CALL_START)
    return Turn("assistant", prose.strip(), read_calls(tag + rest, ()))


def _read_arguments(call: dict[str, Any]) -> str:
    """Return the arguments as JSON. OpenAI's form has them as such a text already. Raises ValueError."""
    arguments = call.get("arguments") or call.get("parameters") or {}
    try:
        arguments = json.loads(arguments) if isinstance(arguments, str) else arguments
    except (ValueError, RecursionError):
        arguments = None
    if not isinstance(arguments, dict):
        raise ValueError("its arguments are no JSON object")
    return json.dumps(arguments, ensure_ascii=False)


def read_json_calls(text: str, tool_names: Collection[str]) -> list[dict[str, Any]]:
    """Return the calls of a text that has nothing else, or an empty list."""
    values = []
    rest = _skip_wrapping(text)
    while rest:
        try:
            value, end = json.JSONDecoder().raw_decode(rest)
        except (ValueError, RecursionError):
            return []
        values += value if isinstance(value, list) else [value]
        rest = _skip_wrapping(rest[end:])

    functions = [value.get("function", value) if isinstance(value, dict) else value for value in values]
    return functions if all(_is_call(function, tool_names) for function in functions) else []


def _skip_wrapping(text: str) -> str:
    match = _WRAPPING.match(text)
    return text[match.end() :] if match else text


def _is_call(value: Any, tool_names: Collection[str]) -> bool:
    """An answer in JSON may well have a name and parameters, but hardly a name and arguments."""
    if not isinstance(value, dict) or not isinstance(value.get("name"), str) or not value.keys() <= _CALL_KEYS:
        return False
    return "arguments" in value or ("parameters" in value and value["name"] in tool_names)


def has_call_markup(text: str) -> bool:
    return bool(_CALL_MARKUP.search(_drop_programs(text)))


def looks_like_call(text: str, tool_names: Collection[str]) -> bool:
    """Whether a text has a family's marks of a call, or calls one of the tools in JSON, in Python or as in ReAct."""
    if not tool_names:
        return has_call_markup(text)

    name = f"(?:functions\\.)?(?:{'|'.join(map(re.escape, tool_names))})"
    prose = _drop_programs(text)

    names_tool = re.search(rf"""["'](?:name|tool|tool_name|function|action)["']\s*:\s*["']{name}["']""", prose)
    is_json = names_tool and _ARGUMENTS_KEY.search(prose)
    python_call = rf"""\[?{name}\(\s*(?:(?:\w+\s*=|["']).*)?\)\]?[\s`]*\Z"""
    is_python = re.search(rf"(?:\A[\s`]*|```\w*\n|:\n+){python_call}", text, re.S)
    is_react = re.search(rf"^Action: *{name}\s+Action Input:", prose, re.M)
    return has_call_markup(text) or bool(is_json or is_python or is_react)


def _has_call_as_code(text: str, tool_names: Collection[str]) -> bool:
    """Whether a line is a call of one of the tools in any usual syntax, such as `close(7)` or `close(number: 7);`.

    Its first argument must be a value, because `close(number)` describes the function. This is stricter than
    `looks_like_call`, which also sees final answers that are programs.
    """
    if not tool_names:
        return False

    start = r"(?:^|:)[ \t`*\[]*(?:await |print\(|\w+ *= *)?"
    name = rf"(?:\w+\.)*(?:{'|'.join(map(re.escape, tool_names))})"
    value = r"""(?:\w+\s*[=:]\s*)?(?:["'\d\[{-]|(?i:true|false|null|none)\b)"""
    call = rf"{start}{name} ?\(\s*(?:(?:{value}.*)?\)[\])`*;,. \t\r]*$|{value}[^)\n]*$)"

    # A program that goes on to use the functions is an answer, unless it begins with the call.
    without_programs = _FENCE.sub(lambda fence: fence[2] if re.match(call, fence[2], re.M) else "", text)
    return bool(re.search(call, without_programs, re.M))


def _drop_programs(text: str) -> str:
    """Remove the fenced blocks that hold neither JSON nor tags. A program may deal with calls without being one."""
    return _FENCE.sub(lambda fence: fence[2] if fence[2].lstrip().startswith(("{", "[", "<")) else "", text)
