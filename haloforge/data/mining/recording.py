"""Runs a project's unchanged tests to record which pass in the sandbox, how long each takes, and its line coverage.

The tests run twice, the second time in reverse order. A test that fails, hangs or is flaky is dropped, without
affecting the others.
"""

from __future__ import annotations

import re
import time
from abc import ABC, abstractmethod
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Any

from haloforge.core import records as r
from haloforge.data.mining.passes import Passes
from haloforge.data.mining.sources import Sources
from haloforge.data.mining.switches import REACHED_VARIABLE, Switches
from haloforge.data.mining.syntax import Function
from haloforge.data.reasons import Reasons
from haloforge.judge.api.projects import (
    HANGS,
    REACHED,
    SKIPPED,
    TESTS_PER_JOB,
    WHOLE_COMMAND,
    CompiledSuite,
    Event,
    FileSuite,
    Part,
    PythonSuite,
    Recorded,
    Suite,
    SuiteBroken,
    TestResult,
    TimeLimit,
)
from haloforge.progress.stages import Stage

_NEEDS_SERVER = re.compile(
    r"(?i)connection ?refused|network is unreachable|could not connect|name resolution|gaierror|dial (?:tcp|unix)"
    r"|ConnectionError|ECONNREFUSED|connection (?:failed|to server)|can't connect to"
)
_NAMES_DATABASE = re.compile(r"(?i)psycopg|asyncpg|postgres|mysql|mariadb|redis|mongo|\b(?:5432|3306|6379|27017)\b")
MIN_IMPORT_S = 60.0
FILES_PER_START = 10
"""Test files per start of a Node test runner, which takes longer to start than most files take to run."""


class _Runner(ABC):
    """Runs the tests of one kind of suite for a `Recording`, a few in each job."""

    first_pass_job_size = 1
    """The most tests in a job of the first pass, which records the line coverage of each."""
    second_pass_job_size = 1
    is_parallel = True

    @abstractmethod
    def run_job(self, worker: Suite, tests: list[str]) -> dict[str, Any]:
        """Run the tests, and return a JSON-serialisable result. Each job has its own thread."""

    def read_results(self, job_result: dict[str, Any]) -> Iterator[Recorded]:
        """Extract the test results of a job. This runs in a single thread, also for jobs replayed after Ctrl-C."""
        return (Recorded(*fields) for fields in job_result["tests"])

    def prepare_second_pass(self) -> None:  # noqa: B027
        """Switch off what only the first pass needs, if anything."""


