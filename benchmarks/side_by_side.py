"""Several ways to judge the same answers, timed so that a loaded machine does not favour one of them.

All ways judge one answer before the next is looked at; a ratio compares two ways in the same round, and the median of
the rounds' ratios is what counts.
"""

from __future__ import annotations

import os
import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from benchmarks.bench_sandbox import cpu_s


def measured[Work](
    ways: dict[str, Callable[[Work], None]], works: Sequence[Work], rounds: int
) -> tuple[dict[str, list[float]], dict[str, list[float]]]:
    """(CPU ms per sample, samples per second) of each way, one figure per round."""
    cpu_ms: dict[str, list[float]] = {name: [] for name in ways}
    per_s: dict[str, list[float]] = {name: [] for name in ways}
    for _ in range(rounds):
        used, took = dict.fromkeys(ways, 0.0), dict.fromkeys(ways, 0.0)
        for number, work in enumerate(works):
            for name in list(ways) if number % 2 == 0 else list(reversed(ways)):
                before, start = cpu_s(), time.perf_counter()
                ways[name](work)
                took[name] += time.perf_counter() - start
                used[name] += cpu_s() - before
        for name in ways:
            cpu_ms[name].append(used[name] / len(works) * 1e3)
            per_s[name].append(len(works) / took[name])
    return cpu_ms, per_s


def ratio(above: Sequence[float], below: Sequence[float]) -> float:
    return statistics.median(a / b for a, b in zip(above, below, strict=True))


@contextmanager
def one_core() -> Iterator[None]:
    """This process, and what it starts meanwhile, has one core."""
    allowed = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(allowed)})
    try:
        yield
    finally:
        os.sched_setaffinity(0, allowed)
