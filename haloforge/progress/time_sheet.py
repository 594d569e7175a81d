"""Accounts for a run's wall-clock time. Each second is counted once, even if parts of the run overlap."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Literal, get_args

Part = Literal["base_model", "generate", "swap", "proofs", "train", "evaluate", "wait", "start", "stop"]
"""Overlapping time counts for the part that comes first here. So `wait` is the time in which only verifiers work."""
PARTS: tuple[Part, ...] = get_args(Part)
WALL_CLOCK = "wall_clock"


class TimeSheet:
    """Seconds by part. Time that no part claims is not booked, so the sum shows how complete the sheet is."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._began = self._booked_until = clock()
        self._active = Counter[Part]()
        self._rest: Part | None = "start"
        self._seconds: dict[str, float] = {}

    def book_remainder(self, part: Part | None) -> None:
        """From now on, book the time that no other part claims to this one. Initially that is `start`."""
        self._book()
        self._rest = part

    def carry_over(self, earlier: Mapping[str, float]) -> None:
        """Add the times that `read` returned when the run was last interrupted."""
        for name, seconds in earlier.items():
            self._seconds[name] = self._seconds.get(name, 0.0) + seconds

    @contextmanager
    def spend(self, part: Part) -> Iterator[None]:
        if not self._active[part]:
            self._book()
        self._active[part] += 1
        try:
            yield
        finally:
            if self._active[part] == 1:
                self._book()
            self._active[part] -= 1

    def read(self) -> dict[str, float]:
        """The parts that took any time, and the wall clock."""
        self._book()
        wall_clock_s = self._seconds.get(WALL_CLOCK, 0.0) + self._booked_until - self._began
        return {**{part: self._seconds[part] for part in PARTS if part in self._seconds}, WALL_CLOCK: wall_clock_s}

    def _book(self) -> None:
        since = self._booked_until
        self._booked_until = self._clock()
        active_parts = (part for part in PARTS if self._active[part])
        part = next(active_parts, self._rest)
        if part:
            self._seconds[part] = self._seconds.get(part, 0.0) + self._booked_until - since