class Recording:
    """Collects the result of each test, and for each line a bit mask of the tests that reach it."""

    def __init__(self, stage: Stage, passes: Passes) -> None:
        self.dropped = Reasons()
        self.modules: set[str] = set()
        """Files of the project that Python imported."""
        self.passes = passes
        self._stage = stage
        self._seconds: dict[str, float] = {}
        """The duration of each test that counts as passing so far."""
        self._numbers: dict[str, int] = {}
        self._reached: dict[str, dict[int, int]] = defaultdict(lambda: defaultdict(int))
        """path → line → bit mask of the tests that reach it. A test's bit is its number in `_numbers`."""

    def run_twice(self, runner: _Runner, tests: list[str], optional: Iterable[str] = ()) -> float:
        """Run the tests forwards, then backwards. Return the extra seconds that a test may need if it runs first.

        Args:
            optional: tests that the project itself does not run, such as doctests. Their failures are not reported.
        """
        optional_tests = set(optional)
        self._stage.total = 2 * len(tests)
        self._numbers = {test: number for number, test in enumerate(tests)}
        failed = {}
        for recorded in self._run_pass("first", runner, tests, job_size=runner.first_pass_job_size):
            self._stage.done += 1
            if recorded.status == r.PASSED:
                self._add_passing(recorded)
            else:
                failed[recorded.test] = recorded

        # Retry each failed test alone, because another test may have left bad state behind.
        required = [test for test in failed if test not in optional_tests]
        to_retry = [test for test in required if failed[test].status == r.TESTS_FAILED]
        for recorded in self._run_pass("alone", runner, to_retry, job_size=1):
            failed[recorded.test] = recorded
            if recorded.status == r.PASSED:
                self._add_passing(recorded)
        for test in tests:
            if test not in self._seconds and test not in optional_tests:
                self.drop(failed[test])

        runner.prepare_second_pass()
        warm_up_s = 0.0
        self._stage.total = len(tests) + len(self._seconds)
        passed = [test for test in reversed(tests) if test in self._seconds]
        for recorded in self._run_pass("second", runner, passed, job_size=runner.second_pass_job_size):
            self._stage.done += 1
            if recorded.status == r.PASSED:
                warm_up_s = max(warm_up_s, recorded.seconds - self._seconds[recorded.test])
                self._seconds[recorded.test] = min(recorded.seconds, self._seconds[recorded.test])
            else:
                del self._seconds[recorded.test]
                if recorded.test not in optional_tests:
                    self.dropped.add(
                        "pass only sometimes, or only after other tests", f"{recorded.test}: {recorded.message}"
                    )
        return warm_up_s

    def _run_pass(self, name: str, runner: _Runner, tests: list[str], job_size: int) -> Iterator[Recorded]:
        job_results = self.passes.run(name, tests, runner.run_job, max_tests=job_size, is_parallel=runner.is_parallel)
        for job_result in job_results:
            yield from runner.read_results(job_result)

    def _add_passing(self, recorded: Recorded) -> None:
        self._seconds[recorded.test] = recorded.seconds
        bit = 1 << self._numbers[recorded.test]
        for path, lines in recorded.lines.items():
            reached = self._reached[path]
            for line in lines:
                reached[line] |= bit

    def drop(self, recorded: Recorded) -> None:
        """Count a test that did not pass, under the reason that the user will see."""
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

    def fill_part(self, part: Part, sources: Sources, **setup: object) -> Part:
        """Return the part with its passing tests and their line coverage."""
        tests = [test for test in self._numbers if test in self._seconds]
        dropped_numbers = [number for test, number in self._numbers.items() if test not in self._seconds]
        covered_paths = sorted(self._reached.keys() & set(sources.paths))
        reach = {path: _encode_coverage(self._reached[path], dropped_numbers) for path in covered_paths}
        seconds = [round(self._seconds[test], 4) for test in tests]
        return replace(part, tests=tests, seconds=seconds, reach=reach, setup=part.setup | setup)


def _encode_coverage(mask_by_line: dict[int, int], dropped_numbers: list[int]) -> dict[str, str]:
    """Return a file's coverage as `Part.reach` stores it: hexadecimal mask of tests → the lines that they run.

    The remaining tests are renumbered. Without test 1, {20: 0b101, 21: 0b111, 25: 0b010} becomes {"3": "20,21"}.
    """
    # Many lines have the same mask, so group them first and convert each mask once.
    lines_by_mask: dict[int, list[int]] = defaultdict(list)
    for line, mask in sorted(mask_by_line.items()):
        lines_by_mask[mask].append(line)

    lines_by_new_mask: dict[int, list[int]] = defaultdict(list)
    for mask, lines in lines_by_mask.items():
        new_mask = _remove_bits(mask, dropped_numbers)
        if new_mask:
            lines_by_new_mask[new_mask] += lines
    return {f"{mask:x}": ",".join(map(str, lines)) for mask, lines in lines_by_new_mask.items()}


def _remove_bits(mask: int, positions: list[int]) -> int:
    """Remove these bits of a mask, and shift the higher bits down."""
    for position in sorted(positions, reverse=True):
        higher = mask >> (position + 1)
        lower = mask & ((1 << position) - 1)
        mask = (higher << position) | lower
    return mask


def record_part(suite: Suite, sources: Sources, timeout_s: float, recording: Recording) -> Part:
    """Record the suite's tests, and return its part with them. `timeout_s` is per test. Raises SuiteBroken."""
    if isinstance(suite, CompiledSuite):
        return _record_compiled(suite, sources, timeout_s, recording)
    if isinstance(suite, FileSuite):
        return _record_files(suite, sources, timeout_s, recording)
    assert isinstance(suite, PythonSuite)
    suite.part = replace(suite.part, setup=suite.part.setup | {"import_s": max(timeout_s, MIN_IMPORT_S)})
    return _record_python(suite, sources, timeout_s, recording)


