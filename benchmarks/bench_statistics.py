"""How often the interval and the paired test of `haloforge.stats` are right on simulated models, beside the aims.

    python -m benchmarks.bench_statistics [--trials 1000]

Each row is one set of tasks, and each cell has the worst of its scenarios. The exit code is 1 if an aim is missed.
"""

from __future__ import annotations

import argparse
import math
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from statistics import NormalDist
from typing import Literal, NamedTuple

import numpy as np

from haloforge.stats.comparison import compare_outcomes
from haloforge.stats.interval import estimate_mean
from haloforge.stats.outcomes import Outcome, make_outcomes
from haloforge.stats.paired_gain import Groups, Scores, estimate_gain

LUCK = 0.1
"""The share of a task's variance that differs between models. Equal models then differ on 14% of the tasks at most."""
CORRELATIONS = (0.3, 0.9)
"""The shares of a task's variance that it has in common with its group."""
SAMPLES = 4
TESTS_PER_TRIAL = 10
"""The test is far cheaper than an interval, and its aim leaves less room for chance, so it gets more trials."""

MAX_FALSE_ALARMS = 0.06
MIN_COVERAGE = 0.92
MAX_POWER_GAP = 0.03
MAX_WIDTH = 1.2


class TaskSet(NamedTuple):
    tasks: int
    groups: int | None = None
    is_uneven: bool = False
    """Whether the k-th group gets a share of the tasks in proportion to 1 / k."""

    def describe(self) -> str:
        if self.groups is None:
            return f"{self.tasks:,} | none"
        return f"{self.tasks:,} | {self.groups}, {'uneven' if self.is_uneven else 'even'}"

    def assign_groups(self) -> Groups:
        count = self.groups or self.tasks
        weights = 1 / np.arange(1, count + 1) if self.is_uneven else np.ones(count)
        sizes = 1 + np.floor((self.tasks - count) * weights / weights.sum()).astype(int)
        sizes[0] += self.tasks - sizes.sum()
        return np.repeat(np.arange(count), sizes)


TASK_SETS = (
    *(TaskSet(tasks) for tasks in (20, 50, 200, 500, 2000)),
    TaskSet(20, 10),
    TaskSet(20, 10, is_uneven=True),
    TaskSet(200, 10),
    TaskSet(200, 10, is_uneven=True),
    TaskSet(200, 50, is_uneven=True),
    TaskSet(2000, 10),
    TaskSet(2000, 10, is_uneven=True),
    TaskSet(2000, 500),
)


class Model(NamedTuple):
    kind: Literal["greedy", "sampled", "reward"]
    """A task's score is 0 or 1, the share of SAMPLES samples that pass, or a skewed reward without an upper limit."""
    mean: float
    """The true mean score."""


MODELS = (
    *(Model("greedy", rate) for rate in (0.02, 0.1, 0.5, 0.85)),
    Model("sampled", 0.3),
    Model("reward", 2.0),
)


@dataclass
class Scenario:
    """Draws tasks, and the scores of two models on them."""

    model: Model
    groups: Groups
    correlation: float
    rng: np.random.Generator

    def draw_pair(self, gain: float) -> tuple[Scores, Scores]:
        """Return the scores of the model, and of one that is better by `gain`."""
        difficulty = self._draw_normal()
        return self._score(self.model.mean, difficulty), self._score(self.model.mean + gain, difficulty)

    def _draw_normal(self) -> Scores:
        of_group = self.rng.standard_normal(self.groups[-1] + 1)[self.groups]
        of_task = self.rng.standard_normal(len(self.groups))
        return math.sqrt(self.correlation) * of_group + math.sqrt(1 - self.correlation) * of_task

    def _score(self, mean: float, difficulty: Scores) -> Scores:
        hardness = math.sqrt(1 - LUCK) * difficulty + math.sqrt(LUCK) * self._draw_normal()
        if self.model.kind == "reward":
            return mean * np.exp(-hardness / 2 - 1 / 8)  # the lognormal factor has the mean 1

        skill = NormalDist().inv_cdf(mean)
        if self.model.kind == "greedy":
            return (hardness < skill).astype(float)
        of_samples = (hardness + self.rng.standard_normal((SAMPLES, len(hardness)))) / math.sqrt(2)
        return np.asarray((of_samples < skill).mean(axis=0))


@cache
def compute_mcnemar_p(won: int, lost: int) -> float:
    """Return the p-value of McNemar's exact test, which is the yardstick for the power."""
    tail = sum(math.comb(won + lost, count) for count in range(min(won, lost) + 1))
    return min(1.0, 2 * tail / (1 << (won + lost)))


def compute_wilson_width(rate: float, tasks: int) -> float:
    """Return the width of Wilson's 95% interval, which is the yardstick for the width."""
    z = 1.96
    return 2 * z * math.sqrt(tasks * rate * (1 - rate) + z**2 / 4) / (tasks + z**2)


def measure_false_alarms(scenario: Scenario, trials: int) -> float:
    alarms = 0
    for _ in range(trials):
        before, after = scenario.draw_pair(gain=0)
        alarms += estimate_gain(after, before, scenario.groups).is_significant
    return alarms / trials


