"""Reruns a project's recorded tests on its unchanged code, after its environment has changed.

That code is each task's reference, so a task stays valid as long as its tests pass. A test runs once for all its tasks.
"""

from __future__ import annotations

import contextlib
import json
import logging
import threading
from collections.abc import Iterable, Iterator
from pathlib import Path

from haloforge.core import paths
from haloforge.core.records import PASSED, REFERENCE_CPU_S
from haloforge.judge.kinds.project.stored import (
    Part,
    describe_change,
    digest_versions,
    read_project,
    read_versions,
)
from haloforge.judge.kinds.project.suites import SuitePool
from haloforge.judge.kinds.project.suites.base import Suite, compute_time_limit

log = logging.getLogger("haloforge")


class Rechecker:
    """Reruns tests. Only passes are cached on disk, since a failure may have causes other than package versions."""

    def __init__(self, suites: SuitePool) -> None:
        self._suites = suites
        self._passes: dict[Path, dict[str, bool]] = {}
        self._lock = threading.Lock()

    def find_failing(
        self, stored: str, part: Part, numbers: Iterable[int], level: str, always: bool = False
    ) -> list[int]:
        """Return the numbers of the given tests that fail now. Raises SuiteBroken if the suite does not start.

        Args:
            stored: the path of the project's archive.
            always: run the tests even if the package versions are the recorded ones.
        """
        versions = read_versions(part)
        if versions == part.environment.versions and not always:
            return []

        project = read_project(stored)
        numbers = sorted(numbers)
        name = f"{Path(stored).stem}-{project.parts.index(part)}-{digest_versions(versions)}.passed"
        file = paths.home() / "cache" / "projects" / name

        with self._lock:
            if file not in self._passes:
                self._passes[file] = dict.fromkeys(_read_passes(file), True)
            passes = self._passes[file]
            unchecked = [number for number in numbers if part.tests[number] not in passes]
            if unchecked:
                if not (passes or always):
                    change = describe_change(part.environment.versions, versions)
                    log.info("running the tests of %s again: %s", project.name, change)
                with self._suites.borrow(project, part, level) as suite:
                    failing = set(_list_failing(suite, unchecked))
                passes |= {part.tests[number]: number not in failing for number in unchecked}
                _add_passes(file, [part.tests[number] for number in unchecked if number not in failing])
        return [number for number in numbers if not passes[part.tests[number]]]


def _list_failing(suite: Suite, numbers: list[int]) -> Iterator[int]:
    """Yield the failing tests. A run stops at its first failure, and that test is retried alone."""
    part = suite.part

    def run(selected: list[int]) -> int | None:
        """Return the position of the test that ended the run, or None if all passed."""
        tests = [part.tests[number] for number in selected]
        result = suite.run(tests, None, compute_time_limit(part, selected, REFERENCE_CPU_S))
        if result.status == PASSED:
            return None
        return tests.index(result.failed) if result.failed in tests else 0

    missing_tests = set(suite.list_lost([part.tests[number] for number in numbers]))
    yield from (number for number in numbers if part.tests[number] in missing_tests)

    remaining = [number for number in numbers if part.tests[number] not in missing_tests]
    while remaining:
        failed_index = run(remaining)
        if failed_index is None:
            return
        if run([remaining[failed_index]]) is not None:
            yield remaining[failed_index]
        remaining = remaining[failed_index + 1 :]


def _read_passes(file: Path) -> Iterator[str]:
    with contextlib.suppress(OSError, ValueError):
        for line in file.read_text().splitlines():
            with contextlib.suppress(ValueError, TypeError):
                yield from map(str, json.loads(line))


def _add_passes(file: Path, tests: list[str]) -> None:
    with contextlib.suppress(OSError):
        file.parent.mkdir(parents=True, exist_ok=True)
        with file.open("a") as stream:
            stream.write(json.dumps(tests) + "\n")
