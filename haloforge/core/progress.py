"""Shows that a long pass over rows or tasks is going on."""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Iterable, Iterator, Sized
from dataclasses import dataclass

_log = logging.getLogger(__name__)

PROGRESS_EVERY_S = 5.0
MANY_ROWS = 3000
"""Passes over this many rows share one timer. Else a few passes of some seconds each would be one long silence."""


@dataclass
class _Timer:
    last_logged: float


_shared_timer = _Timer(-math.inf)


def log_progress[Item](rows: Iterable[Item], done: str, unit: str = "rows") -> Iterator[Item]:
    """Yield the rows, and log the progress every few seconds while the caller works through them.

    Args:
        done: what the line begins with, such as "tasks.jsonl: read".
    """
    total = len(rows) if isinstance(rows, Sized) else 0
    of_total = f" of {total:,}" if total else ""
    timer = _shared_timer if total >= MANY_ROWS else _Timer(time.monotonic())
    for number, row in enumerate(rows, start=1):
        yield row
        if time.monotonic() - timer.last_logged >= PROGRESS_EVERY_S:
            _log.info("%s %s%s %s", done, f"{number:,}", of_total, unit)
            timer.last_logged = time.monotonic()
