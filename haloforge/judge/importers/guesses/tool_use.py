"""Reads a row's function schemas and a message's tool calls, in the formats of OpenAI and ShareGPT."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.records import ToolCall
from haloforge.judge.importers.sources.files import parse_structure
from haloforge.judge.kinds.calls.python_types import convert_type
from haloforge.judge.tasks.values import Row, shorten

SCHEMA_FIELDS = ("tools", "functions")
_VALUE_KEYWORDS = ("default", "const", "enum", "examples")
"""The keywords of a schema that hold values, among which null is an ordinary one."""
_TYPE_REMARKS = re.compile(r",\s*(?:optional|default).*", re.I | re.S)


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
            return tuple(json.dumps({"type": "function", "function": _read_function(one)}) for one in functions)
    return ()


def _read_function(written: Row) -> Row:
    function: Row = _drop_nulls(written)
    parameters = parse_structure(function.get("parameters"))
    if not isinstance(parameters, dict):
        return function

    members = parameters.values()
    is_flat = members and all(isinstance(member, dict) and isinstance(member.get("type"), str) for member in members)
    return function | {"parameters": _convert_flat_parameters(parameters) if is_flat else parameters}


def _drop_nulls(schema: Any, are_names: bool = False) -> Any:
    """No schema is null. Such keys were added by a table, also if its rows were then saved as JSON."""
    if isinstance(schema, list):
        return [_drop_nulls(member) for member in schema]
    if not isinstance(schema, dict):
        return schema

    kept = {}
    for key, value in schema.items():
        holds_values = key in _VALUE_KEYWORDS and not are_names
        if value is not None:
            kept[key] = value if holds_values else _drop_nulls(value, key == "properties" and not are_names)
        elif holds_values and key == "default":
            kept[key] = None
    return kept


def _convert_flat_parameters(parameters: Row) -> Row:
    """Convert xLAM's form, {"days": {"type": "int, optional"}}, to the JSON schema that templates and servers need."""
    properties = {}
    required = []
    for name, parameter in parameters.items():
        hint = _TYPE_REMARKS.sub("", parameter["type"])
        others = {key: value for key, value in parameter.items() if key != "type"}
        says_required = others.pop("required", None) if isinstance(others.get("required"), bool) else None
        properties[name] = convert_type(hint) | others

        may_be_left_out = hint != parameter["type"] or hint.startswith("Optional") or "default" in parameter
        if says_required or (says_required is None and not may_be_left_out):
            required.append(name)
    return {"type": "object", "properties": properties, "required": required}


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
