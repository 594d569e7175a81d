"""Reads the servers of an assistant's mcp.json.

Each assistant has keys of its own, and one that is ignored may run what the user has switched off. So a server's key
is obeyed, or is known to change nothing here, or the file is refused.
"""

from __future__ import annotations

import io
import json
import os
import re
from collections.abc import Mapping
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Annotated, Any, Literal

from dotenv import dotenv_values
from pydantic import AliasChoices, BaseModel, BeforeValidator, ConfigDict, Field, ValidationError, field_validator

from haloforge.core.errors import BadInput
from haloforge.core.masking.given import Keys, list_named_keys, list_servers_keys
from haloforge.core.secrecy import map_values, note_secrets
from haloforge.core.texts import read_text

_SERVER_LISTS = ("mcpServers", "servers", "mcp.servers", "context_servers")
"""Where the servers are: for most assistants, in VS Code's mcp.json, in its settings, and for Zed."""
_ABOUT_SERVERS = re.compile(r"^mcp(?!\.inputs$)|^\w*(?:Mcp|MCP|Tools$)|^(?:tools|permissions)\.(?:exclude|core|deny)$")
"""Matches the other keys of a file of settings that restrict servers or tools, such as `mcp.excluded`."""
_IDLE_KEYS = (
    *("name", "title", "description", "comment", "icon", "version", "gallery", "source"),  # for people
    *("alwaysAllow", "autoApprove", "trust"),  # approvals in a chat do not allow thousands of calls
    *("dev", "watchPaths"),  # restarts while a server is being written
)
_COMMENT_MARKS = ("_", "$", "//")
_ASSISTANTS_FOLDERS = (".vscode", ".cursor", ".gemini", ".roo", ".zed", ".amazonq", ".kilocode", ".kiro/settings")
_VARIABLE = re.compile(r"\$\{(?:env:)?(?P<name>[^}]*?)(?::-(?P<default>[^}]*))?\}|\$(?P<bare_name>\w+)")
_MAX_TIMEOUT_S = 3600
_MIN_TIMEOUT_MS = 1000

_Text = Annotated[str, BeforeValidator(lambda value: json.dumps(value) if isinstance(value, bool) else value)]


def _also_called(*names: str, default: Any = None) -> Any:
    return Field(default, validation_alias=AliasChoices(*names))


class _Switches(BaseModel):
    disabled: bool = False
    enabled: bool = True


class Entry(_Switches):
    """A server's keys, under each name that an assistant has for them."""

    model_config = ConfigDict(extra="forbid", coerce_numbers_to_str=True, hide_input_in_errors=True)

    command: str = ""
    args: list[_Text] = []
    env: dict[str, _Text | None] = {}
    """None removes a variable."""
    env_file: str = _also_called("envFile", default="")
    cwd: str = ""

    url: str = _also_called("url", "serverUrl", "httpUrl", default="")
    headers: dict[str, _Text] = {}
    transport: Literal["stdio", "local", "sse", "http", "streamable-http", "streamable_http", "streamableHttp", None]
    transport = _also_called("type", "transport", "transportType")

    included_tools: list[str] = _also_called("includeTools", "enabledTools", "tools", default=["*"])
    excluded_tools: list[str] = _also_called("excludeTools", "disabledTools", default=[])
    timeout_s: Annotated[float, Field(gt=0, allow_inf_nan=False)] | None = _also_called("timeout")

    @field_validator("timeout_s")
    @classmethod
    def _convert_to_seconds(cls, timeout: float) -> float:
        """Cline counts seconds, up to an hour. Gemini CLI and Copilot count milliseconds."""
        if _MIN_TIMEOUT_MS <= timeout <= _MAX_TIMEOUT_S:
            raise ValueError(f"{timeout:g} may be seconds or milliseconds; remove it, and set episodes.timeout_s")
        return timeout if timeout < _MIN_TIMEOUT_MS else timeout / 1000


class Server(Entry):
    """An entry with its variables filled in. Any field may hold a key, so only the name is ever shown."""

    name: str
    workspace: str
    keys: Keys
    """The keys that the server is given, which must not come back in a result."""

    def __repr__(self) -> str:
        return f"Server({self.name!r})"

    __str__ = __repr__

    def offers(self, tool_name: str) -> bool:
        is_included = any(fnmatchcase(tool_name, pattern) for pattern in self.included_tools)
        return is_included and not any(fnmatchcase(tool_name, pattern) for pattern in self.excluded_tools)


