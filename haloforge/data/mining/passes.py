"""Runs a pass over a project's tests as short jobs on several cores. Each result is saved, so Ctrl-C loses little."""

from __future__ import annotations

import queue
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

from haloforge.core.files import RowFile
from haloforge.judge.api.projects import Suite

FIRST_JOB_TESTS = 25
JOB_S = 5.0
"""A job's target time."""
SET_UP_MULTIPLE = 10.0
"""A job should take at least this multiple of its first test's time, which includes the shared set-up."""
ALONE_S = 3.0
"""More workers join only after this many seconds, because each must import the tests first."""
Job = Callable[[Suite, list[str]], dict[str, Any]]
"""Runs tests and returns a JSON-serialisable result. Its optional `seconds` lists each test's duration."""


class Passes:
    """Runs passes over the tests of the part `name`, reusing the jobs that an interrupted command left in `journal`."""

    def __init__(self, suite: Suite, journal: RowFile, name: str, workers: int) -> None:
        self.suites = [suite]
        """One suite per worker. The first belongs to the caller."""
        self._journal = journal
        self._name = name
        self._workers = workers

    def run(
        self, pass_name: str, tests: list[str], job: Job, max_tests: int, is_parallel: bool
    ) -> Iterator[dict[str, Any]]:
        """Run the pass named `pass_name` in jobs of up to `max_tests` tests, and yield each job's result as it ends."""
        # Replay the jobs that an interrupted command finished.
        remaining = dict.fromkeys(tests)
        for row in self._journal.read():
            if row["pass"] == [self._name, pass_name] and remaining.keys() >= set(row["tests"]):
                yield row["result"]
                for test in row["tests"]:
                    del remaining[test]

        waiting = list(remaining)
        size = min(max_tests, FIRST_JOB_TESTS)
        finished_jobs: queue.Queue[tuple[Suite, list[str], Any]] = queue.Queue()
        idle = self.suites[::-1] if is_parallel else self.suites[:1]
        running_jobs = 0
        start_time = time.monotonic()
        while waiting or running_jobs:
            # Give the next job to an idle worker, adding a worker if the pass takes long.
            takes_long = time.monotonic() - start_time > ALONE_S
            may_grow = is_parallel and takes_long and len(self.suites) < self._workers
            if waiting and may_grow and not idle:
                idle.append(self._add_worker())
            if waiting and idle:
                job_tests = waiting[:size]
                waiting = waiting[size:]
                running_jobs += 1
                # A daemon thread, so that Ctrl-C does not wait for a test.
                threading.Thread(target=_run_job, args=(job, idle.pop(), job_tests, finished_jobs), daemon=True).start()
                continue

            # Wait for a job to finish.
            try:
                suite, job_tests, result = finished_jobs.get(timeout=ALONE_S)
            except queue.Empty:
                continue
            if isinstance(result, BaseException):
                for _ in range(running_jobs - 1):  # wait for the other jobs, whose suites are about to be closed
                    finished_jobs.get()
                raise result

            idle.append(suite)
            running_jobs -= 1
            size = min(max_tests, _choose_size(result.get("seconds", []), size))
            self._journal.append({"pass": [self._name, pass_name], "tests": job_tests, "result": result})
            yield result

    def _add_worker(self) -> Suite:
        first = self.suites[0]
        suite = type(first)(first.project, first.part, first.level)
        self.suites.append(suite)
        return suite

    def close(self) -> None:
        while len(self.suites) > 1:
            self.suites.pop().close()


def _run_job(
    job: Job, suite: Suite, tests: list[str], finished_jobs: queue.Queue[tuple[Suite, list[str], Any]]
) -> None:
    try:
        finished_jobs.put((suite, tests, job(suite, tests)))
    except BaseException as e:  # `run` raises it
        finished_jobs.put((suite, tests, e))


def _choose_size(seconds: list[float], previous_size: int) -> int:
    """Return how many tests the next job should have, from the test durations of the last one."""
    if len(seconds) < 2:
        return previous_size

    first_s, *later_s = seconds
    seconds_per_test = max(1e-6, sum(later_s) / len(later_s))
    target_s = max(JOB_S, SET_UP_MULTIPLE * first_s)
    return max(2, int(target_s / seconds_per_test))