def measure_coverage(scenario: Scenario, trials: int) -> tuple[float, float]:
    """Return how often the interval of the mean holds the true mean, and how often that of a gain the true gain."""
    true_gain = 0.1
    groups = dict(enumerate(scenario.groups.tolist()))

    def collect(scores: Scores) -> dict[int, Outcome]:
        return make_outcomes(dict(enumerate(scores.tolist())), groups)

    covered_means = 0
    covered_gains = 0
    for _ in range(trials):
        before, after = map(collect, scenario.draw_pair(true_gain))
        comparison = compare_outcomes(before, after)
        assert comparison is not None
        covered_means += _covers(estimate_mean(before.values()).interval, scenario.model.mean)
        covered_gains += _covers(comparison.interval, true_gain)
    return covered_means / trials, covered_gains / trials


def _covers(interval: tuple[float, float] | None, truth: float) -> bool:
    return interval is not None and interval[0] <= truth <= interval[1]


def measure_power_gap(scenario: Scenario, trials: int) -> float:
    """Return the largest difference from the power of McNemar's exact test, among small to large gains."""
    standard_error = math.sqrt(0.14 / len(scenario.groups))
    gaps = []
    for errors in (1, 2, 3, 4):
        gain = min(errors * standard_error, 0.99 - scenario.model.mean)
        surplus = 0
        for _ in range(trials):
            before, after = scenario.draw_pair(gain)
            surplus += estimate_gain(after, before, scenario.groups).is_significant
            surplus -= compute_mcnemar_p(int((after > before).sum()), int((after < before).sum())) < 0.05
        gaps.append(abs(surplus) / trials)
    return max(gaps)


def measure_width(tasks: int) -> float:
    """Return the largest ratio of the interval's width to Wilson's, over every number of solved tasks."""
    ratios = []
    for solved in range(tasks + 1):
        interval = estimate_mean([Outcome(float(task < solved), task) for task in range(tasks)]).interval
        assert interval is not None
        low, high = interval
        ratios.append((high - low) / compute_wilson_width(solved / tasks, tasks))
    return max(ratios)


class Row(NamedTuple):
    false_alarms: float
    mean_coverage: float
    gain_coverage: float
    power_gap: float | None
    width: float | None
    """The last two are None with groups, where the yardsticks do not apply."""

    @property
    def meets_aims(self) -> bool:
        return (
            self.false_alarms <= MAX_FALSE_ALARMS
            and min(self.mean_coverage, self.gain_coverage) >= MIN_COVERAGE
            and (self.power_gap or 0) <= MAX_POWER_GAP
            and (self.width or 0) <= MAX_WIDTH
        )

    def describe(self) -> str:
        cells = [f"{share:.1%}" for share in (self.false_alarms, self.mean_coverage, self.gain_coverage)]
        cells.append("" if self.power_gap is None else f"{100 * self.power_gap:.1f}")
        cells.append("" if self.width is None else f"{self.width:.2f}")
        return " | ".join(cells)


def measure_row(task_set: TaskSet, trials: int, models: Sequence[Model] = MODELS) -> Row:
    rng = np.random.default_rng([task_set.tasks, task_set.groups or 0, task_set.is_uneven])
    groups = task_set.assign_groups()
    correlations = CORRELATIONS if task_set.groups else (0.0,)
    scenarios = [Scenario(model, groups, correlation, rng) for model in models for correlation in correlations]

    false_alarms = max(measure_false_alarms(scenario, TESTS_PER_TRIAL * trials) for scenario in scenarios)
    mean_coverages, gain_coverages = zip(*(measure_coverage(scenario, trials) for scenario in scenarios), strict=True)
    if task_set.groups:
        return Row(false_alarms, min(mean_coverages), min(gain_coverages), power_gap=None, width=None)

    power_gap = max(measure_power_gap(scenario, trials) for scenario in scenarios if scenario.model.kind == "greedy")
    return Row(false_alarms, min(mean_coverages), min(gain_coverages), power_gap, measure_width(task_set.tasks))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--trials", type=int, default=1000, help="seeded trials for each scenario")
    trials = parser.parse_args().trials

    print("| tasks | groups | equal models differ | mean is covered | gain is covered | power gap, points | width |")
    print("|--:|---|--:|--:|--:|--:|--:|")
    coverage_aim = f"≥ {MIN_COVERAGE:.0%}"
    aims = [f"≤ {MAX_FALSE_ALARMS:.0%}", coverage_aim, coverage_aim, f"≤ {100 * MAX_POWER_GAP:g}", f"≤ {MAX_WIDTH}"]
    print(f"| aim | | {' | '.join(aims)} |")

    missed = 0
    for task_set in TASK_SETS:
        row = measure_row(task_set, trials)
        missed += not row.meets_aims
        print(f"| {task_set.describe()} | {row.describe()} |{'' if row.meets_aims else ' MISSED'}", flush=True)
    sys.exit(1 if missed else 0)


if __name__ == "__main__":
    main()
