"""`--until` and `--hours`: when a command is to be done."""

from __future__ import annotations

import math
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import datetime, timedelta

from haloforge.core.errors import BadInput


@dataclass(frozen=True)
class Deadline:
    at: float
    """By the clock that nobody can set, and that goes on while a laptop sleeps."""

    @classmethod
    def after(cls, seconds: float) -> Deadline:
        return cls(time.clock_gettime(time.CLOCK_BOOTTIME) + seconds)

    @property
    def seconds_left(self) -> float:
        return self.at - time.clock_gettime(time.CLOCK_BOOTTIME)

    def format_option(self) -> tuple[str, str]:
        """As another command takes it."""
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
    """None where neither is given. `until` means the next time that the local clock shows it. Raises BadInput."""
    if until is not None and hours is not None:
        raise BadInput("give --until or --hours, not both")
    if hours is not None:
        if not 0 < hours < math.inf:
            raise BadInput(f"--hours is {hours:g}; expected a number above 0")
        return Deadline.after(3600 * hours)
    if until is None:
        return None
    now = now or datetime.now()
    for form in ("%H:%M", "%I:%M%p", "%I%p"):
        try:
            end = datetime.combine(now, datetime.strptime(until.replace(" ", ""), form).time())
        except ValueError:
            continue
        return Deadline.after((end + timedelta(days=end <= now)).timestamp() - now.timestamp())
    raise BadInput(f"--until is {until!r}; expected a time of day such as 07:00 or 7am")
