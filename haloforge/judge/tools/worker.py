"""A process that runs a user's tools, one call at a time. With an environment, it serves one episode at a time."""

from __future__ import annotations

import ast
import math
import os
import sys
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from haloforge.core.errors import HaloforgeError, RunStopped
from haloforge.core.masking.given import list_named_keys
from haloforge.core.masking.mask import Mask
from haloforge.core.records import ToolCall
from haloforge.judge.kinds.reward.contracts import wait_for
from haloforge.judge.tasks.values import convert_types
from haloforge.judge.tools.definitions import ENVIRONMENT_COLUMN, ToolSettings, UsersTools, list_methods
from haloforge.judge.tools.leaks import LeakDetector
from haloforge.judge.tools.parameters import Parameters
from haloforge.judge.tools.results import ToolResult, call_tool
from haloforge.judge.verifiers import custom
from haloforge.judge.verifiers.base import explain_error
from haloforge.judge.workers.serving import answer_requests

MAX_ATTRIBUTE_CHARACTERS = 10_000
"""A longer attribute of an environment is not copied, because every sample stores the copy."""


class EnvironmentReport(NamedTuple):
    """What an environment says at the start or the end of an episode."""

    observation: str = ""
    reward: float | None = None
    attributes: dict[str, str] | None = None
    """See `Episode.environment`."""
    is_lost: bool = False
    """The environment's process has died with a state that the reward needs, and that cannot be restored."""


class _Worker:
    """Its public methods are the requests that the parent may send."""

    def start(self, settings: ToolSettings, import_path: list[str], code: Mapping[str, tuple[Path, str]]) -> None:
        sys.path[:] = import_path
        custom.installed_code.update(code)
        self._settings = settings
        self._tools = UsersTools(settings)
        self._functions = self._tools.functions
        self._leaks = LeakDetector()
        self._mask = Mask(list_named_keys(os.environ))

    def is_leaking(self) -> bool:
        return self._leaks.is_leaking()

    def reset(self, row: dict[str, Any], copies_attributes: bool) -> EnvironmentReport:
        name = self._tools.name_environment(row)
        if name is not None:
            del row[ENVIRONMENT_COLUMN]

        # The last episode's environment goes first, because it may hold what the next one needs, such as a port.
        self._environment: Any = None
        self._functions = []
        self._environment = self._tools.make_environment(name)
        self._functions = [*self._tools.functions, *list_methods(self._environment)]

        observation = wait_for(self._environment.reset(**row))
        if not isinstance(observation, str | None):
            raise TypeError(f"it returned {type(observation).__name__}; expected a text, or None")
        return EnvironmentReport(observation or "", attributes=self._copy_attributes() if copies_attributes else None)

    def call(self, call: ToolCall) -> ToolResult:
        function = next(function for function in self._functions if function.__name__ == call.name)
        result = call_tool(function, call, Parameters(function).convert)
        return result.shorten(self._settings.max_result_characters)

    def get_reward(self, copies_attributes: bool) -> EnvironmentReport:
        reward = None
        if hasattr(self._environment, "get_reward"):
            reward = convert_types(wait_for(self._environment.get_reward()))
        if not isinstance(reward, int | float | None) or (reward and math.isinf(reward)):
            raise TypeError(f"it returned {reward!r}; expected a finite number, or None")

        reward = None if reward is None or math.isnan(reward) else float(reward)
        return EnvironmentReport(reward=reward, attributes=self._copy_attributes() if copies_attributes else None)

    def _copy_attributes(self) -> dict[str, str]:
        """Write the environment's attributes and properties as Python literals, if they are plain data."""
        attributes = {}
        for name in dir(self._environment):
            with suppress(Exception):  # a property may raise anything
                value = getattr(self._environment, name)
                if isinstance(value, str):  # samples store the copy
                    value = self._mask.hide(value, f"the environment's attribute {name}")
                literal = repr(_make_plain(value))
                if not name.startswith("__") and len(literal) <= MAX_ATTRIBUTE_CHARACTERS:
                    ast.literal_eval(literal)
                    attributes[name] = literal
        return attributes


def _make_plain(value: Any) -> Any:
    return value if type(value) in (tuple, set) else convert_types(value)


def serve(descriptor: int) -> None:
    """Answer requests, each the name of a method of `_Worker` and its arguments."""
    worker = _Worker()

    def answer(method: str, *arguments: Any) -> Any:
        try:
            return getattr(worker, method)(*arguments)
        except HaloforgeError:
            raise
        except (Exception, SystemExit) as e:
            raise RunStopped(explain_error(e)) from e

    answer_requests(descriptor, answer, "tools")
