"""Confidence intervals and significance tests for shares of solved tasks."""

from __future__ import annotations

import math

Z_95 = 1.96


def compute_wilson_interval(share: float, count: int) -> tuple[float, float]:
    """Return the ends of Wilson's 95% interval, which has a width even if none or all of the tasks are solved."""
    weight = Z_95**2 / count
    half = math.sqrt(weight * share * (1 - share) + weight**2 / 4)
    return (share + weight / 2 - half) / (1 + weight), (share + weight / 2 + half) / (1 + weight)


def mcnemar(won: int, lost: int) -> float:
    """Return the p-value of McNemar's exact test: the chance of so uneven a split if both models were equally good."""
    n = won + lost
    # Sum the binomial coefficients C(n, 0) to C(n, min(won, lost)).
    tail_count = coefficient = 1
    for i in range(min(won, lost)):
        coefficient = coefficient * (n - i) // (i + 1)
        tail_count += coefficient
    return min(1.0, 2 * tail_count / 2**n)
