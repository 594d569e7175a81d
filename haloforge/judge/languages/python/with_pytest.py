"""Runs a task's pytest suite with a real pytest, without plugins, conftest files or a cache. Imported where it is used.

What pytest imports and reads before it knows its tests is done at the import of this module, so that a process that
clones itself has it once.
"""

from __future__ import annotations

import asyncio
import inspect
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from haloforge.judge.languages.python.pytest_internals import fixture_values, run_session, start_session

_OFF = (
    "cacheprovider", "doctest", "junitxml", "pastebin", "faulthandler", "stepwise", "setuponly", "setupplan",
    "unraisableexception", "threadexception", "legacypath", "terminal", "debugging", "warnings",
)  # fmt: skip
_WORDS = ["--noconftest", "--import-mode=importlib", "-c", os.devnull, "--rootdir", "/", "--assert=plain", "-s"]
_FAILED = "failed"
"""A failed test's message until its error is known."""


class _Report:
    """A plugin that records each test's outcome."""

    describe: Callable[[BaseException], str]

    def __init__(self) -> None:
        self.passed: dict[str, None] = {}
        self.bad: dict[str, str] = {}
        self.skipped: set[str] = set()
        self.collected = 0

    def pytest_collection_modifyitems(self, items: list[Any]) -> None:
        self.collected = len(items)

    @pytest.hookimpl(tryfirst=True)
    def pytest_pyfunc_call(self, pyfuncitem: Any) -> bool | None:
        """Run coroutine tests, which pytest leaves to plugins."""
        if not inspect.iscoroutinefunction(pyfuncitem.obj):
            return None
        asyncio.run(pyfuncitem.obj(**fixture_values(pyfuncitem)))
        return True

    def pytest_exception_interact(self, call: Any, report: Any) -> None:
        if self.bad.get(report.nodeid, _FAILED) == _FAILED:
            self.bad[report.nodeid] = self.describe(call.excinfo.value)

    def pytest_collectreport(self, report: Any) -> None:
        if report.failed:
            self.bad.setdefault(report.nodeid or "collection", "cannot be collected")

    def pytest_runtest_logreport(self, report: Any) -> None:
        """Called for each part of a test; from pytest 9 on also for each of its subtests, which are no checks here."""
        if report.failed:
            self.bad.setdefault(report.nodeid, _FAILED)
        elif report.skipped:
            self.skipped.add(report.nodeid)
        elif report.when == "call":
            self.passed[report.nodeid] = None


os.environ["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
_REPORT = _Report()
_SESSION = start_session([*_WORDS, *(word for name in _OFF for word in ("-p", f"no:{name}"))], _REPORT)


def run(suite: dict[str, Any], describe_error: Callable[[BaseException], str]) -> dict[str, Any]:
    """See suites.run. Once per process. The tests' files lie in the sandbox's folder."""
    report = _REPORT
    report.describe = describe_error
    try:
        run_session(_SESSION, Path.cwd(), [os.path.abspath(path) for path in suite["targets"]])
    except BaseException as e:
        report.bad.setdefault("tests", describe_error(e))
    passed = [name for name in report.passed if name not in report.bad]
    ran = max(report.collected - len(report.skipped - set(report.bad)), len(passed) + len(report.bad))
    return {"ran": ran, "passed": passed, "failed": [[name, what] for name, what in report.bad.items()]}
