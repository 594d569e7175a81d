"""Runs a project's tests as they are: which pass in the sandbox, how long each takes, and which lines it reaches.

They run a second time, in reverse order. A test that fails, hangs or varies is dropped, and costs no other.
A pass runs in short jobs on several cores. Each job's result is kept, so Ctrl-C loses little.
"""

from __future__ import annotations

import queue
import re
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Any

from haloforge.core import records as r
from haloforge.core.files import RowFile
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

FIRST_JOB_TESTS = 25
JOB_S = 5.0
"""A job's target time."""
SET_UP_MULTIPLE = 10.0
"""A job's target time as a multiple of its first test, which pays for the shared set-up."""
ALONE_S = 3.0
"""Seconds before more workers join, because each must import the tests first."""
Job = Callable[[Suite, list[str]], dict[str, Any]]
"""Runs tests, and returns what JSON can hold. Its `seconds`, if any, are those of each test."""
_NEEDS_SERVER = re.compile(
    r"(?i)connection ?refused|network is unreachable|could not connect|name resolution|gaierror|dial (?:tcp|unix)"
    r"|ConnectionError|ECONNREFUSED|connection (?:failed|to server)|can't connect to"
)
_NAMES_DATABASE = re.compile(r"(?i)psycopg|asyncpg|postgres|mysql|mariadb|redis|mongo|\b(?:5432|3306|6379|27017)\b")
LEAST_IMPORT_S = 60.0
FILES_PER_START = 10
"""Test files per start of a Node test runner, which takes longer to start than most files take to run."""


class Passes:
    """Runs passes over the tests of the part `name`, reusing the jobs that an interrupted command left in `journal`."""

    def __init__(self, suite: Suite, journal: RowFile, name: str, workers: int) -> None:
        self.suites = [suite]
        """One suite per worker. The first belongs to the caller."""
        self._journal = journal
        self._name = name
        self._workers = workers

    def run(self, what: str, tests: list[str], job: Job, most: int, is_parallel: bool) -> Iterator[dict[str, Any]]:
        """Run the pass named `what` in jobs of at most `most` tests, and yield each job's result as it ends."""
        left = dict.fromkeys(tests)
        for row in self._journal.read():
            if row["pass"] == [self._name, what] and left.keys() >= set(row["tests"]):
                yield row["result"]
                for test in row["tests"]:
                    del left[test]
        waiting = list(left)
        size = min(most, FIRST_JOB_TESTS)
        ended: queue.Queue[tuple[Suite, list[str], Any]] = queue.Queue()
        idle = self.suites[::-1] if is_parallel else self.suites[:1]
        busy = 0
        began = time.monotonic()
        while waiting or busy:
            may_grow = is_parallel and len(self.suites) < self._workers and time.monotonic() - began > ALONE_S
            if waiting and may_grow and not idle:
                first = self.suites[0]
                self.suites.append(type(first)(first.project, first.part, first.level))
                idle.append(self.suites[-1])
            if waiting and idle:
                some = waiting[:size]
                waiting = waiting[size:]
                busy = busy + 1
                # A daemon, so that Ctrl-C waits for no test.
                threading.Thread(target=_do, args=(job, idle.pop(), some, ended), daemon=True).start()
                continue
            try:
                suite, some, result = ended.get(timeout=ALONE_S)
            except queue.Empty:
                continue
            if isinstance(result, BaseException):
                for _ in range(busy - 1):  # their suites are about to be closed
                    ended.get()
                raise result
            idle.append(suite)
            busy = busy - 1
            size = min(most, _choose_size(result.get("seconds", []), size))
            self._journal.append({"pass": [self._name, what], "tests": some, "result": result})
            yield result

    def close(self) -> None:
        while len(self.suites) > 1:
            self.suites.pop().close()


def _do(job: Job, suite: Suite, tests: list[str], ended: queue.Queue[tuple[Suite, list[str], Any]]) -> None:
    try:
        ended.put((suite, tests, job(suite, tests)))
    except BaseException as e:  # `run` raises it
        ended.put((suite, tests, e))


def _choose_size(seconds: list[float], before: int) -> int:
    if len(seconds) < 2:
        return before
    each_s = max(1e-6, sum(seconds[1:]) / len(seconds[1:]))
    return max(2, int(max(JOB_S, SET_UP_MULTIPLE * seconds[0]) / each_s))