def _record_python(suite: PythonSuite, sources: Sources, timeout_s: float, recording: Recording) -> Part:
    events = suite.discover()
    discovery: Event = next((event for event in events if "tests" in event), {})
    if not discovery:
        suite.part = replace(suite.part, setup=suite.part.setup | {"processes": len(events)})
        discovery = {"tests": [WHOLE_COMMAND], "doctests": [], "errors": {}}
    for file, error in discovery["errors"].items():
        recording.dropped.add("test files cannot be imported", f"{file}: {error}")

    runner = _PythonRunner(suite, timeout_s, discovery_events=events, import_errors=discovery["errors"])
    tests = [*discovery["tests"], *discovery["doctests"]]
    warm_up_s = recording.run_twice(runner, tests, optional=discovery["doctests"])

    recording.modules = {path for event in runner.events for path in event.get("modules", {}).values()}
    import_time_lines = _find_import_time_lines(runner.events, sources)
    return recording.fill_part(suite.part, sources, first_s=warm_up_s, **import_time_lines)


class _PythonRunner(_Runner):
    """Runs Python tests, and traces their lines in the first pass."""

    first_pass_job_size = TESTS_PER_JOB
    second_pass_job_size = TESTS_PER_JOB

    def __init__(
        self, suite: PythonSuite, timeout_s: float, discovery_events: list[Event], import_errors: dict[str, str]
    ) -> None:
        self.events = list(discovery_events)
        """What the test processes have reported, such as the modules that they imported."""
        self._suite = suite
        self._timeout_s = timeout_s
        self._import_errors = import_errors
        self._tracing_workers = {suite}
        self._is_first_pass = True

    def run_job(self, worker: Suite, tests: list[str]) -> dict[str, Any]:
        assert isinstance(worker, PythonSuite)
        if self._is_first_pass and worker not in self._tracing_workers:
            self._tracing_workers.add(worker)
            worker.discover()

        events: list[Event] = []
        results = list(worker.record(tests, self._timeout_s, events))
        return {"tests": results, "events": events, "seconds": [test.seconds for test in results]}

    def read_results(self, job_result: dict[str, Any]) -> Iterator[Recorded]:
        self.events.extend(job_result["events"])
        return super().read_results(job_result)

    def prepare_second_pass(self) -> None:
        """Preload the modules that the tests imported, and stop tracing."""
        imported = [name for event in self.events for name in event.get("imported", ())]
        modules = list(dict.fromkeys(imported))
        for worker in self._tracing_workers:
            if modules:
                self.events.extend(worker.preload(modules))
            worker.stop_tracing()

        # Skip only the files whose import hangs. Later files may rely on what another failing import leaves behind.
        hanging = [file for file, error in self._import_errors.items() if HANGS in error]
        self._suite.part.setup.update(preload=modules, broken=hanging)
        self._is_first_pass = False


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


def _record_compiled(suite: CompiledSuite, sources: Sources, timeout_s: float, recording: Recording) -> Part:
    suite.open_builder()
    targets = suite.first_build.binaries
    first_errors = {path: message for path, _, message in reversed(suite.first_build.errors)}
    for path, message in first_errors.items():
        recording.dropped.add("test files do not build", f"{path}: {message}")

    switches = Switches({path: sources.parse(path) for path in sources.paths}, dict.fromkeys(sources.functions, ()))
    if reason := switches.install(suite, targets):
        raise SuiteBroken(f"{suite.project.name} does not build with the counters that record its tests: {reason}")

    tests = [test for target in targets for test in suite.list_tests(target)]
    recording.run_twice(_CompiledRunner(switches, timeout_s), tests)
    return recording.fill_part(suite.part, sources)


