"""`--until` and `--hours`: when a command is to be done."""

from __future__ import annotations

import logging
import math
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from datetime import datetime, timedelta

from haloforge.core.errors import BadInput

log = logging.getLogger("haloforge")


@dataclass(frozen=True)
class Deadline:
    at: float
    """Seconds on CLOCK_BOOTTIME, which cannot be set and keeps running while a laptop sleeps."""

    @classmethod
    def after(cls, seconds: float) -> Deadline:
        return cls(time.clock_gettime(time.CLOCK_BOOTTIME) + seconds)

    @property
    def seconds_left(self) -> float:
        return self.at - time.clock_gettime(time.CLOCK_BOOTTIME)

    def format_option(self) -> tuple[str, str]:
        """Return the flag that gives this deadline to another command."""
        return "--hours", f"{max(self.seconds_left / 3600, 0.001):.3f}"


class TimeIsUp(Exception):
    """A deadline has ended the work that was under way."""


@asynccontextmanager
async def keep_deadline(deadline: Deadline | None) -> AsyncIterator[None]:
    """Cancel the block at the deadline, if there is one, and raise TimeIsUp."""
    import asyncio

    try:
        async with asyncio.timeout(deadline.seconds_left if deadline else None) as timeout:
            yield
    except TimeoutError:
        if timeout.expired():
            raise TimeIsUp from None
        raise


def parse_deadline(until: str | None, hours: float | None, now: datetime | None = None) -> Deadline | None:
    """Return the deadline, if one is given, and log it. Raises BadInput.

    `until` means the next time that the local clock shows it. In a container that clock is often UTC.
    """
    if until is not None and hours is not None:
        raise BadInput("give --until or --hours, not both")

    now = now or datetime.now()
    if until is not None:
        hours = _count_hours(now, until)
    if hours is None:
        return None
    if not 0 < hours < math.inf:
        raise BadInput(f"--hours is {hours:g}; expected a number above 0")

    log.info("deadline in %.3g h (it is now %s)", hours, f"{now.astimezone():%H:%M %Z}")
    return Deadline.after(3600 * hours)


def _count_hours(now: datetime, until: str) -> float:
    for form in ("%H:%M", "%I:%M%p", "%I%p"):
        with suppress(ValueError):
            time_of_day = datetime.strptime(until.replace(" ", ""), form).time()
            end = datetime.combine(now, time_of_day)
            if end <= now:
                end += timedelta(days=1)
            return (end.timestamp() - now.timestamp()) / 3600
    raise BadInput(f"--until is {until!r}; expected a time of day such as 07:00 or 7am")
