"""Time limits of programs, and retries after idle timeouts."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.judge import sandbox
from haloforge.judge.sandbox import Outcome


def compute_wall_limit_s(cpu_limit_s: float) -> float:
    """Return the seconds that a program with this CPU limit may idle (see Limits.wall_s)."""
    return cpu_limit_s + 2


def retry_if_idle(attempt: Callable[[], Outcome]) -> Outcome:
    """Run `attempt`, and retry once if it hits the wall limit: the machine may have stalled, on a disk for example."""
    outcome = attempt()
    return attempt() if outcome.ended_by == sandbox.WALL_LIMIT else outcome


def compute_reference_limit(reference_s: float, multiple: float, floor_s: float) -> tuple[float, dict[str, Any]]:
    """Derive a CPU limit from the reference solution's run time. Return it, and metadata that records the derivation.

    `reference_s` is the reference solution's longest run; ProgramVerifier describes the other two.
    """
    limit_s = max(floor_s, multiple * reference_s)
    return limit_s, {"cpu_limit": {"s": limit_s, "reference_s": reference_s, "multiple": multiple, "floor_s": floor_s}}


def check_reference(multiple: float, floor_s: float) -> None:
    """Raise BadInput unless both values are positive and finite."""
    if not (0 < multiple < float("inf") and 0 < floor_s < float("inf")):
        raise BadInput(
            f"reference_multiple is {multiple} and reference_floor_s {floor_s}; both must be numbers above 0"
        )