@dataclass(frozen=True)
class Method:
    """How the tests of a kind of suite are recorded."""

    job: Job
    read: Callable[[dict[str, Any]], Iterable[Recorded]]
    """Extracts the test results from a job's result. Called in one thread, also for an earlier command's jobs."""
    most_tests: int = 1
    """The most tests in one job."""
    most_untraced: int | None = None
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

        Args: optional: tests that the owner does not run; their failures are not counted.
        """

        def run(what: str, some: list[str], most: int = method.most_tests) -> Iterator[Recorded]:
            for result in self.passes.run(what, some, method.job, most, method.is_parallel):
                yield from method.read(result)

        quiet = set(optional)
        self._stage.total = 2 * len(tests)
        self._numbers = {test: number for number, test in enumerate(tests)}
        failed = {recorded.test: recorded for recorded in run("first", tests) if not self._take(recorded)}

        # Another test may have left it a mess.
        again = [test for test, recorded in failed.items() if recorded.status == r.TESTS_FAILED and test not in quiet]
        for recorded in run("alone", again, most=1):
            failed[recorded.test] = recorded
            self._take(recorded, counts=False)
        for test in tests:
            if test not in self._seconds and test not in quiet:
                self.drop(failed[test])

        between()
        first_s = 0.0
        self._stage.total = len(tests) + len(self._seconds)
        passed = [test for test in reversed(tests) if test in self._seconds]
        for recorded in run("second", passed, method.most_untraced or method.most_tests):
            self._stage.done += 1
            if recorded.status == r.PASSED:
                first_s = max(first_s, recorded.seconds - self._seconds[recorded.test])
                self._seconds[recorded.test] = min(recorded.seconds, self._seconds[recorded.test])
            else:
                del self._seconds[recorded.test]
                if recorded.test not in quiet:
                    self.dropped.add(
                        "pass only sometimes, or only after other tests", f"{recorded.test}: {recorded.message}"
                    )
        return first_s

    def _take(self, recorded: Recorded, counts: bool = True) -> bool:
        self._stage.done += counts
        if recorded.status == r.PASSED:
            self._seconds[recorded.test] = recorded.seconds
            bit = 1 << self._numbers[recorded.test]
            for path, lines in recorded.lines.items():
                reached = self._reached[path]
                for line in lines:
                    reached[line] |= bit
        return recorded.status == r.PASSED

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
        gone = sorted((number for test, number in self._numbers.items() if test not in self._seconds), reverse=True)
        reach: dict[str, dict[str, str]] = {}
        for path in sorted(self._reached.keys() & set(sources.paths)):
            by_tests: dict[int, list[int]] = defaultdict(list)
            for line, bits in sorted(self._reached[path].items()):
                by_tests[bits].append(line)
            merged: dict[str, list[int]] = defaultdict(list)
            for bits, lines in by_tests.items():
                for number in gone:
                    bits = bits >> (number + 1) << number | bits & ((1 << number) - 1)
                if bits:
                    merged[f"{bits:x}"] += lines
            reach[path] = {bits: ",".join(map(str, lines)) for bits, lines in merged.items()}
        seconds = [round(self._seconds[test], 4) for test in tests]
        return replace(part, tests=tests, seconds=seconds, reach=reach, setup=part.setup | setup)


def record_part(suite: Suite, sources: Sources, test_s: float, recording: Recording) -> Part:
    """Record the suite's tests, and return its part with them. Raises SuiteBroken."""
    if isinstance(suite, CompiledSuite):
        return _record_compiled(suite, sources, test_s, recording)
    if isinstance(suite, FileSuite):
        return _record_files(suite, sources, test_s, recording)
    assert isinstance(suite, PythonSuite)
    suite.part = replace(suite.part, setup=suite.part.setup | {"import_s": max(test_s, LEAST_IMPORT_S)})
    return _record_python(suite, sources, test_s, recording)


def _record_python(suite: PythonSuite, sources: Sources, test_s: float, recording: Recording) -> Part:
    events = suite.discover()
    found: Event = next((event for event in events if "tests" in event), {})
    setup: dict[str, object] = {}
    if not found:
        suite.part = replace(suite.part, setup=suite.part.setup | {"processes": len(events)})
        found = {"tests": [WHOLE_COMMAND], "doctests": [], "errors": {}}
    for file, error in found["errors"].items():
        recording.dropped.add("test files cannot be imported", f"{file}: {error}")

    tracing = {suite}
    is_first_pass = True

    def job(worker: Suite, some: list[str]) -> dict[str, Any]:
        assert isinstance(worker, PythonSuite)
        if is_first_pass and worker not in tracing:
            tracing.add(worker)
            worker.discover()

        job_events: list[Event] = []
        done = list(worker.record(some, test_s, job_events))
        return {"tests": done, "events": job_events, "seconds": [test.seconds for test in done]}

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
        hanging = [file for file, error in found["errors"].items() if HANGS in error]
        suite.part.setup.update(preload=modules, broken=hanging)
        is_first_pass = False

    tests = [*found["tests"], *found["doctests"]]
    setup["first_s"] = recording.run_twice(tests, found["doctests"], Method(job, read, TESTS_PER_JOB), preload)

    recording.modules = {path for event in events for path in event.get("modules", {}).values()}
    at_import = defaultdict(set)
    alive = defaultdict(set)
    for event in (event for event in events if "functions" in event):
        for path, lines in event["lines"].items():
            at_import[path].update(lines)
        for path, line in event["functions"]:
            alive[path].add(line)
    setup["at_import"] = {path: sorted(lines) for path, lines in sorted(at_import.items()) if path in sources.paths}
    setup["defined"] = {path: sorted(lines) for path, lines in sorted(alive.items()) if path in sources.paths}
    return recording.complete(suite.part, sources, **setup)


