"""The reward for each status. All reward values of the built-in verifiers for programs are defined here."""

from __future__ import annotations

from enum import Enum

from haloforge.core import records as r


class RewardLevel(float, Enum):
    """The graded rewards for compiled languages."""

    FAILURE = 0.0
    COMPILE_WARNINGS = 0.3
    """`compiled`, but with warnings, where `warnings: penalise`."""
    COMPILE_CLEAN = 0.5
    RUNS_NO_CRASH = 0.7
    """Ran to its end: with wrong output, or without checks (`run_after_compile`)."""
    CORRECT_OUTPUT = 1.0


GCC: dict[str, float | None] = {
    **dict.fromkeys(r.BUILT, RewardLevel.COMPILE_CLEAN.value),
    r.PASSED: RewardLevel.CORRECT_OUTPUT.value,
    r.WRONG_ANSWER: RewardLevel.RUNS_NO_CRASH.value,
    **dict.fromkeys((r.COMPILE_ERROR, r.NO_CODE, r.VIOLATION), RewardLevel.FAILURE.value),
    **dict.fromkeys(r.UNDECIDED),
}
"""Status → reward for compiled languages, with or without checks."""


def gcc(status: str, passed: int, total: int) -> float | None:
    return GCC[status]


def execution(status: str, passed: int, total: int) -> float | None:
    """Return 0.5 for a program that builds, plus 0.5 times the share of cases passed."""
    reward = GCC[status]
    built = status in r.BUILT and total > 0
    return 0.5 + 0.5 * passed / total if built else reward


def tests(status: str, passed: int, total: int) -> float | None:
    """Return an all-or-nothing reward, or None if the status is undecided."""
    return None if status in r.UNDECIDED else float(status == r.PASSED)


def pytest(status: str, passed: int, total: int) -> float | None:
    """Return 1 if all tests pass, else half the share that passed."""
    gets_partial_credit = status in r.BUILT and status != r.PASSED and total > 0
    return 0.5 * passed / total if gets_partial_credit else tests(status, passed, total)
