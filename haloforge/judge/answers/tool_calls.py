"""Programs that a model hands to a tool which runs them or writes them to a file, as JSON or between tags."""

from __future__ import annotations

import contextlib
import json
import re
from typing import Any

from haloforge.judge.answers.detect import ALIASES
from haloforge.judge.answers.fences import Block

_PROGRAMS = ("code", "source_code", "source", "script", "program", "solution", "file_text", "content", "contents")
_PATHS = ("path", "file_path", "filename", "file_name")
_HOLDERS = ("arguments", "parameters", "input", "args", "action_input", "function", "tool_calls")
_TAG = re.compile(r"^[ \t]*(?:<tool_call>|<function(?:=|_calls>)|<invoke |\[TOOL_CALLS\])", re.M)
_TAGGED_VALUE = re.compile(
    r"(?:<parameter(?:=| name=\")(\w+)\"?>|<arg_key>(\w+)</arg_key>\s*<arg_value>)"
    r"(.*?)(?:</parameter>|</arg_value>|\Z)",
    re.S,
)
_END = re.compile(r"</tool_call>|</function_calls>")
_JSON = re.compile(r"(?:\[\s*)?\{\s*\"")
_QUOTES = ("```", '"""', "'" * 3)
_decoder = json.JSONDecoder(strict=False)


def fence_calls(text: str) -> str:
    """Replace the tool calls in `text` with fenced blocks. A program that only quotes such a call is unchanged."""
    starts = [tag.start() for tag in _TAG.finditer(text)]
    if not starts:
        return _fence(_read_json(text)) or text
    if is_quoted(text[: starts[0]]):
        return text

    parts = [text[: starts[0]]]
    has_program = False
    for start, end in zip(starts, [*starts[1:], len(text)], strict=True):
        call, *behind = _END.split(text[start:end], 1)

        # A call has its arguments in tags, or else as JSON.
        tagged = {name or other_name: value.strip("\n") for name, other_name, value in _TAGGED_VALUE.findall(call)}
        blocks = _list_programs(tagged)
        if not blocks and (begins := _JSON.search(call)):
            blocks = _read_json(call[begins.start() :].rsplit("</function>", 1)[0])

        has_program |= bool(blocks)
        parts += [_fence(blocks), *behind]
    return "".join(parts) if has_program else text


def is_quoted(before: str) -> bool:
    """Whether what follows this text stands in a fence or in a long string."""
    return any(before.count(quotes) % 2 for quotes in _QUOTES)


def open_call(block: Block) -> list[Block]:
    """Return the programs in a block that is a JSON tool call; otherwise the block itself."""
    return _read_json(block.code) or [block]


def _fence(blocks: list[Block]) -> str:
    return "".join(f"````{block.language}\n{block.code.rstrip()}\n````\n" for block in blocks)


def _read_json(text: str) -> list[Block]:
    with contextlib.suppress(ValueError, RecursionError):
        if _JSON.match(text := text.strip()):
            return _list_programs(_decoder.decode(text))
    return []


def _list_programs(value: Any) -> list[Block]:
    if isinstance(value, str):
        return _read_json(value)
    if isinstance(value, list):
        return [block for element in value for block in _list_programs(element)]
    if not isinstance(value, dict):
        return []
    if inner := [block for name in _HOLDERS for block in _list_programs(value.get(name))]:
        return inner
    code = next((value[name] for name in _PROGRAMS if isinstance(value.get(name), str)), "")
    path = next((str(value[name]) for name in _PATHS if value.get(name)), "")
    language = ALIASES.get(str(value.get("language") or path.rpartition(".")[2]).lower(), "")
    return [Block(code, language)] if code.strip() else []
