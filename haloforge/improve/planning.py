"""Sizes the measurements of `haloforge improve` by the machine's speed, so that half of the time is for learning."""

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
"""The largest shares of the tasks that are not trained on."""
SHORT_STEPS = 12
"""The steps that find the engine running."""
MODEL_LOADS = 2
"""The steps that load the model as the engine did: training and export."""
OWN_MEASUREMENTS = 8
"""The number of measurements that have the user's tasks."""
HUMANEVAL_FACTOR = 3
"""A task of HumanEval is taken to cost this many built-in ones."""
MIN_BUSY_SHARE = 1 / 3
"""At least this share of a measurement grows with its tasks, because each prompt must be read."""
TRAINING_FACTOR = 2
"""Training on a task is taken to cost this many times as much as answering it."""


@dataclass(frozen=True)
class Speed:
    """Measured seconds."""

    task_s: float
    """To answer and verify one of the user's tasks."""
    ordinary_task_s: float
    load_s: float
    """To start a step that must load the model."""
    step_s: float
    """To start a step that finds the engine running."""
    tail_s: float = 0.0
    """To wait for the longest answer to the user's tasks, once in each measurement."""


def divide_work(seconds: float, answer_tokens: Sequence[int]) -> tuple[float, float]:
    """Split a small measurement's seconds into those that grow with its tasks, and the wait for its longest answer."""
    longest = max(answer_tokens, default=0)
    busy_s = seconds * max(MIN_BUSY_SHARE, fmean(answer_tokens) / longest) if longest else seconds
    return busy_s, seconds - busy_s


def count_learnable_tasks(speed: Speed, duration_s: float) -> int:
    """Return how many tasks are worth making: those that can be trained on in time, and the held-out ones."""
    trained = LEARNING_SHARE * duration_s / (TRAINING_FACTOR * speed.task_s)
    return math.ceil(trained / (1 - HELD_OUT_SHARE - VALIDATION_SHARE))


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
    """The measured seconds of one of the user's tasks, or 0 if they are unknown."""

    def estimate_seconds(self, speed: Speed) -> float:
        """Estimate all that is left beside training, if one scaled adapter is tried and two files are measured."""
        own_answers = (3 + 2 * self.has_few_shot) * self.held_out + 5 * self.validation
        ordinary_answers = 2 * HUMANEVAL_FACTOR * self.ordinary_reported + 3 * self.ordinary_validation + self.replay
        fixed_s = SHORT_STEPS * speed.step_s + MODEL_LOADS * speed.load_s + OWN_MEASUREMENTS * speed.tail_s
        return own_answers * speed.task_s + ordinary_answers * speed.ordinary_task_s + fixed_s


LARGEST = Plan(200, 80, 40, 40, 120)
SMALLEST = Plan(12, 8, 8, 8, 16, has_few_shot=False)
UNPLANNED = Plan(200, 80, 40, 0, 0)
"""A folder that was begun without a plan goes on without replay."""


def make_plan(speed: Speed, tasks: int, spent_s: float, left_s: float) -> Plan:
    """Return the largest plan that leaves half of the whole time for learning, or else the smallest."""
    budget_s = (1 - LEARNING_SHARE) * (spent_s + left_s) - spent_s
    plans = [_scale_plan(percent / 100, tasks) for percent in range(100, -1, -1)]
    chosen = next((plan for plan in plans if plan.estimate_seconds(speed) <= budget_s), plans[-1])
    return replace(chosen, task_s=speed.task_s)


def require_time(speed: Speed, tasks: int, spent_s: float, left_s: float) -> None:
    """Raise RunStopped, with the time that would do, if even the smallest plan takes more than half of this one."""
    needed_s = (spent_s + _scale_plan(0, tasks).estimate_seconds(speed)) / (1 - LEARNING_SHARE)
    if needed_s > spent_s + left_s:
        raise RunStopped(
            f"this will not work in {format_duration(spent_s + left_s)}: a task takes {speed.task_s:.1f} s here, so "
            f"even the smallest measurements would leave less than half of the time for learning. Repeat the command "
            f"with --hours {math.ceil(1.1 * needed_s / 360) / 10:g} or more, or take a smaller --model"
        )


def _scale_plan(share: float, tasks: int) -> Plan:
    def scale(name: str, available: float = math.inf) -> int:
        return math.ceil(min(available, max(getattr(SMALLEST, name), share * min(available, getattr(LARGEST, name)))))

    return Plan(
        held_out=scale("held_out", HELD_OUT_SHARE * tasks),
        validation=scale("validation", VALIDATION_SHARE * tasks),
        ordinary_reported=scale("ordinary_reported"),
        ordinary_validation=scale("ordinary_validation"),
        replay=scale("replay", tasks / 2),
        has_few_shot=share >= 0.5,
    )
