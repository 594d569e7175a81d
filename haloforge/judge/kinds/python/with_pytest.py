"""Run a task's pytest suite with the real pytest, without plugins, conftest files or a cache.

Only sandboxes that need pytest import this module. The import starts the session, so that pytest's start-up cost is
paid once, by the process from which the test processes are cloned.
"""

from __future__ import annotations

import inspect
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from haloforge.judge.kinds.python.event_loop import SharedLoop
from haloforge.judge.kinds.python.pytest_internals import fixture_values, run_session, start_session, wrap_fixture

_DISABLED_PLUGINS = (
    "cacheprovider", "doctest", "junitxml", "pastebin", "faulthandler", "stepwise", "setuponly", "setupplan",
    "unraisableexception", "threadexception", "legacypath", "terminal", "debugging", "warnings",
)  # fmt: skip
_ARGUMENTS = ["--noconftest", "--import-mode=importlib", "-c", os.devnull, "--rootdir", "/", "--assert=plain", "-s"]
_FAILED = "failed"
"""A failed test's message until its error is known."""


class _Report:
    """A plugin that records each test's outcome, and runs what is async."""

    describe: Callable[[BaseException], str]

    def __init__(self) -> None:
        self.passed: dict[str, None] = {}
        self.bad: dict[str, str] = {}
        self.skipped: set[str] = set()
        self.collected = 0
        self._loop = SharedLoop()

    def pytest_collection_modifyitems(self, items: list[Any]) -> None:
        self.collected = len(items)

    @pytest.hookimpl(tryfirst=True)
    def pytest_fixture_setup(self, fixturedef: Any) -> None:
        wrap_fixture(fixturedef, self._loop.make_synchronous)

    @pytest.hookimpl(tryfirst=True)
    def pytest_pyfunc_call(self, pyfuncitem: Any) -> bool | None:
        if not inspect.iscoroutinefunction(pyfuncitem.obj):
            return None
        self._loop.run(pyfuncitem.obj(**fixture_values(pyfuncitem)))
        return True

    def pytest_exception_interact(self, call: Any, report: Any) -> None:
        if self.bad.get(report.nodeid, _FAILED) == _FAILED:
            self.bad[report.nodeid] = self.describe(call.excinfo.value)

    def pytest_collectreport(self, report: Any) -> None:
        if report.failed:
            self.bad.setdefault(report.nodeid or "collection", "cannot be collected")

    def pytest_runtest_logreport(self, report: Any) -> None:
        """Called for each phase of a test. From pytest 9 on it is also called for subtests, which are not counted."""
        if report.failed:
            self.bad.setdefault(report.nodeid, _FAILED)
        elif report.skipped:
            self.skipped.add(report.nodeid)
        elif report.when == "call":
            self.passed[report.nodeid] = None


os.environ["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
_REPORT = _Report()
_PLUGIN_FLAGS = [word for name in _DISABLED_PLUGINS for word in ("-p", f"no:{name}")]
_SESSION = start_session([*_ARGUMENTS, *_PLUGIN_FLAGS], _REPORT)


def run(suite: dict[str, Any], describe_error: Callable[[BaseException], str]) -> dict[str, Any]:
    """Like suites.run, but only once per process. The tests' files must be in the working directory."""
    report = _REPORT
    report.describe = describe_error
    try:
        run_session(_SESSION, Path.cwd(), [os.path.abspath(path) for path in suite["targets"]])
    except BaseException as e:
        report.bad.setdefault("tests", describe_error(e))
    passed = [name for name in report.passed if name not in report.bad]
    ran = max(report.collected - len(report.skipped - set(report.bad)), len(passed) + len(report.bad))
    return {"ran": ran, "passed": passed, "failed": [[name, message] for name, message in report.bad.items()]}
