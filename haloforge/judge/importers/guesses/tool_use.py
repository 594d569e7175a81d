"""Reads a row's function schemas and a message's tool calls, in the formats of OpenAI and ShareGPT."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.records import ToolCall
from haloforge.judge.importers.sources.files import parse_structure
from haloforge.judge.tasks.values import Row, shorten

SCHEMA_FIELDS = ("tools", "functions")


def parse_schemas(row: Row) -> tuple[str, ...]:
    """Return the row's function schemas as JSON, in OpenAI's form. A column with anything else is an ordinary one."""
    for name in SCHEMA_FIELDS:
        entries = parse_structure(row.get(name))
        if not isinstance(entries, list):
            continue
        entries = [parse_structure(entry) for entry in entries]
        if not all(isinstance(entry, dict) for entry in entries):
            continue

        # A name alone could be a hammer's. A schema is known by its wrapper or its parameters.
        functions = [entry.get("function", entry) for entry in entries]
        have_names = all(isinstance(function, dict) and isinstance(function.get("name"), str) for function in functions)
        if have_names and any("function" in entry or "parameters" in entry for entry in entries):
            return tuple(json.dumps({"type": "function", "function": function}) for function in functions)
    return ()


def parse_calls(value: Any, where: str) -> tuple[ToolCall, ...]:
    """Parse a call or a list of calls, which may be written as JSON. Raises BadInput."""
    calls = parse_structure(value)
    return tuple(_parse_call(call, where) for call in (calls if isinstance(calls, list) else [calls]))


def _parse_call(call: Any, where: str) -> ToolCall:
    function = call.get("function", call) if isinstance(call, Mapping) else None
    if not isinstance(function, Mapping) or not isinstance(function.get("name"), str):
        raise BadInput(f'{where} has the tool call {shorten(call)}; expected an object with "name" and "arguments"')

    arguments = parse_structure(function.get("arguments") or function.get("parameters") or {})
    if not isinstance(arguments, dict):
        raise BadInput(f"{where}: the arguments of {function['name']} are {shorten(arguments)}; expected a JSON object")
    return ToolCall(function["name"], json.dumps(arguments, ensure_ascii=False, default=str), str(call.get("id") or ""))
