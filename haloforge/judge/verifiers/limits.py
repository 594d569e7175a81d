"""Time limits of programs, and retries after idle timeouts."""

from __future__ import annotations

from collections.abc import Callable

from haloforge.judge import sandbox
from haloforge.judge.sandbox import Outcome


def compute_wall_limit_s(cpu_limit_s: float) -> float:
    """Return the seconds that a program with this CPU limit may idle (see Limits.wall_s)."""
    return cpu_limit_s + 2


def retry_if_idle(attempt: Callable[[], Outcome]) -> Outcome:
    """Run `attempt`, and retry once if it hits the wall limit: the machine may have stalled, on a disk for example."""
    outcome = attempt()
    return attempt() if outcome.ended_by == sandbox.WALL_LIMIT else outcome
