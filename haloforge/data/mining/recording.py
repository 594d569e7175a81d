"""Runs a project's unchanged tests to record which pass in the sandbox, how long each takes, and its line coverage.

The tests run twice, the second time in reverse order. A test that fails, hangs or is flaky is dropped, without
affecting the others.
"""

from __future__ import annotations

import re
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Any

from haloforge.core import records as r
from haloforge.data.mining.passes import Job, Passes
from haloforge.data.mining.sources import Sources
from haloforge.data.mining.switches import REACHED_VARIABLE, Switches
from haloforge.data.mining.syntax import Function
from haloforge.data.reasons import Reasons
from haloforge.judge.languages.python.project.inside import HANGS
from haloforge.judge.languages.python.project.suite import TESTS_PER_JOB, WHOLE_COMMAND, Event, PythonSuite
from haloforge.judge.verifiers.projects.stored import Part
from haloforge.judge.verifiers.projects.suites.base import SKIPPED, Recorded, Suite, SuiteBroken, TimeLimit
from haloforge.judge.verifiers.projects.suites.by_file import REACHED, FileSuite, TestResult
from haloforge.judge.verifiers.projects.suites.compiled import CompiledSuite
from haloforge.progress.stages import Stage

_NEEDS_SERVER = re.compile(
    r"(?i)connection ?refused|network is unreachable|could not connect|name resolution|gaierror|dial (?:tcp|unix)"
    r"|ConnectionError|ECONNREFUSED|connection (?:failed|to server)|can't connect to"
)
_NAMES_DATABASE = re.compile(r"(?i)psycopg|asyncpg|postgres|mysql|mariadb|redis|mongo|\b(?:5432|3306|6379|27017)\b")
MIN_IMPORT_S = 60.0
FILES_PER_START = 10
"""Test files per start of a Node test runner, which takes longer to start than most files take to run."""


@dataclass(frozen=True)
class Method:
    """How the tests of a kind of suite are recorded."""

    job: Job
    read: Callable[[dict[str, Any]], Iterable[Recorded]]
    """Extracts the test results from a job's result. It runs in a single thread, also for replayed jobs."""
    max_tests: int = 1
    """The most tests in one job."""
    max_untraced: int | None = None
    """The most tests in a job of the second pass, which need not record which test reaches a line."""
    is_parallel: bool = True


class Recording:
    """Collects the result of each test, and for each line a bit mask of the tests that reach it."""

    def __init__(self, stage: Stage, passes: Passes) -> None:
        self.dropped = Reasons()
        self.modules: set[str] = set()
        """Files of the project that Python imported."""
        self.passes = passes
        self._stage = stage
        self._seconds: dict[str, float] = {}
        self._numbers: dict[str, int] = {}
        self._reached: dict[str, dict[int, int]] = defaultdict(lambda: defaultdict(int))

    def run_twice(
        self, tests: list[str], optional: Iterable[str], method: Method, between: Callable[[], None]
    ) -> float:
        """Run the tests forwards, then backwards. Return the extra seconds that a test may need if it runs first.

        Args:
            optional: tests that the project itself does not run, such as doctests. Their failures are not reported.
            between: called between the two passes.
        """

        def run(pass_name: str, pass_tests: list[str], max_tests: int = method.max_tests) -> Iterator[Recorded]:
            for result in self.passes.run(pass_name, pass_tests, method.job, max_tests, method.is_parallel):
                yield from method.read(result)

        optional_tests = set(optional)
        self._stage.total = 2 * len(tests)
        self._numbers = {test: number for number, test in enumerate(tests)}
        failed = {}
        for recorded in run("first", tests):
            self._stage.done += 1
            if recorded.status == r.PASSED:
                self._add_passing(recorded)
            else:
                failed[recorded.test] = recorded

        # Retry each failed test alone, because another test may have left bad state behind.
        required = [test for test in failed if test not in optional_tests]
        to_retry = [test for test in required if failed[test].status == r.TESTS_FAILED]
        for recorded in run("alone", to_retry, max_tests=1):
            failed[recorded.test] = recorded
            if recorded.status == r.PASSED:
                self._add_passing(recorded)
        for test in tests:
            if test not in self._seconds and test not in optional_tests:
                self.drop(failed[test])

        between()
        first_s = 0.0
        self._stage.total = len(tests) + len(self._seconds)
        passed = [test for test in reversed(tests) if test in self._seconds]
        for recorded in run("second", passed, method.max_untraced or method.max_tests):
            self._stage.done += 1
            if recorded.status == r.PASSED:
                first_s = max(first_s, recorded.seconds - self._seconds[recorded.test])
                self._seconds[recorded.test] = min(recorded.seconds, self._seconds[recorded.test])
            else:
                del self._seconds[recorded.test]
                if recorded.test not in optional_tests:
                    self.dropped.add(
                        "pass only sometimes, or only after other tests", f"{recorded.test}: {recorded.message}"
                    )
        return first_s

    def _add_passing(self, recorded: Recorded) -> None:
        self._seconds[recorded.test] = recorded.seconds
        bit = 1 << self._numbers[recorded.test]
        for path, lines in recorded.lines.items():
            reached = self._reached[path]
            for line in lines:
                reached[line] |= bit

    def drop(self, recorded: Recorded) -> None:
        reason = "fail in the sandbox"
        if recorded.status == SKIPPED:
            reason = "are skipped, or expected to fail"
        elif recorded.status == r.TIMEOUT:
            reason = "hang, or take more than --test-seconds"
        elif _NEEDS_SERVER.search(recorded.message):
            reason = "need a server or a network, which the sandbox has not"
            if _NAMES_DATABASE.search(recorded.message):
                reason = "need a database server; if a variable can point them at SQLite, set it by --env"
        self.dropped.add(reason, f"{recorded.test}: {recorded.message}")

    def complete(self, part: Part, sources: Sources, **setup: object) -> Part:
        """Return the part with its passing tests and their line coverage."""
        tests = [test for test in self._numbers if test in self._seconds]
        dropped_numbers = [number for test, number in self._numbers.items() if test not in self._seconds]
        dropped_numbers.sort(reverse=True)

        reach: dict[str, dict[str, str]] = {}
        for path in sorted(self._reached.keys() & set(sources.paths)):
            lines_by_mask: dict[int, list[int]] = defaultdict(list)
            for line, bits in sorted(self._reached[path].items()):
                lines_by_mask[bits].append(line)
            merged: dict[str, list[int]] = defaultdict(list)
            for bits, lines in lines_by_mask.items():
                for number in dropped_numbers:
                    bits = _remove_bit(bits, number)
                if bits:
                    merged[f"{bits:x}"] += lines
            reach[path] = {bits: ",".join(map(str, lines)) for bits, lines in merged.items()}

        seconds = [round(self._seconds[test], 4) for test in tests]
        return replace(part, tests=tests, seconds=seconds, reach=reach, setup=part.setup | setup)


