"""Extracts programs from a model's tool calls, such as "run this" or "write this file", in JSON or between tags."""

from __future__ import annotations

import contextlib
import json
import re
from typing import Any

from haloforge.judge.answers.detect import ALIASES
from haloforge.judge.answers.fences import Block

_PROGRAM_KEYS = ("code", "source_code", "source", "script", "program", "solution", "file_text", "content", "contents")
_PATH_KEYS = ("path", "file_path", "filename", "file_name")
_NESTING_KEYS = ("arguments", "parameters", "input", "args", "action_input", "function", "tool_calls")
"""Keys whose value may hold a call or its arguments."""
_CALL_START = re.compile(r"^[ \t]*(?:<tool_call>|<function(?:=|_calls>)|<invoke |\[TOOL_CALLS\])", re.M)
_TAGGED_VALUE = re.compile(
    r"(?:<parameter(?:=| name=\")(\w+)\"?>|<arg_key>(\w+)</arg_key>\s*<arg_value>)"
    r"(.*?)(?:</parameter>|</arg_value>|\Z)",
    re.S,
)
"""Captures the name (group 1 or 2) and the value of an argument that is written in tags."""
_CALL_END = re.compile(r"</tool_call>|</function_calls>")
_JSON_START = re.compile(r"(?:\[\s*)?\{\s*\"")
_QUOTES = ("```", '"""', "'" * 3)
_decoder = json.JSONDecoder(strict=False)


def fence_calls(text: str) -> str:
    """Replace the tool calls in `text` with fenced blocks. A program that only quotes such a call is unchanged."""
    starts = [tag.start() for tag in _CALL_START.finditer(text)]
    if not starts:
        return _fence(_read_json(text)) or text
    if is_quoted(text[: starts[0]]):
        return text

    parts = [text[: starts[0]]]
    has_program = False
    for start, end in zip(starts, [*starts[1:], len(text)], strict=True):
        call, *after_call = _CALL_END.split(text[start:end], 1)

        # A call has its arguments in tags, or else as JSON.
        tagged_arguments = {
            name or other_name: value.strip("\n") for name, other_name, value in _TAGGED_VALUE.findall(call)
        }
        blocks = _list_programs(tagged_arguments)
        json_start = None if blocks else _JSON_START.search(call)
        if json_start:
            blocks = _read_json(call[json_start.start() :].rsplit("</function>", 1)[0])

        has_program |= bool(blocks)
        parts += [_fence(blocks), *after_call]
    return "".join(parts) if has_program else text


def is_quoted(before: str) -> bool:
    """Whether the text `before` ends inside an open fence or triple-quoted string."""
    return any(before.count(quotes) % 2 for quotes in _QUOTES)


def open_call(block: Block) -> list[Block]:
    """Return the programs in a block that is a JSON tool call; otherwise the block itself."""
    return _read_json(block.code) or [block]


def _fence(blocks: list[Block]) -> str:
    return "".join(f"````{block.language}\n{block.code.rstrip()}\n````\n" for block in blocks)


def _read_json(text: str) -> list[Block]:
    with contextlib.suppress(ValueError, RecursionError):
        if _JSON_START.match(text := text.strip()):
            return _list_programs(_decoder.decode(text))
    return []


def _list_programs(value: Any) -> list[Block]:
    if isinstance(value, str):
        return _read_json(value)
    if isinstance(value, list):
        return [block for element in value for block in _list_programs(element)]
    if not isinstance(value, dict):
        return []

    nested_blocks = []
    for name in _NESTING_KEYS:
        nested_blocks += _list_programs(value.get(name))
    if nested_blocks:
        return nested_blocks

    code = next((value[name] for name in _PROGRAM_KEYS if isinstance(value.get(name), str)), "")
    path = next((str(value[name]) for name in _PATH_KEYS if value.get(name)), "")
    language = ALIASES.get(str(value.get("language") or path.rpartition(".")[2]).lower(), "")
    return [Block(code, language)] if code.strip() else []
