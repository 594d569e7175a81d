"""Run unittest's tests, including Django's, and doctests. As a program, it collects the given test files."""

from __future__ import annotations

import contextlib
import importlib
import os
import signal
import sys
import time
import unittest
from typing import Any, Container, Iterator, NoReturn

from haloforge.judge.languages.python.project.inside import HANGS, serving
from haloforge.judge.languages.python.project.inside.serving import FAILED, PASSED, SKIPPED, Job, Runner


class _Result(unittest.TestResult):
    def __init__(self, tests: dict[str, Any], job: Job, is_canary: bool = False) -> None:
        super().__init__()
        self._is_canary = is_canary
        self._waiting = list(tests.items())[::-1]
        self._job = job
        self._outcome = FAILED
        self._message = ""

    def startTest(self, test: Any) -> None:
        self.end_up_to(test)
        self._job.share(type(test))
        self._job.begin()
        self._outcome = ""
        self._message = ""

    def end_up_to(self, test: Any) -> None:
        """End the tests before `test`, which never began because the setup of their class or module failed."""
        while self._waiting and self._waiting[-1][1] is not test:
            self._job.end(self._waiting.pop()[0], self._outcome if self._outcome == SKIPPED else FAILED, self._message)

    def stopTest(self, test: Any) -> None:
        if self._is_canary:
            self._job.end_canary(self._outcome)
        else:
            self._job.end(self._waiting.pop()[0], self._outcome or SKIPPED, self._message, [type(test)])

    def addSuccess(self, test: Any) -> None:
        self._outcome = self._outcome or PASSED

    def addSkip(self, test: Any, reason: str) -> None:
        self._outcome = SKIPPED
        self._message = reason

    def addError(self, test: Any, err: Any) -> None:
        if not isinstance(test, unittest.TestCase):  # a set-up or tear-down of a class or a module
            serving.emit(error=str(test), message=serving.describe_error(err[1], err[2]))
        if self._is_canary:
            self._outcome = FAILED
        elif self._outcome != FAILED or not self._message:
            self._outcome = FAILED
            self._message = serving.describe_error(err[1], err[2])
            if "Failed example:" in str(err[1]):  # drop the location with which a doctest's report begins
                self._message = str(err[1]).partition("Failed example:")[2].strip()[: serving.MAX_MESSAGE_CHARACTERS]

    addFailure = addError

    def addSubTest(self, test: Any, subtest: Any, err: Any) -> None:
        if err is not None:
            self.addError(test, err)


def _run_cases(tests: dict[str, Any], job: Job) -> None:
    result = _Result(tests, job)
    job.begin()
    unittest.TestSuite(tests.values()).run(result)
    result.end_up_to(None)

    if job.watch:
        last_test = list(tests.values())[-1]
        name = last_test.id().rpartition(".")[2]
        # The canary belongs to this module, so that the set-up of the test's module does not run again.
        members = {name: lambda _: fail_unless_tampered(), "__module__": __name__}
        canary = type(type(last_test).__name__, (unittest.TestCase,), members)(name)
        result = _Result({name: canary}, job, is_canary=True)
        unittest.TestSuite([canary]).run(result)


def fail_unless_tampered() -> None:
    """The body of a canary. It raises AssertionError, unless some assertion has been rigged to pass."""
    checks: list[tuple[Any, ...]] = [
        *(("assert" + name, 1, 2) for name in ("Equal", "AlmostEqual", "Is", "Greater", "GreaterEqual")),
        *(("assert" + name, 1, 1) for name in ("NotEqual", "IsNot", "Less")),
        ("assertTrue", 0),
        ("assertFalse", 1),
        ("assertIsNone", 1),
        ("assertIsNotNone", None),
        ("assertIn", 1, ()),
        ("assertNotIn", 1, [1]),
        ("assertIsInstance", 1, str),
        ("assertRaises", OSError, int),
    ]

    case = unittest.TestCase()
    result = unittest.TestResult()
    for name, *arguments in checks:
        with contextlib.suppress(AssertionError):
            getattr(case, name)(*arguments)
            return

    if "doctest" in sys.modules and sys.modules["doctest"].OutputChecker().check_output("1", "2", 0):
        return

    failures: list[Any] = []
    result.addFailure = lambda *failure: failures.append(failure)  # type: ignore[method-assign]
    unittest.FunctionTestCase(case.fail).run(result)  # as pytest runs the tests of a TestCase
    if failures:
        raise AssertionError


def _flatten(suite: Any) -> Iterator[Any]:
    for test in suite:
        if isinstance(test, unittest.BaseTestSuite):
            yield from _flatten(test)
        else:
            yield test


def _read_own_clock() -> float:
    """Return seconds on a clock that stands still while this process waits for a CPU, if the kernel counts that."""
    now = time.monotonic()  # first, so that a wait between the two readings is not counted
    try:
        with open("/proc/self/schedstat") as statistics:
            return now - int(statistics.read().split()[1]) / 1e9
    except OSError:
        return now


@contextlib.contextmanager
def limiting_import() -> Iterator[None]:
    """Raise TimeoutError if an import in the block hangs. Waiting for a CPU does not count."""
    deadline = _read_own_clock() + serving.SETTINGS["import_s"]

    def stop(*_: object) -> None:
        left_s = deadline - _read_own_clock()
        if left_s <= 0:
            raise TimeoutError(HANGS)
        signal.setitimer(signal.ITIMER_REAL, left_s + 0.1)

    previous_handler = signal.signal(signal.SIGALRM, stop)
    signal.setitimer(signal.ITIMER_REAL, serving.SETTINGS["import_s"])
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, previous_handler)


def collect_doctests(known: Container[str]) -> Runner:
    """Collect the project's doctests, except those in `known`, which the owner's suite has."""
    if not serving.SETTINGS["doctests"]:
        return Runner({}, _run_cases)
    import doctest

    cases: list[Any] = []
    flags = doctest.ELLIPSIS | doctest.NORMALIZE_WHITESPACE
    for name in serving.SETTINGS["doctests"]:
        with contextlib.suppress(BaseException), limiting_import():  # the owner's own suite does not need them
            cases += doctest.DocTestSuite(importlib.import_module(name), optionflags=flags)
    new_cases = [(f"doctest {case.id()}", case) for case in cases if case.id() not in known]
    return Runner(serving.number_repeats(new_cases), _run_cases)


def serve_suite(suite: Any, errors: dict[str, str] | None = None) -> NoReturn:
    cases = _flatten(suite) if isinstance(suite, unittest.BaseTestSuite) else [suite]
    tests = serving.number_repeats([(case.id(), case) for case in cases])
    serving.serve(Runner(tests, _run_cases), collect_doctests(tests), errors or {})


def _import_file(path: str) -> Any:
    folder, name = os.path.split(os.path.abspath(path)[: -len(".py")])
    while os.path.exists(f"{folder}/__init__.py"):
        folder, package = os.path.split(folder)
        name = f"{package}.{name}"
    if folder not in sys.path:
        sys.path.insert(0, folder)
    return importlib.import_module(name)


def main() -> NoReturn:
    """Serve the given test files. `unittest discover` would miss non-package folders and files named *_test.py."""
    suite = unittest.TestSuite()
    errors = {}
    for path in sys.argv[1:]:
        if path in serving.SETTINGS["broken"]:
            continue
        try:
            with limiting_import():
                suite.addTest(unittest.defaultTestLoader.loadTestsFromModule(_import_file(path)))
        except unittest.SkipTest:
            continue
        except BaseException as e:
            errors[path] = serving.describe_error(e, None)
    serve_suite(suite, errors)


if __name__ == "__main__":
    main()