def _remove_bit(bits: int, position: int) -> int:
    """Remove one bit of a mask, and shift the higher bits down."""
    higher = bits >> (position + 1)
    lower = bits & ((1 << position) - 1)
    return (higher << position) | lower


def record_part(suite: Suite, sources: Sources, test_s: float, recording: Recording) -> Part:
    """Record the suite's tests, and return its part with them. Raises SuiteBroken."""
    if isinstance(suite, CompiledSuite):
        return _record_compiled(suite, sources, test_s, recording)
    if isinstance(suite, FileSuite):
        return _record_files(suite, sources, test_s, recording)
    assert isinstance(suite, PythonSuite)
    suite.part = replace(suite.part, setup=suite.part.setup | {"import_s": max(test_s, MIN_IMPORT_S)})
    return _record_python(suite, sources, test_s, recording)


def _record_python(suite: PythonSuite, sources: Sources, test_s: float, recording: Recording) -> Part:
    events = suite.discover()
    discovery: Event = next((event for event in events if "tests" in event), {})
    setup: dict[str, object] = {}
    if not discovery:
        suite.part = replace(suite.part, setup=suite.part.setup | {"processes": len(events)})
        discovery = {"tests": [WHOLE_COMMAND], "doctests": [], "errors": {}}
    for file, error in discovery["errors"].items():
        recording.dropped.add("test files cannot be imported", f"{file}: {error}")

    tracing = {suite}
    is_first_pass = True

    def job(worker: Suite, job_tests: list[str]) -> dict[str, Any]:
        assert isinstance(worker, PythonSuite)
        if is_first_pass and worker not in tracing:
            tracing.add(worker)
            worker.discover()

        job_events: list[Event] = []
        results = list(worker.record(job_tests, test_s, job_events))
        return {"tests": results, "events": job_events, "seconds": [test.seconds for test in results]}

    def read(result: dict[str, Any]) -> Iterator[Recorded]:
        events.extend(result["events"])
        return _read_recorded(result)

    def preload() -> None:
        nonlocal is_first_pass
        modules = list(dict.fromkeys(name for event in events for name in event.get("imported", ())))
        for traced in tracing:
            events.extend(traced.preload(modules) if modules else ())
            traced.stop_tracing()
        # Other failing files are imported at each start, because later files may rely on what they leave behind.
        hanging = [file for file, error in discovery["errors"].items() if HANGS in error]
        suite.part.setup.update(preload=modules, broken=hanging)
        is_first_pass = False

    tests = [*discovery["tests"], *discovery["doctests"]]
    setup["first_s"] = recording.run_twice(tests, discovery["doctests"], Method(job, read, TESTS_PER_JOB), preload)

    recording.modules = {path for event in events for path in event.get("modules", {}).values()}
    setup |= _find_import_time_lines(events, sources)
    return recording.complete(suite.part, sources, **setup)


