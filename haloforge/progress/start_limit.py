"""Ends the process if a job is still starting at its deadline.

A job keeps its deadline by cancelling its work. That cannot end a start, which may block in a download, in Ray or in
the import of a user's code. A start has no results to lose, and the leash ends the processes that it has begun.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from haloforge.config.deadline import Deadline
from haloforge.core.errors import RunStopped
from haloforge.progress.terminal import end_at_once

MIN_SECONDS = {"checking the inputs and fetching the model": 20.0, "starting its processes and loading the model": 90.0}
"""The steps of a start. Each gets this long even after the deadline, so that a very short job still has a result."""
CHECKING, LOADING = MIN_SECONDS
POLL_S = 1.0
"""A single long wait would not count the time that a laptop sleeps."""


@contextmanager
def limit_start(deadline: Deadline | None, step: str) -> Iterator[Callable[[], None]]:
    """Limit the time of the block. Yield a function that lifts the limit before the block ends."""
    has_started = threading.Event()

    def watch(limit: Deadline) -> None:
        while not has_started.wait(POLL_S):
            if limit.seconds_left <= 0:
                end_at_once(RunStopped(f"the time was up while haloforge was still {step}"))

    if deadline:
        limit = Deadline.after(max(deadline.seconds_left, MIN_SECONDS[step]))
        threading.Thread(target=watch, args=(limit,), name="start limit", daemon=True).start()
    try:
        yield has_started.set
    finally:
        has_started.set()
