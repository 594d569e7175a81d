"""A clock for work that overlaps."""

from __future__ import annotations

import time


class BusyClock:
    """Counts the seconds during which at least one `with` block is active. Overlaps count once."""

    def __init__(self) -> None:
        self._finished_s = 0.0
        self._active = 0
        self._busy_since = 0.0

    def __enter__(self) -> BusyClock:
        if self._active == 0:
            self._busy_since = time.monotonic()
        self._active += 1
        return self

    def __exit__(self, *_: object) -> None:
        self._active -= 1
        if self._active == 0:
            self._finished_s += time.monotonic() - self._busy_since

    @property
    def seconds(self) -> float:
        return self._finished_s + (time.monotonic() - self._busy_since if self._active else 0.0)
