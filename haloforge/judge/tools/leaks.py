"""Tells a process that leaks from one that is merely large."""

from __future__ import annotations

import psutil

STEP_BYTES = 64 * 2**20
STEP_FILES = 64
MAX_STEPS = 4
"""A tool may load a model or a table when it is first called. That is one step, whatever its size; a leak goes on."""


class LeakDetector:
    """Counts how often this process has been found a step larger than before, in memory or in open files."""

    def __init__(self) -> None:
        self._size = _measure_size()
        self._steps = 0

    def is_leaking(self) -> bool:
        size = _measure_size()
        if size >= self._size + 1:
            self._size = size
            self._steps += 1
        return self._steps > MAX_STEPS


def _measure_size() -> float:
    """Return the size of this process, in steps."""
    process = psutil.Process()
    return float(process.memory_info().rss / STEP_BYTES + process.num_fds() / STEP_FILES)
