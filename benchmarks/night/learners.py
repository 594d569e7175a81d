"""Learners whose true skill is known, the files that they learn from, and the machine that they run on.

A model solves a task if its skill exceeds the task's difficulty plus some luck. The luck is such that two equally good
models differ on 13% of the tasks, as real checkpoints did. The curves are assumed: they show what the rules do,
not what a real model does, and they cannot choose a learning rate.
"""

from __future__ import annotations

import math
import random
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache
from statistics import NormalDist

import numpy as np
from numpy.typing import NDArray

from haloforge.config import RaftConfig
from haloforge.core.records import Case, Task
from haloforge.jobs.preparation.split import add_test_set, draw_split, separate_validation
from haloforge.run.folders.statistics import Split
from haloforge.run.loop.update_planning import decide_update_size

HOUR = 3600
NIGHT_S = 10 * HOUR
ANSWER_S = 0.6
"""The seconds of one answer, and of training on one."""
NIGHT_SAMPLES = 37_000
"""About this many samples fit into the night."""
START_SKILL = 0.5
GREEDY_LUCK = 0.082
SAMPLED_LUCK = 0.15
"""The shares of an outcome's variance that are luck."""


@dataclass(frozen=True)
class Progress:
    """What a set of weights has been trained on."""

    references: int = 0
    samples: float = 0.0
    """Each counts by its share of the first learning rate."""
    is_broken: bool = False


@dataclass(frozen=True)
class Learner:
    gain: Callable[[Progress], float]
    """The true gain over the starting model, once anything is trained."""
    has_references: bool = False
    memorises: bool = False
    """It solves each task whose problem is in training, in any wording. Its file has three wordings of each."""
    share_that_learns: float = 1.0
    """Only this share of the tasks is of the kind that gains."""
    reference_s: float = ANSWER_S
    breaks_at_s: float = math.inf
    """The first training after this moment breaks the model."""

    def get_gain(self, progress: Progress) -> float:
        if progress.is_broken:
            return 0.03 - START_SKILL
        return 0.0 if progress == Progress() else self.gain(progress)


def jump(gain: float) -> Learner:
    """A learner whose change is complete at the first validation."""
    return Learner(lambda _: gain)


def _rise(progress: Progress) -> float:
    return 0.1 * (1 - math.exp(-progress.samples / 5000))


def _peak(progress: Progress) -> float:
    return float(np.interp(progress.samples / NIGHT_SAMPLES, [1 / 12, 5 / 12, 1], [0.03, 0.1, -0.1]))


def _harm_by_references(progress: Progress) -> float:
    """The first 256 references do nothing, and the next 2,000 cost 20 points."""
    return _rise(progress) - 0.2 * min(1, max(0, progress.references - 256) / 2000)


HEALTHY = Learner(_rise)
PASSING_PEAK = Learner(_peak)
HELPFUL_REFERENCES = Learner(lambda progress: 0.1 * (progress.references > 256), has_references=True)
HARMFUL_REFERENCES = Learner(_harm_by_references, has_references=True, reference_s=2.0)
COLLAPSING = Learner(_rise, breaks_at_s=2 * HOUR)
MEMORISING = Learner(lambda _: 0.0, memorises=True)
FURTHER_LEARNERS = {
    "slow: 3 points by the morning": Learner(lambda progress: 0.03 * progress.samples / NIGHT_SAMPLES),
    "gradually falling: 10 points by the morning": Learner(lambda progress: -0.1 * progress.samples / NIGHT_SAMPLES),
    "memorising, and 5 points worse at new problems": Learner(lambda _: -0.05, memorises=True),
    "several kinds: a tenth of the tasks gains 20 points": Learner(lambda _: 0.2, share_that_learns=0.1),
}


def solve(skill: float, difficulty: NDArray[np.float64], luck: NDArray[np.float64], share: float) -> NDArray[np.bool_]:
    """Return which tasks are solved. Difficulty and luck are standard normal, and `share` is the weight of luck."""
    return math.sqrt(1 - share) * difficulty + math.sqrt(share) * luck < NormalDist().inv_cdf(skill)


@dataclass(frozen=True)
class TaskFile:
    """A file of tasks as a job splits it, with the default settings for one GPU. An id is "problem-wording"."""

    config: RaftConfig
    split: Split
    training: dict[str, Task]
    validation: dict[str, Task]
    test: dict[str, Task]


@cache
def make_file(size: int, wordings: int = 1) -> TaskFile:
    """Make a file in which the wordings of a problem have nothing in common but their reference."""
    rng = random.Random(0)
    tasks = {}
    for number in range(size):
        problem, wording = divmod(number, wordings)
        text = " ".join(f"w{rng.randrange(5000)}" for _ in range(8))
        task = Task(f"{problem}-{wording}", text, "c", (Case("1", "1"),), reference=f"program {problem}")
        tasks[task.id] = task

    config = RaftConfig().with_values({"generation.batch_size": 64})
    split = draw_split(config, tasks, {})
    (test,) = add_test_set(split, tasks, {}).values()
    others = {id_: task for id_, task in tasks.items() if id_ not in test}
    training, validation = separate_validation(split, others, {})

    config = decide_update_size(config, len(training), False, None, gpu_engines=1, overlaps=True)
    return TaskFile(config, split, training, validation, test)


def parse_problem(task_id: str) -> int:
    return int(task_id.partition("-")[0])
