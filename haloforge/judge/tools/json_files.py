"""Reads the JSON files that `--tools` takes: function schemas, or an assistant's mcp.json with its servers."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.masking.given import Keys, list_named_keys, list_servers_keys
from haloforge.core.secrecy import map_values, note_secrets
from haloforge.core.texts import read_text
from haloforge.judge.tools.parameters import Schema

SERVER_KEYS = ("mcpServers", "servers")
"""Most assistants use the first, and VS Code the second."""
_ARGUMENT_KEYS = ("parameters", "inputSchema", "input_schema")
"""Where OpenAI, MCP and Anthropic keep the schema of the arguments."""
_VARIABLE = re.compile(r"\$\{(?:env:)?([^}]*?)(?::-([^}]*))?\}")
_ASSISTANTS_FOLDERS = (".vscode", ".cursor")


class Server(BaseModel):
    """One entry of an mcp.json. Any field may hold a key, so only the name is ever shown."""

    model_config = ConfigDict(coerce_numbers_to_str=True, hide_input_in_errors=True)

    name: str
    type: str = Field("", repr=False)
    command: str = Field("", repr=False)
    args: list[str] = Field([], repr=False)
    env: dict[str, str] = Field({}, repr=False)
    cwd: str | None = Field(None, repr=False)
    url: str = Field("", repr=False)
    headers: dict[str, str] = Field({}, repr=False)
    keys: Keys = Field({}, repr=False)
    """The keys among all these, which must not come back in a result. It is no part of the file."""


@dataclass(frozen=True)
class ToolFile:
    schemas: list[Schema] = field(default_factory=list)
    """Functions that can be shown, but not run."""
    servers: list[Server] = field(default_factory=list)


def read_tool_file(name: str) -> ToolFile:
    """Raises BadInput."""
    path = paths.find_input(name, "tools")
    try:
        document = json.loads(read_text(path, "tools"))
    except (ValueError, RecursionError) as e:
        raise BadInput(f"{name} is not JSON, which allows no comment and no comma before a bracket: {e}") from None

    for key in SERVER_KEYS:
        if isinstance(document, dict) and key in document:
            return ToolFile(servers=_read_servers(document[key], path))

    entries = document.get("tools", [document]) if isinstance(document, dict) else document
    if not (isinstance(entries, list) and entries):
        raise BadInput(f'{name} has no tools; expected a list of function schemas, or "mcpServers"')
    return ToolFile(schemas=[_read_schema(entry, f"{name}, function {n}") for n, entry in enumerate(entries, 1)])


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


def _read_servers(entries: Any, path: Path) -> list[Server]:
    if not (isinstance(entries, dict) and all(isinstance(entry, dict) for entry in entries.values())):
        raise BadInput(f"{path}: expected an object for each server, under its name")

    servers = [_read_server(name, entry, path) for name, entry in entries.items() if not entry.get("disabled")]
    if not servers:
        raise BadInput(f"{path} has no server that is enabled")
    return servers


def _read_server(name: str, entry: dict[str, Any], path: Path) -> Server:
    folder = path.absolute().parent
    project = folder.parent if folder.name in _ASSISTANTS_FOLDERS else folder
    variables = {**os.environ, "workspaceFolder": str(project), "userHome": str(Path.home())}
    used_variables = {}

    def look_up(match: re.Match[str]) -> str:
        value = variables.get(match[1], match[2])
        if value is None:
            advice = "write ${env:NAME} there" if ":" in match[1] else "export it"
            raise BadInput(f"{path}: the server {name} needs {match[1]}, which is no variable here; {advice}")
        used_variables[match[1]] = value
        return value

    entry = map_values(lambda value, _: _VARIABLE.sub(look_up, value) if isinstance(value, str) else value, entry)
    note_secrets(entry, wary=True)
    try:
        server = Server.model_validate(entry | {"name": name, "keys": {}})
    except ValidationError as e:
        (problem, *_) = e.errors()
        raise BadInput(f"{path}: the server {name}: {problem['loc'][0]}: {problem['msg']}") from None
    if not (server.command or server.url):
        raise BadInput(f'{path}: the server {name} has neither "command" nor "url"')

    server.keys = list_servers_keys(server.env | server.headers, [*server.args, server.url])
    server.keys |= list_named_keys(used_variables)  # only the variable's name may tell that `${TOKEN}` is a key
    return server
