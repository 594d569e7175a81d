"""Finds the tools that the settings name, by the rules of TRL's `tools` and `environment_factory`."""

from __future__ import annotations

import inspect
import json
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.records import TOOL_PROCESSES, TOOL_RESULT_CHARACTERS, TOOL_TIMEOUT_S, Task
from haloforge.judge.kinds import get_kind
from haloforge.judge.tools import built_in, served_tools
from haloforge.judge.tools.schemas import describe_tool
from haloforge.judge.verifiers import custom
from haloforge.judge.verifiers.base import explain_error

Function = Callable[..., Any]
ENVIRONMENT_COLUMN = "environment"
"""With a dict of environments, this column of a row names the task's."""


@dataclass(frozen=True)
class ToolSettings:
    """The config block `episodes`, as far as the tools need it."""

    tools: Sequence[str] = ()
    environment: str | None = None
    timeout_s: float = TOOL_TIMEOUT_S
    max_result_characters: int = TOOL_RESULT_CHARACTERS
    processes: int = TOOL_PROCESSES
    limits: Mapping[str, Any] = field(default_factory=dict)
    """See `BuiltInTools`."""
    allowed: Sequence[str] = ()
    """The tools of MCP servers that may run although they are not read-only."""

    @property
    def built_in_names(self) -> list[str]:
        return [name for name in self.tools if name in built_in.SCHEMAS]

    @property
    def own_names(self) -> list[str]:
        """The names of the user's Python code."""
        return [name for name in self.tools if name not in (*built_in.SCHEMAS, *self.file_names)]

    @property
    def file_names(self) -> list[str]:
        """The files of schemas, and of MCP servers."""
        return [name for name in self.tools if name.lower().endswith((".json", ".jsonc"))]

    def collect_code(self) -> dict[str, custom.CustomCode]:
        """Collect the user's source files, which every node with tools needs."""
        places = {_split_name(name)[0] for name in (*self.own_names, self.environment) if name}
        code_by_place = {place: custom.read_code(place) for place in places}
        return {place: code for place, code in code_by_place.items() if code}


class UsersTools:
    """Imports the user's functions and environments. Raises BadInput or MissingTool."""

    def __init__(self, settings: ToolSettings) -> None:
        self._settings = settings
        self.functions = [function for name in settings.own_names for function in _find_functions(name)]
        self._factories = _find_factories(settings.environment) if settings.environment else {}
        self._schemas: dict[tuple[str | None, bool], tuple[str, ...]] = {}

    def make_environment(self, name: str | None) -> Any:
        """Return a new instance. TRL reuses its instances, so that what `reset` forgets reaches the next episode."""
        try:
            environment = self._factories[name]()
        except Exception as e:
            raise BadInput(f"environment {self._settings.environment} cannot be made: {explain_error(e)}") from e
        if not callable(getattr(environment, "reset", None)):
            raise BadInput(f"environment {self._settings.environment} has no method reset(self, **row); add one")
        return environment

    def name_environment(self, row: Mapping[str, Any]) -> str | None:
        """Return the key of a row's environment. None: there is no dict of them."""
        if not self._factories or None in self._factories:
            return None
        name = row.get(ENVIRONMENT_COLUMN)
        if not isinstance(name, str) or name not in self._factories:
            raise BadInput(
                f'a task has {name!r} in its column "{ENVIRONMENT_COLUMN}"; expected one of '
                f"{', '.join(map(str, self._factories))}"
            )
        return name

    @property
    def has_reward(self) -> bool:
        return any(hasattr(self.make_environment(name), "get_reward") for name in self._factories)

    def list_schemas(self, task: Task) -> tuple[str, ...]:
        """Return the schemas of all tools of a task, the built-in ones first."""
        # Where calls are compared and not run, only the schema can tell that an argument equals its default.
        key = (self.name_environment(task.metadata), get_kind(task).answers_by_calls)
        if key not in self._schemas:
            self._schemas[key] = self._describe(*key)
        return self._schemas[key]

    def _describe(self, environment: str | None, with_defaults: bool) -> tuple[str, ...]:
        methods = list_methods(self.make_environment(environment)) if self._factories else []
        schemas = [built_in.SCHEMAS[name] for name in self._settings.built_in_names]
        schemas += [describe_tool(function, with_defaults) for function in (*self.functions, *methods)]
        schemas += [tool.schema for tool in served_tools.list_tools(self._settings.file_names)]
        _check_names([schema["function"]["name"] for schema in schemas])
        return tuple(json.dumps(schema) for schema in schemas)


def list_methods(environment: Any) -> list[Function]:
    """List the methods of an environment that are tools."""
    names = [name for name, _ in inspect.getmembers(type(environment), inspect.isfunction)]
    return [getattr(environment, name) for name in names if name[0] != "_" and name not in ("reset", "get_reward")]


def _check_names(names: Sequence[str]) -> None:
    if not names:
        raise BadInput("the environment has no public method besides reset and get_reward, so there is no tool")
    name, count = Counter(names).most_common(1)[0]
    if count > 1:
        raise BadInput(f"{count} tools are called {name}; rename one, or leave it out")


def _split_name(named: str) -> tuple[str, str]:
    """Return the file or module, and the name in it, which is "" for a whole file."""
    if named.endswith(".py"):
        return named, ""
    place, _, name = named.rpartition(":")
    if not place or not name.isidentifier():
        raise BadInput(
            f"there is no tool or environment {named!r}; expected file.py, file.py:name, package.module:name, "
            f"file.json, or a built-in tool: {', '.join(built_in.SCHEMAS)}"
        )
    return place, name


def _find_definition(named: str, what: str) -> Any:
    """Return what the name stands for: a whole module, or something in it."""
    place, name = _split_name(named)
    module = custom.import_users_module(place, named, what)
    if name and not hasattr(module, name):
        raise BadInput(f"{what} {named!r} cannot be imported: {module.__file__} has no {name!r}")
    return getattr(module, name) if name else module


def _find_functions(named: str) -> list[Function]:
    """A whole file stands for its list `tools` or `TOOLS`, or else for the public functions that it defines."""
    found = _find_definition(named, "episodes.tools")
    if inspect.ismodule(found):
        members = vars(found)
        lists = [members[name] for name in ("tools", "TOOLS") if isinstance(members.get(name), list | tuple)]
        public = [member for name, member in members.items() if name[0] != "_" and inspect.isfunction(member)]
        found = lists[0] if lists else [function for function in public if function.__module__ == found.__name__]

    functions = list(found) if isinstance(found, list | tuple) else [found]
    if not functions or not all(map(inspect.isroutine, functions)):
        raise BadInput(f"episodes.tools has {named!r}; expected a function, a list of them, or a file with some")
    return functions


def _find_factories(named: str) -> dict[str | None, Function]:
    found = _find_definition(named, "episodes.environment")
    factories = dict(found) if isinstance(found, Mapping) else {None: found}
    if not factories or not all(map(callable, factories.values())):
        raise BadInput(
            f"episodes.environment is {named!r}; expected file.py:Name of a class, of a function that returns an "
            "environment, or of a dict of those"
        )
    return factories
