"""Sizes the evaluations of `haloforge improve` to the machine's speed, leaving half of the time for training."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from statistics import fmean

from haloforge.core.errors import RunStopped
from haloforge.progress.listeners import format_duration

LEARNING_SHARE = 0.5
HELD_OUT_SHARE = 0.25
VALIDATION_SHARE = 0.12
"""The maximum shares of all tasks that go to the held-out set and to the validation set."""
SHORT_STEPS = 12
"""The number of steps that reuse the running engine, and so start quickly."""
MODEL_LOADS = 2
"""The number of steps that load the model again: training and export."""
OWN_MEASUREMENTS = 8
"""The number of evaluations on the user's tasks."""
HUMANEVAL_FACTOR = 3
"""A HumanEval task is assumed to cost as much as this many built-in tasks."""
MIN_BUSY_SHARE = 1 / 3
"""At least this share of an evaluation's time scales with the number of tasks, because each prompt needs a prefill."""
TRAINING_FACTOR = 2
"""Training on a task is assumed to cost this many times as much as answering it."""


@dataclass(frozen=True)
class Speed:
    """The timings of this machine, in seconds."""

    task_s: float
    """The time to generate and verify an answer to one of the user's tasks."""
    ordinary_task_s: float
    load_s: float
    """The start-up time of a step that loads the model."""
    step_s: float
    """The start-up time of a step that reuses the running engine."""
    tail_s: float = 0.0
    """The wait for the longest answer, which each evaluation on the user's tasks pays once."""


def divide_work(seconds: float, answer_tokens: Sequence[int]) -> tuple[float, float]:
    """Split a timing run's seconds into a part that scales with the tasks, and the wait for the longest answer."""
    longest = max(answer_tokens, default=0)
    busy_s = seconds * max(MIN_BUSY_SHARE, fmean(answer_tokens) / longest) if longest else seconds
    return busy_s, seconds - busy_s


def count_learnable_tasks(speed: Speed, duration_s: float) -> int:
    """Return how many tasks are worth making: those that can be trained on in time, and the held-out ones."""
    trainable_tasks = LEARNING_SHARE * duration_s / (TRAINING_FACTOR * speed.task_s)
    return math.ceil(trainable_tasks / (1 - HELD_OUT_SHARE - VALIDATION_SHARE))


@dataclass(frozen=True)
class Plan:
    """The number of tasks in each measurement."""

    held_out: int
    validation: int
    ordinary_reported: int
    ordinary_validation: int
    replay: int
    has_few_shot: bool = True
    task_s: float = field(default=0.0, compare=False)
    """The measured seconds per task of the user's, or 0 if unknown."""

    def estimate_seconds(self, speed: Speed) -> float:
        """Estimate the remaining time outside training, assuming one scaled adapter and two evaluated export files."""
        own_answers = (3 + 2 * self.has_few_shot) * self.held_out + 5 * self.validation
        ordinary_answers = 2 * HUMANEVAL_FACTOR * self.ordinary_reported + 3 * self.ordinary_validation + self.replay
        fixed_s = SHORT_STEPS * speed.step_s + MODEL_LOADS * speed.load_s + OWN_MEASUREMENTS * speed.tail_s
        return own_answers * speed.task_s + ordinary_answers * speed.ordinary_task_s + fixed_s


LARGEST = Plan(held_out=200, validation=80, ordinary_reported=40, ordinary_validation=40, replay=120)
SMALLEST = Plan(held_out=12, validation=8, ordinary_reported=8, ordinary_validation=8, replay=16, has_few_shot=False)
UNPLANNED = Plan(held_out=200, validation=80, ordinary_reported=40, ordinary_validation=0, replay=0)
"""The plan of a folder that was started without one. It has no replay."""


def make_plan(speed: Speed, tasks: int, spent_s: float, left_s: float) -> Plan:
    """Return the largest plan that leaves half of the whole time for learning, or else the smallest."""
    budget_s = (1 - LEARNING_SHARE) * (spent_s + left_s) - spent_s
    plans = [_scale_plan(percent / 100, tasks) for percent in range(100, -1, -1)]
    best_plan = next((plan for plan in plans if plan.estimate_seconds(speed) <= budget_s), plans[-1])
    return replace(best_plan, task_s=speed.task_s)


def require_time(speed: Speed, tasks: int, spent_s: float, left_s: float) -> None:
    """Raise RunStopped, suggesting a longer duration, if even the smallest plan would take over half of the time."""
    needed_s = (spent_s + _scale_plan(0, tasks).estimate_seconds(speed)) / (1 - LEARNING_SHARE)
    if needed_s > spent_s + left_s:
        raise RunStopped(
            f"this will not work in {format_duration(spent_s + left_s)}: a task takes {speed.task_s:.1f} s here, so "
            f"even the smallest evaluations would leave less than half of the time for training. Repeat the command "
            f"with --hours {math.ceil(1.1 * needed_s / 360) / 10:g} or more, or take a smaller --model"
        )


def _scale_plan(share: float, tasks: int) -> Plan:
    """Return `share` of the largest plan, but no less than the smallest, as far as the available tasks allow."""

    def scale(name: str, available: float = math.inf) -> int:
        largest: float = min(available, getattr(LARGEST, name))
        wanted: float = max(getattr(SMALLEST, name), share * largest)
        return math.ceil(min(available, wanted))

    return Plan(
        held_out=scale("held_out", HELD_OUT_SHARE * tasks),
        validation=scale("validation", VALIDATION_SHARE * tasks),
        ordinary_reported=scale("ordinary_reported"),
        ordinary_validation=scale("ordinary_validation"),
        replay=scale("replay", tasks / 2),
        has_few_shot=share >= 0.5,
    )
