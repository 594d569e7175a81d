"""Builds and runs a project's tests. Each language's suite implements the interface in base.py."""

from __future__ import annotations

import threading
import weakref
from collections.abc import Iterator
from contextlib import contextmanager

from haloforge.judge.kinds.project.stored import Part, Project
from haloforge.judge.kinds.project.suites.base import Suite
from haloforge.judge.languages import LANGUAGES, MINED

IDLE_PER_WORKER = 3


def find_suite(language: str) -> type[Suite]:
    return LANGUAGES[language].load(MINED[language].suite)


class SuitePool:
    """A pool of warm suites, which have already imported or built their tests. Any thread may borrow one.

    Args:
        most: how many idle suites are kept; each holds a project's tests in memory.
    """

    def __init__(self, most: int) -> None:
        self._most = most
        self._idle: list[Suite] = []
        self._lock = threading.Lock()
        weakref.finalize(self, _close_all, self._idle)

    @contextmanager
    def borrow(self, project: Project, part: Part, level: str) -> Iterator[Suite]:
        """Lend an idle suite of this part, or a new one at this sandbox level."""
        with self._lock:
            suite = next((idle for idle in reversed(self._idle) if idle.part is part), None)
            if suite is not None:
                self._idle.remove(suite)
        suite = suite or find_suite(part.language)(project, part, level)

        try:
            yield suite
        except BaseException:
            suite.close()
            raise

        with self._lock:
            self._idle.append(suite)
            oldest = [self._idle.pop(0)] if len(self._idle) > self._most else []
        _close_all(oldest)

    def close(self) -> None:
        with self._lock:
            _close_all(self._idle)


def _close_all(suites: list[Suite]) -> None:
    while suites:
        suites.pop().close()