class _CompiledRunner(_Runner):
    """Runs one test at a time, in binaries whose functions report that they were called."""

    is_parallel = False  # another worker would have to build everything again

    def __init__(self, switches: Switches, timeout_s: float) -> None:
        self._switches = switches
        self._limit = TimeLimit(each_s=timeout_s, total_s=timeout_s)

    def run_job(self, worker: Suite, tests: list[str]) -> dict[str, Any]:
        assert isinstance(worker, CompiledSuite)
        (test,) = tests
        start_time = time.monotonic()
        run, (reached,) = worker.run_built(tests, self._limit, {REACHED_VARIABLE: REACHED}, read=[REACHED])
        lines = _list_lines(self._switches.functions[int(number)] for number in reached.split())
        seconds = time.monotonic() - start_time
        return {"tests": [Recorded(test, status=run.status, message=run.message, seconds=seconds, lines=lines)]}


def _record_files(suite: FileSuite, sources: Sources, timeout_s: float, recording: Recording) -> Part:
    runner = _FileRunner(suite, sources, timeout_s, recording)
    recording.run_twice(runner, suite.list_test_files())
    return recording.fill_part(suite.part, sources, passing=runner.passing_cases)


class _FileRunner(_Runner):
    """Runs a suite in which each "test" is a whole file of test cases. A file passes if any of its cases does."""

    second_pass_job_size = FILES_PER_START

    def __init__(self, suite: FileSuite, sources: Sources, timeout_s: float, recording: Recording) -> None:
        self.passing_cases: dict[str, list[str]] = {}
        """For each file, the names of the cases that have passed in every run of it."""
        self._functions = sources.functions
        self._timeout_s = timeout_s
        self._recording = recording
        self._instrumented_texts = _instrument_sources(suite, sources)

    def run_job(self, worker: Suite, tests: list[str]) -> dict[str, Any]:
        assert isinstance(worker, FileSuite)
        report = worker.run_files(tests, self._instrumented_texts, limit_s=self._timeout_s * len(tests))
        lines = _list_lines(self._functions[number] for number in report.counted)

        results: list[tuple[Recorded, list[TestResult]]] = []
        for file in tests:
            cases = [case for case in report.tests if case.file == file]
            if len(tests) > 1 and not cases:  # another file may have crashed the runner, so retry this one alone
                results += self.run_job(worker, [file])["files"]
                continue

            status = report.ending or r.TESTS_FAILED  # until `_summarise_file` finds a passing case
            file_result = Recorded(file, status, message=report.explain_failure(), seconds=report.cpu_s, lines=lines)
            results.append((file_result, cases))
        return {"files": results}

    def read_results(self, job_result: dict[str, Any]) -> Iterator[Recorded]:
        for file_result, cases in job_result["files"]:
            yield self._summarise_file(Recorded(*file_result), [TestResult(*fields) for fields in cases])

    def prepare_second_pass(self) -> None:
        """Use the original sources from now on."""
        self._instrumented_texts = {}

    def _summarise_file(self, file_result: Recorded, cases: list[TestResult]) -> Recorded:
        """Update the file's `passing_cases`, and return its result, as passed if any remain."""
        file = file_result.test
        passed = Counter(case.name for case in cases if case.status == r.PASSED)
        is_first_success = passed and file not in self.passing_cases
        if is_first_success:
            for case in cases:
                if case.status != r.PASSED:
                    failure = Recorded(f"{file}: {case.name}", case.status, case.message, seconds=0.0, lines={})
                    self._recording.drop(failure)

        passed_before = Counter(self.passing_cases.pop(file, passed))
        always_passed = sorted((passed & passed_before).elements())
        if not always_passed:
            return file_result
        self.passing_cases[file] = always_passed
        return file_result._replace(status=r.PASSED)


def _instrument_sources(suite: FileSuite, sources: Sources) -> dict[str, str]:
    """Return path → text, in which each function reports its number when it is called."""
    counters: dict[str, dict[int, int]] = defaultdict(dict)
    for number, function in enumerate(sources.functions):
        line_before_body = function.body[0] - 1
        counters[function.path][line_before_body] = number
    return {path: suite.add_counters(sources.parse(path).text, numbers) for path, numbers in counters.items()}


def _list_lines(functions: Iterable[Function]) -> dict[str, list[int]]:
    """Return the line numbers of the functions' bodies, by file."""
    lines: dict[str, list[int]] = defaultdict(list)
    for function in functions:
        lines[function.path] += range(function.body[0], function.body[1] + 1)
    return lines