def read_servers(document: Mapping[str, Any], path: Path) -> list[Server] | None:
    """Return the servers that are switched on, or None if the document is not about servers. Raises BadInput."""
    settings = dict(document)
    for block in ("mcp", "tools", "permissions"):
        if isinstance(settings.get(block), dict):
            settings |= {f"{block}.{key}": value for key, value in settings.pop(block).items()}

    lists = [settings.pop(key) for key in _SERVER_LISTS if key in settings]
    if not lists:
        return None
    for key, value in settings.items():
        if value and _ABOUT_SERVERS.search(key):
            raise BadInput(f"{path}: {_word_refusal(key)}")

    servers: list[Server] = []
    for entries in lists:
        if not (isinstance(entries, dict) and all(isinstance(entry, dict) for entry in entries.values())):
            raise BadInput(f"{path}: expected an object for each server, under its name")
        servers += filter(None, (_read_server(name, entry, path) for name, entry in entries.items()))
    if not servers:
        raise BadInput(f"{path} has no server that is enabled")
    return servers


def _read_server(name: str, written: dict[str, Any], path: Path) -> Server | None:
    """Return None for a server that is switched off, whatever else its entry has."""
    place = f"{path}: the server {name}"
    written = {key: value for key, value in written.items() if not _is_idle(key, value)}
    switches = _validate(_Switches, written, place)
    if switches.disabled or not switches.enabled:
        return None

    workspace = _find_workspace(path)
    variables = _Variables(workspace, place)
    written = map_values(variables.fill_in, written)
    entry = _validate(Entry, written, place)
    if not (entry.command or entry.url):
        raise BadInput(f'{place} has neither "command" nor "url"')
    if entry.command and entry.url:
        raise BadInput(f'{place} has both "command" and "url"; remove one')

    entry.command = os.path.expanduser(entry.command)
    entry.args = [os.path.expanduser(argument) for argument in entry.args]
    entry.cwd = str(workspace / os.path.expanduser(entry.cwd))
    if entry.env_file:
        entry.env = _read_env_file(workspace / os.path.expanduser(entry.env_file)) | entry.env

    note_secrets(written | {"env": entry.env}, wary=True)
    named = {key: value for key, value in (entry.env | entry.headers).items() if value}
    keys = list_servers_keys(named, [*entry.args, entry.url])
    keys |= list_named_keys(variables.used)  # only the variable's name may tell that `${TOKEN}` is a key
    return Server.model_construct(**dict(entry), name=name, workspace=str(workspace), keys=keys)


def _is_idle(key: str, value: Any) -> bool:
    is_without_sandbox = key == "sandboxEnabled" and value is False
    return value is None or key in _IDLE_KEYS or key.startswith(_COMMENT_MARKS) or is_without_sandbox


def _validate[Model: BaseModel](model: type[Model], written: Mapping[str, Any], place: str) -> Model:
    try:
        return model.model_validate(written)
    except ValidationError as e:
        problem = e.errors()[0]

    key = str(problem["loc"][0])
    if problem["type"] != "extra_forbidden":
        raise BadInput(f"{place}: {key}: {problem['msg'].removeprefix('Value error, ')}")
    for field in model.model_fields.values():
        names = field.validation_alias.choices if isinstance(field.validation_alias, AliasChoices) else []
        if key in names:
            both = " and ".join(f'"{name}"' for name in written if name in names)
            raise BadInput(f"{place}: {both} mean the same; remove one")
    raise BadInput(f"{place}: {_word_refusal(key)}")


def _word_refusal(key: str) -> str:
    return f'haloforge cannot obey "{key}"; if you can do without it, give --tools a copy of the file that lacks it'


def _find_workspace(path: Path) -> Path:
    """Return the project that a file belongs to. One in the home folder's `.cursor` serves whichever is open."""
    folder = path.absolute().parent
    for name in _ASSISTANTS_FOLDERS:
        if folder.match(name):
            project = folder.parents[name.count("/")]
            return Path.cwd() if project == Path.home() else project
    return folder


def _read_env_file(path: Path) -> dict[str, str | None]:
    return dict(dotenv_values(stream=io.StringIO(read_text(path, "envFile")), interpolate=False))


class _Variables:
    def __init__(self, workspace: Path, place: str) -> None:
        self.used: dict[str, str] = {}
        self._place = place
        self._values = {
            **os.environ,
            "workspaceFolder": str(workspace),
            "workspaceFolderBasename": workspace.name,
            "userHome": str(Path.home()),
            "pathSeparator": os.sep,
            "/": os.sep,
        }

    def fill_in(self, value: Any, key: str) -> Any:
        """Return the value of a dotted key with its variables replaced. Raises BadInput."""
        if not isinstance(value, str):
            return value
        return _VARIABLE.sub(lambda match: self._look_up(match, key), value)

    def _look_up(self, match: re.Match[str], key: str) -> str:
        name = match["bare_name"] or match["name"]
        # Gemini CLI passes a key on as `$NAME`. Any other such text is part of a password, or is meant for a shell.
        if match["bare_name"] and not (key.startswith(("env.", "headers.")) and name in os.environ):
            return match[0]

        value = self._values.get(name, match["default"])
        if value is None:
            advice = "write ${env:NAME} there" if ":" in name else "export it"
            raise BadInput(f"{self._place} needs {name}, which is no variable here; {advice}")
        self.used[name] = value
        return value
