"""A plugin for the project's own pytest. The project's config, conftest files and other plugins stay unchanged."""

from __future__ import annotations

import gc
import re
import sys
from functools import partial
from types import ModuleType
from typing import Any, Iterator, NoReturn

import pytest

from haloforge.judge.languages.python.project.inside import serving, with_unittest
from haloforge.judge.languages.python.project.inside.serving import FAILED, PASSED, SKIPPED, Job, Runner

_FLAGS = ("--capture=sys", "--tb=native", "--color=no", "--maxfail=0", "--continue-on-collection-errors")
_FLAGS_BY_OPTION = {
    "numprocesses": "-n0",
    "no_cov": "--no-cov",
    "benchmark_disable": "--benchmark-disable",
    "hypothesis_seed": "--hypothesis-seed=0",
    "randomly_seed": "--randomly-seed=0",
}
"""Flags that keep plugins from starting processes, tracing, repeating or using a random seed."""
_errors: dict[str, str] = {}
_plugins: set[str] = set()


@pytest.hookimpl(hookwrapper=True)
def pytest_load_initial_conftests(early_config: Any, args: list[str]) -> Iterator[None]:
    options = early_config.known_args_namespace
    args += [*_FLAGS, *(flag for option, flag in _FLAGS_BY_OPTION.items() if hasattr(options, option))]

    # pytest reads these options before it parses the flags above.
    options.cov_source = []
    options.capture = "sys"
    yield


def pytest_configure(config: Any) -> None:
    config.addinivalue_line("python_files", "tests.py")


@pytest.hookimpl(hookwrapper=True)
def pytest_make_collect_report(collector: Any) -> Iterator[None]:
    """Keep a file that hangs or exits on import from affecting other files."""
    if isinstance(collector, pytest.Module):
        collect = collector.collect

        def collect_guarded() -> list[Any]:
            if collector.nodeid in serving.SETTINGS["broken"]:
                return []
            try:
                with with_unittest.limiting_import():
                    return list(collect())
            except SystemExit as e:
                raise RuntimeError("it exits when it is imported") from e

        collector.collect = collect_guarded  # type: ignore[method-assign]
    yield


def pytest_collectreport(report: Any) -> None:
    if report.failed:
        # Keep the text from the last "SomeError: ..." on, or else the last line.
        text = re.sub(r"(?m)^E +", "", str(report.longrepr).strip())
        error_starts = [match.start() for match in re.finditer(r"(?m)^[\w.]+(?:Error|Exception): ", text)]
        start = error_starts[-1] if error_starts else text.rfind("\n") + 1
        _errors[report.nodeid] = text[start : start + serving.MAX_MESSAGE_CHARACTERS]


class _Listener:
    """Records the outcome of the running test. The server registers it, so that no fork has to."""

    job: Job

    def __init__(self) -> None:
        self.outcomes: set[str] = set()
        self.message = ""
        self.is_canary = False

    @pytest.hookimpl(hookwrapper=True)
    def pytest_fixture_setup(self, fixturedef: Any) -> Iterator[None]:
        if fixturedef.scope == "function":
            yield
        else:
            with self.job.sharing(fixturedef.argname):
                yield

    def run(self, item: Any, following: Any) -> str:
        """Run one test, and return its outcome."""
        self.outcomes = set()
        item.repr_failure = lambda *_, **__: ""  # the unused traceback costs a fifth of a failing job
        item.config.hook.pytest_runtest_protocol(item=item, nextitem=following)
        return next((outcome for outcome in (FAILED, SKIPPED, PASSED) if outcome in self.outcomes), FAILED)

    def pytest_runtest_logreport(self, report: Any) -> None:
        if report.when == "call" or not report.passed:
            self.outcomes.add(SKIPPED if hasattr(report, "wasxfail") else report.outcome)

    def pytest_exception_interact(self, call: Any) -> None:
        if not self.is_canary:
            self.message = self.message or serving.describe_error(call.excinfo.value, call.excinfo.tb)
        elif call.when != "call":  # pytest blames a stray error on the next test
            serving.emit(error="after the last test", message=serving.describe_error(call.excinfo.value, None))


def _run_items(listener: _Listener, tests: dict[str, Any], job: Job) -> None:
    listener.job = job
    items = list(tests.values())
    if job.watch:
        job.watch.plugins = tuple(_plugins)
        job.watch.mask_variable("PYTEST_CURRENT_TEST", "test.py::test (call)")

    for name, item, following in zip(tests, items, [*items[1:], None]):
        listener.message = ""
        job.begin()
        job.end(name, listener.run(item, following), listener.message, getattr(item, "fixturenames", ()))

    if job.watch:
        listener.is_canary = True
        gc.collect()  # as pytest does at its end, to find errors in finalizers
        job.end_canary(listener.run(_make_canary(items[-1]), None))
        job.finish = lambda: _finish_session(items[-1].session)


def _is_project_hook(hook: Any) -> bool:
    module = sys.modules.get(hook.function.__module__)
    file = getattr(module, "__file__", "")
    return bool(file and serving.TRACER.locate(file))


def _finish_session(session: Any) -> None:
    """Run the project's own final hooks. Those of installed plugins are skipped: they report on the whole suite."""
    manager = session.config.pluginmanager
    session.testsfailed = session.exitstatus = 0
    arguments = {"session": session, "exitstatus": 0, "config": session.config}
    for name in ("pytest_sessionfinish", "pytest_unconfigure"):
        hooks = getattr(manager.hook, name).get_hookimpls()
        skipped_plugins = [hook.plugin for hook in hooks if not _is_project_hook(hook)]
        try:
            manager.subset_hook_caller(name, skipped_plugins)(**arguments)
        except BaseException as e:
            serving.emit(error=name, message=serving.describe_error(e, e.__traceback__))
        if session.exitstatus:
            serving.emit(error=name, message=f"it set the exit status to {int(session.exitstatus)}")


def _list_plugins(manager: Any) -> Iterator[str]:
    """Yield the plugins' module names, each with a trailing dot.

    A plugin's whole package counts if it requires pytest. That excludes libraries such as anyio.
    """
    for plugin in manager.get_plugins():
        if isinstance(plugin, ModuleType) and not serving.TRACER.locate(getattr(plugin, "__file__", None) or "/"):
            yield f"{plugin.__name__}."
    for plugin, package in manager.list_plugin_distinfo():
        if any(re.match(r"pytest\b(?!.*extra)", requirement) for requirement in package.requires or ()):
            yield getattr(plugin, "__name__", "").partition(".")[0] + "."


def _make_canary(model: Any) -> Any:
    """Return a test that must fail. It has the name and the module of `model`, and no fixtures."""

    def test() -> None:
        if pytest.approx(1.0) != 2.0:
            with_unittest.fail_unless_tampered()

    canary = pytest.Function.from_parent(model.getparent(pytest.Module) or model.parent, name=model.name, callobj=test)
    canary.fixturenames = []
    return canary


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session: Any) -> NoReturn:
    session.config.pluginmanager.unregister(sys.modules[__name__])
    _plugins.update(_list_plugins(session.config.pluginmanager))
    tests = serving.number_repeats([(item.nodeid, item) for item in session.items])
    doctests = with_unittest.collect_doctests({item.name for item in session.items})
    session.config.pluginmanager.register(listener := _Listener())
    serving.serve(Runner(tests, partial(_run_items, listener)), doctests, _errors)
