"""What a run's decisions achieve in simulated nights of ten hours, beside the aims.

    python -m benchmarks.bench_night [--nights 1000]

Rates come from the real decision functions on outcomes in memory. Times come from the real loop, for each size of file:
a healthy night, a healthy hour, a night with harmful references, and one with a collapse. The exit code is 1 if an aim
is missed.
"""

from __future__ import annotations

import argparse
import logging
import sys
import tempfile
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from statistics import fmean
from typing import NamedTuple

from benchmarks.night import learners
from benchmarks.night.in_memory import Outcome, simulate
from benchmarks.night.learners import HOUR, NIGHT_S, jump
from benchmarks.night.real_loop import play_night
from haloforge.core.cpus import count_cpus

SIZES = (200, 2000, 20_000)
AT_MOST = True
AT_LEAST = False


class Aim(NamedTuple):
    title: str
    unit: str
    is_upper_bound: bool
    small: float | None
    """The bound for 200 tasks."""
    large: float


AIMS = {
    "lost 10": Aim("a model that lost 10 points is selected", "%", AT_MOST, small=10, large=1),
    "lost 3": Aim("one that lost 3 points", "%", AT_MOST, small=None, large=12),
    "gained 5": Aim("a gain of 5 points is thrown away", "%", AT_MOST, small=20, large=3),
    "peak": Aim("points kept of a temporary 10-point peak", "", AT_LEAST, small=6, large=8),
    "healthy": Aim("a healthy run rolls back", "%", AT_MOST, small=10, large=10),
    "references": Aim("references worth 10 points are dropped", "%", AT_MOST, small=20, large=5),
    "gained 10": Aim('a gain of 10 points is called "Better"', "%", AT_LEAST, small=None, large=80),
    "no gain": Aim('no gain is called "Better"', "%", AT_MOST, small=3, large=3),
    "memorising": Aim("… with a learner that only memorises", "%", AT_MOST, small=3, large=3),
    "time used": Aim("time used", "%", AT_LEAST, small=90, large=90),
    "evaluation": Aim("… of which validation and test", "%", AT_MOST, small=15, large=15),
    "one hour": Aim("… and in a job of one hour", "%", AT_MOST, small=20, large=20),
    "harmful": Aim("time on harmful references", " h", AT_MOST, small=1, large=1),
    "collapse": Aim("time after a collapse", " h", AT_MOST, small=1, large=1),
}


def measure_rates(size: int, nights: int) -> dict[str, float]:
    def play(learner: learners.Learner, watches_rewards: bool = False) -> list[Outcome]:
        return simulate(learner, size, range(nights), watches_rewards)

    shares = {
        "lost 10": fmean(night.is_trained for night in play(jump(-0.10))),
        "lost 3": fmean(night.is_trained for night in play(jump(-0.03))),
        "gained 5": fmean(not night.is_trained for night in play(jump(0.05))),
        "peak": fmean(night.gain for night in play(learners.PASSING_PEAK)),
        "healthy": fmean(night.rollbacks > 0 for night in play(learners.HEALTHY, watches_rewards=True)),
        "references": fmean(night.has_dropped_references for night in play(learners.HELPFUL_REFERENCES)),
        "gained 10": fmean(night.is_called_better for night in play(jump(0.10))),
        "no gain": fmean(night.is_called_better for night in play(jump(0.0))),
        "memorising": fmean(night.is_called_better for night in play(learners.MEMORISING)),
    }
    return {name: 100 * share for name, share in shares.items()}


def measure_times(size: int) -> dict[str, float]:
    logging.getLogger("haloforge").setLevel(logging.ERROR)
    with tempfile.TemporaryDirectory() as scratch:
        healthy = play_night(learners.HEALTHY, size, Path(scratch, "healthy"))
        short = play_night(learners.HEALTHY, size, Path(scratch, "short"), seconds=HOUR)
        # These two end sooner, because what they measure is over by then. Five hours still leave the sets whole.
        harmful = play_night(learners.HARMFUL_REFERENCES, size, Path(scratch, "harmful"), seconds=5 * HOUR)
        collapsing = play_night(learners.COLLAPSING, size, Path(scratch, "collapsing"), seconds=5 * HOUR)

    return {
        "time used": 100 * healthy.seconds / NIGHT_S,
        "evaluation": 100 * healthy.validation_and_test_s / healthy.seconds,
        "one hour": 100 * short.validation_and_test_s / short.seconds,
        "harmful": harmful.references_s / HOUR,
        "collapse": collapsing.broken_s / HOUR,
    }


def describe_further_learners(size: int, nights: int) -> dict[str, str]:
    described = {}
    for name, learner in learners.FURTHER_LEARNERS.items():
        outcomes = simulate(learner, size, range(nights))
        gain = 100 * fmean(night.gain for night in outcomes)
        described[name] = f"{gain:+.1f}, {fmean(night.is_called_better for night in outcomes):.0%}"
    return described


def print_aims(figures: dict[int, dict[str, float]]) -> int:
    """Print the table, and return the number of aims that are missed."""
    print(f"| simulated, ten hours | {' | '.join(f'{size:,} tasks' for size in SIZES)} |\n|---|--:|--:|--:|")
    missed = 0
    for name, aim in AIMS.items():
        cells = []
        for size in SIZES:
            value = figures[size][name]
            bound = aim.small if size == SIZES[0] else aim.large
            cell = f"{value:.1f}{aim.unit}"
            if bound is not None:
                is_met = value <= bound if aim.is_upper_bound else value >= bound
                missed += not is_met
                cell += f" ({'≤' if aim.is_upper_bound else '≥'} {bound:g}{'' if is_met else ', MISSED'})"
            cells.append(cell)
        print(f"| {aim.title} | {' | '.join(cells)} |")
    return missed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nights", type=int, default=1000, help="seeded nights for each rate")
    nights = parser.parse_args().nights

    with ProcessPoolExecutor(count_cpus()) as pool:
        rates = {size: pool.submit(measure_rates, size, nights) for size in SIZES}
        times = {size: pool.submit(measure_times, size) for size in SIZES}
        further = {size: pool.submit(describe_further_learners, size, nights) for size in SIZES}

    missed = print_aims({size: rates[size].result() | times[size].result() for size in SIZES})
    print('\nWithout aims: the mean gain of the selected model, in points, and how often it is called "Better".\n')
    for name in learners.FURTHER_LEARNERS:
        print(f"| {name} | {' | '.join(further[size].result()[name] for size in SIZES)} |")
    sys.exit(1 if missed else 0)


if __name__ == "__main__":
    main()
