"""Trains one arm's adapter: which rows each step has, and what the optimizer does with their gradient."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import Any

import torch
from torch.optim.swa_utils import get_ema_multi_avg_fn

from benchmarks.learning.forgetting.arms import Arm
from benchmarks.learning.forgetting.losses import Row, add_gradients
from haloforge.config import recipe
from haloforge.run.loop.replay import take_in_turn
from haloforge.trainer.callbacks import YOUNG_AVERAGE_PARTS

GetPool = Callable[[int], Sequence[Row]]
"""Returns the general rows from which the step with this number takes its own."""


def train(arm: Arm, model: Any, base: Any, library: Sequence[Row], get_pool: GetPool) -> int:
    """Train the model's adapter, and return the cost in passes of a token through a model, forward or backward."""
    steps = arm.count_steps(len(library))
    library_rows = repeat_shuffled(library, random.Random(arm.seed))
    weights = [weight for weight in model.parameters() if weight.requires_grad]
    optimizer = torch.optim.AdamW(weights, arm.rate, weight_decay=0.0, fused=True)
    schedule = torch.optim.lr_scheduler.LambdaLR(optimizer, lambda step: scale_rate(step, steps, arm.decays))
    averages = [weight.detach().clone() for weight in weights]

    token_passes = 0
    for step in range(steps):
        general = take_in_turn(get_pool(step), arm.general_rows, step, 1)
        taught = list(islice(library_rows, arm.batch - len(general)))
        held = []
        if arm.loss == "cross-entropy":
            taught += general
        else:
            held = general

        add_gradients(model, base, taught, held, arm.loss, arm.weight)
        torch.nn.utils.clip_grad_norm_(weights, 1.0)
        optimizer.step()
        schedule.step()
        optimizer.zero_grad()

        if not arm.decays:
            share = max(1 / recipe.AVERAGE_STEPS, YOUNG_AVERAGE_PARTS / (step + YOUNG_AVERAGE_PARTS))
            get_ema_multi_avg_fn(1 - share)(averages, weights, step)
        token_passes += 2 * sum(row.length for row in taught) + 3 * sum(row.length for row in held)

    if not arm.decays:
        for weight, average in zip(weights, averages, strict=True):
            weight.data.copy_(average)
    return token_passes


def scale_rate(step: int, steps: int, decays: bool) -> float:
    warmed = (step + 1) / recipe.WARMUP_STEPS
    ceiling = 1 - step / steps if decays else 1.0
    return min(warmed, ceiling)


def repeat_shuffled(rows: Sequence[Row], chance: random.Random) -> Iterator[Row]:
    while True:
        yield from chance.sample(rows, len(rows))
