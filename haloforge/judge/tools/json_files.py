"""Reads the JSON files that `--tools` takes: function schemas, or an assistant's mcp.json with its servers."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pyjson5

from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.texts import read_text
from haloforge.judge.tools.parameters import Schema
from haloforge.judge.tools.servers.settings import Server, read_servers

_ARGUMENT_KEYS = ("parameters", "inputSchema", "input_schema")
"""Where OpenAI, MCP and Anthropic keep the schema of the arguments."""
_MAX_DEPTH = 200


@dataclass(frozen=True)
class ToolFile:
    schemas: list[Schema] = field(default_factory=list)
    """Functions that can be shown, but not run."""
    servers: list[Server] = field(default_factory=list)


def read_tool_file(name: str) -> ToolFile:
    """Raises BadInput."""
    path = paths.find_input(name, "tools")
    document = _read_document(path)

    entries = document
    if isinstance(document, dict):
        if servers := read_servers(document, path):
            return ToolFile(servers=servers)
        is_one_function = "name" in document or "function" in document
        entries = document.get("tools", [document] if is_one_function else None)

    if not (isinstance(entries, list) and entries):
        raise BadInput(f'{name} has no tools; expected a list of function schemas, or servers under "mcpServers"')
    return ToolFile(schemas=[_read_schema(entry, f"{name}, function {n}") for n, entry in enumerate(entries, 1)])


def _read_document(path: Path) -> Any:
    """Assistants allow comments and trailing commas, and so does JSON5."""
    text = read_text(path, "tools")
    try:
        return pyjson5.decode(text, maxdepth=_MAX_DEPTH)
    except pyjson5.Json5DecoderException as e:
        # The whole exception would show what has been read so far, keys included.
        position = re.search(r"near (\d+)", e.message or "")
        line = text.count("\n", 0, int(position[1]) if position else 0) + 1
        raise BadInput(
            f"{path} is not JSON: line {line} has an error, such as a missing comma or a single backslash"
        ) from None


def make_schema(name: str, description: str, arguments: Mapping[str, Any]) -> Schema:
    """Return a function's schema in OpenAI's form, without the address of JSON Schema's version."""
    parameters = {"type": "object", "properties": {}} | {key: arguments[key] for key in arguments if key != "$schema"}
    return {"type": "function", "function": {"name": name, "description": description, "parameters": parameters}}


def _read_schema(entry: Any, place: str) -> Schema:
    function = entry.get("function", entry) if isinstance(entry, dict) else None
    if isinstance(function, dict) and isinstance(function.get("name"), str):
        arguments: Any = next((function[key] for key in _ARGUMENT_KEYS if key in function), {})
        if isinstance(arguments, dict):
            return make_schema(function["name"], str(function.get("description") or ""), arguments)
    raise BadInput(f'{place}: expected an object with "name", "description" and a JSON schema in "parameters"')