def _record_compiled(suite: CompiledSuite, sources: Sources, test_s: float, recording: Recording) -> Part:
    suite.open_builder()
    targets = suite.first_build.binaries
    for path, message in {path: message for path, _, message in reversed(suite.first_build.errors)}.items():
        recording.dropped.add("test files do not build", f"{path}: {message}")

    switches = Switches({path: sources.parse(path) for path in sources.paths}, dict.fromkeys(sources.functions, ()))
    if why := switches.install(suite, targets):
        raise SuiteBroken(f"{suite.project.name} does not build with the counters that record its tests: {why}")

    def job(_: Suite, tests: list[str]) -> dict[str, Any]:
        (test,) = tests
        began = time.monotonic()
        ran, (reached,) = suite.run_built(tests, TimeLimit(test_s, test_s), {REACHED_VARIABLE: REACHED}, read=[REACHED])
        lines = _list_lines(switches.functions[int(number)] for number in reached.split())
        return {"tests": [Recorded(test, ran.status, ran.message, time.monotonic() - began, lines)]}

    tests = [test for target in targets for test in suite.list_tests(target)]
    # Another worker would have to build it all again.
    recording.run_twice(tests, (), Method(job, _read_recorded, is_parallel=False), lambda: None)
    return recording.complete(suite.part, sources)


def _record_files(suite: FileSuite, sources: Sources, test_s: float, recording: Recording) -> Part:
    by_path: dict[str, dict[int, int]] = defaultdict(dict)
    for number, function in enumerate(sources.functions):
        by_path[function.path][function.body[0] - 1] = number
    texts = {path: suite.add_counters(sources.parse(path).text, lines) for path, lines in by_path.items()}
    passing: dict[str, list[str]] = {}

    def job(worker: Suite, files: list[str]) -> dict[str, Any]:
        assert isinstance(worker, FileSuite)
        report = worker.run_files(files, texts, test_s * len(files))
        results: list[tuple[Recorded, list[TestResult]]] = []

        lines = _list_lines(sources.functions[number] for number in report.counted)
        for file in files:
            tests = [test for test in report.tests if test.file == file]
            whole = Recorded(file, report.ending or r.TESTS_FAILED, report.explain_failure(), report.cpu_s, lines)
            if len(files) > 1 and not tests:  # another file may have ended the runner
                results += job(worker, [file])["files"]
            else:
                results.append((whole, tests))
        return {"files": results}

    def read(result: dict[str, Any]) -> Iterator[Recorded]:
        for whole, tests in result["files"]:
            yield take(Recorded(*whole), [TestResult(*fields) for fields in tests])

    def take(whole: Recorded, tests: list[TestResult]) -> Recorded:
        file = whole.test
        passed = Counter(test.name for test in tests if test.status == r.PASSED)
        if passed and file not in passing:
            for test in tests:
                if test.status != r.PASSED:
                    recording.drop(Recorded(f"{file}: {test.name}", test.status, test.message, seconds=0.0, lines={}))

        # A test counts only if it has passed in every run of its file.
        passed_before = Counter(passing.pop(file, passed))
        names = sorted((passed & passed_before).elements())
        if not names:
            return whole
        passing[file] = names
        return whole._replace(status=r.PASSED)

    recording.run_twice(suite.list_test_files(), (), Method(job, read, most_untraced=FILES_PER_START), texts.clear)
    return recording.complete(suite.part, sources, passing=passing)


def _read_recorded(result: dict[str, Any]) -> Iterator[Recorded]:
    return (Recorded(*fields) for fields in result["tests"])


def _list_lines(functions: Iterable[Function]) -> dict[str, list[int]]:
    """Return the line numbers of the functions' bodies, by file."""
    lines: dict[str, list[int]] = defaultdict(list)
    for function in functions:
        lines[function.path] += range(function.body[0], function.body[1] + 1)
    return lines