def _find_import_time_lines(events: list[Event], sources: Sources) -> dict[str, object]:
    """Return the source lines and the functions that ran while the tests were imported, for `Part.setup`."""
    at_import: dict[str, set[int]] = defaultdict(set)
    defined_at_import: dict[str, set[int]] = defaultdict(set)
    for event in events:
        if "functions" not in event:
            continue
        for path, lines in event["lines"].items():
            at_import[path].update(lines)
        for path, line in event["functions"]:
            defined_at_import[path].add(line)

    def select_sources(lines_by_path: dict[str, set[int]]) -> dict[str, list[int]]:
        return {path: sorted(lines) for path, lines in sorted(lines_by_path.items()) if path in sources.paths}

    return {"at_import": select_sources(at_import), "defined": select_sources(defined_at_import)}


def _record_compiled(suite: CompiledSuite, sources: Sources, test_s: float, recording: Recording) -> Part:
    suite.open_builder()
    targets = suite.first_build.binaries
    first_errors = {path: message for path, _, message in reversed(suite.first_build.errors)}
    for path, message in first_errors.items():
        recording.dropped.add("test files do not build", f"{path}: {message}")

    switches = Switches({path: sources.parse(path) for path in sources.paths}, dict.fromkeys(sources.functions, ()))
    if reason := switches.install(suite, targets):
        raise SuiteBroken(f"{suite.project.name} does not build with the counters that record its tests: {reason}")

    def job(_: Suite, tests: list[str]) -> dict[str, Any]:
        (test,) = tests
        start_time = time.monotonic()
        run, (reached,) = suite.run_built(tests, TimeLimit(test_s, test_s), {REACHED_VARIABLE: REACHED}, read=[REACHED])
        lines = _list_lines(switches.functions[int(number)] for number in reached.split())
        return {"tests": [Recorded(test, run.status, run.message, time.monotonic() - start_time, lines)]}

    tests = [test for target in targets for test in suite.list_tests(target)]
    # A single worker, because another one would have to build everything again.
    method = Method(job, _read_recorded, is_parallel=False)
    recording.run_twice(tests, optional=(), method=method, between=lambda: None)
    return recording.complete(suite.part, sources)


def _record_files(suite: FileSuite, sources: Sources, test_s: float, recording: Recording) -> Part:
    by_path: dict[str, dict[int, int]] = defaultdict(dict)
    for number, function in enumerate(sources.functions):
        by_path[function.path][function.body[0] - 1] = number
    instrumented = {path: suite.add_counters(sources.parse(path).text, lines) for path, lines in by_path.items()}
    passing: dict[str, list[str]] = {}

    def job(worker: Suite, files: list[str]) -> dict[str, Any]:
        assert isinstance(worker, FileSuite)
        report = worker.run_files(files, instrumented, test_s * len(files))
        results: list[tuple[Recorded, list[TestResult]]] = []

        lines = _list_lines(sources.functions[number] for number in report.counted)
        for file in files:
            tests = [test for test in report.tests if test.file == file]
            file_result = Recorded(file, report.ending or r.TESTS_FAILED, report.explain_failure(), report.cpu_s, lines)
            if len(files) > 1 and not tests:  # another file may have crashed the runner, so retry this one alone
                results += job(worker, [file])["files"]
            else:
                results.append((file_result, tests))
        return {"files": results}

    def read(result: dict[str, Any]) -> Iterator[Recorded]:
        for file_result, tests in result["files"]:
            yield summarise_file(Recorded(*file_result), [TestResult(*fields) for fields in tests])

    def summarise_file(file_result: Recorded, tests: list[TestResult]) -> Recorded:
        file = file_result.test
        passed = Counter(test.name for test in tests if test.status == r.PASSED)
        if passed and file not in passing:
            for test in tests:
                if test.status != r.PASSED:
                    recording.drop(Recorded(f"{file}: {test.name}", test.status, test.message, seconds=0.0, lines={}))

        # A test counts only if it has passed in every run of its file.
        passed_before = Counter(passing.pop(file, passed))
        names = sorted((passed & passed_before).elements())
        if not names:
            return file_result
        passing[file] = names
        return file_result._replace(status=r.PASSED)

    method = Method(job, read, max_untraced=FILES_PER_START)
    recording.run_twice(suite.list_test_files(), optional=(), method=method, between=instrumented.clear)
    return recording.complete(suite.part, sources, passing=passing)


def _read_recorded(result: dict[str, Any]) -> Iterator[Recorded]:
    return (Recorded(*fields) for fields in result["tests"])


def _list_lines(functions: Iterable[Function]) -> dict[str, list[int]]:
    """Return the line numbers of the functions' bodies, by file."""
    lines: dict[str, list[int]] = defaultdict(list)
    for function in functions:
        lines[function.path] += range(function.body[0], function.body[1] + 1)
    return lines
