"""How many optimizer steps an update takes, and which samples each of them sees. Pure: no torch, no clock.

Batch sizes count samples, whether or not they are packed into one row.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from dataclasses import dataclass, replace
from math import ceil
from typing import Literal

MAX_MEASURED = 512
LENGTH_WINDOW = 4
"""Batches that are sorted by length among themselves. More saves little padding and makes batches of one kind."""


@dataclass(frozen=True, slots=True)
class UpdatePlan:
    """The wanted settings of one update: of a RAFT cycle or of a whole SFT."""

    learning_rate: float
    epochs: int = 1
    batch_size: int = 8
    """Samples per forward pass."""
    gradient_accumulation_steps: int = 1
    min_steps: int = 8
    """Optimizer steps that are reached by smaller batches and, failing that, more epochs. 0 leaves all as asked."""
    max_epochs: int = 4
    """Epochs that `min_steps` may raise `epochs` to."""
    warmup_ratio: float = 0.0
    scheduler: Literal["linear", "cosine", "constant"] = "linear"
    weight_decay: float = 0.0
    max_grad_norm: float = 1.0
    """0 does not clip."""
    packing: bool | Literal["auto"] = "auto"
    """Lay the samples of a batch end to end in one row, without padding. auto: on a GPU only."""
    dataloader_num_workers: int = 0
    dataloader_pin_memory: bool = True
    """Has an effect with a GPU only."""
    logging_steps: int = 10
    seed: int = 0
    measured_tokens: int | None = None
    """Examples of about so many tokens, with their prompts, are scored before and after; None: up to MAX_MEASURED."""
    number: int | None = None
    """Which of a cycle's small updates it is, from 1. The first begins a new optimizer, which the others continue; its
    state is written beside the weights. None: the update has an optimizer to itself."""


@dataclass(frozen=True, slots=True)
class CyclePart:
    """Which of a cycle's small updates one is."""

    number: int
    """From 1."""
    count: int
    """All that the cycle has."""


def plan_part(plan: UpdatePlan, part: CyclePart) -> UpdatePlan:
    """The plan of a small update, where `plan` is that of a whole cycle: its share of the steps, at an even rate."""
    min_steps, measured = ceil(plan.min_steps / part.count), plan.measured_tokens and plan.measured_tokens // part.count
    even = replace(plan, scheduler="constant", warmup_ratio=0.0)
    return replace(even, number=part.number, min_steps=min_steps, measured_tokens=measured)


def spread_measured(lengths: Sequence[int], plan: UpdatePlan) -> slice:
    """The examples that the loss before and after is of, evenly spread; one at least."""
    by_tokens = 1 if plan.measured_tokens is None else ceil(sum(lengths) / max(1, plan.measured_tokens))
    return slice(None, None, max(ceil(len(lengths) / MAX_MEASURED), by_tokens))


@dataclass(frozen=True, slots=True)
class StepPlan:
    """The steps that will be done, after `min_steps` has changed the plan."""

    batch_size: int
    accumulation: int
    epochs: int
    steps: int
    """Optimizer steps in all."""
    warmup_steps: int
    notices: tuple[str, ...] = ()


def plan_steps(n_samples: int, plan: UpdatePlan) -> StepPlan:
    """Reach `min_steps` optimizer steps: less accumulation first, then a smaller batch, then more epochs.

    Of each only as much as is needed, and each with a notice. Warm-up is at most a tenth of the steps.
    Micro-batches run on across the end of an epoch, so steps = ceil(epochs × ceil(samples / batch) / accumulation).
    """
    assert n_samples > 0, "an update needs at least one sample"

    def steps(batch: int, accumulation: int, epochs: int) -> int:
        return ceil(epochs * ceil(n_samples / batch) / accumulation)

    batch, accumulation, epochs = plan.batch_size, plan.gradient_accumulation_steps, plan.epochs
    notices = []
    while accumulation > 1 and steps(batch, accumulation, epochs) < plan.min_steps:
        accumulation -= 1
    if accumulation != plan.gradient_accumulation_steps:
        notices.append(f"gradient_accumulation_steps {plan.gradient_accumulation_steps} → {accumulation}")
    while batch > 1 and steps(batch, accumulation, epochs) < plan.min_steps:
        batch -= 1
    if batch != plan.batch_size:
        notices.append(f"batch_size {plan.batch_size} → {batch}")
    while epochs < plan.max_epochs and steps(batch, accumulation, epochs) < plan.min_steps:
        epochs += 1
    if epochs != plan.epochs:
        notices.append(f"epochs {plan.epochs} → {epochs}")
    total = steps(batch, accumulation, epochs)
    goal = f"to reach min_steps {plan.min_steps} with {n_samples} samples"
    notices = [f"{notice}, {goal}" for notice in notices]
    if total < plan.min_steps:
        notices.append(
            f"only {total} steps: {n_samples} samples in {epochs} epochs are too few for min_steps {plan.min_steps}"
        )
    warmup = min(round(plan.warmup_ratio * total), total // 10)
    return StepPlan(batch, accumulation, epochs, total, warmup, tuple(notices))


def order_batches(lengths: Sequence[int], steps: StepPlan, seed: int) -> list[list[int]]:
    """Micro-batches of sample indices for all epochs: each epoch every sample once, in an order that the seed gives.

    Shuffled first; then every LENGTH_WINDOW batches are sorted by length among themselves and shuffled again, which
    saves most of the padding without making batches of equal samples.
    """
    rng = random.Random(seed)
    batch, order = steps.batch_size, []
    for _ in range(steps.epochs):
        indices = rng.sample(range(len(lengths)), len(lengths))
        epoch = []
        for start in range(0, len(indices), LENGTH_WINDOW * batch):
            window = sorted(indices[start : start + LENGTH_WINDOW * batch], key=lambda i: lengths[i])
            cut = [window[i : i + batch] for i in range(0, len(window), batch)]
            epoch += rng.sample(cut, len(cut))
        order += epoch
    return order


def order_groups(groups: Sequence[Sequence[int]], steps: StepPlan, seed: int) -> list[list[int]]:
    """As `order_batches`, with the samples of each group one after the other."""
    rng, order = random.Random(seed), []
    for _ in range(steps.epochs):
        indices = [index for group in rng.sample(groups, len(groups)) for index in group]
        order += [indices[at : at + steps.batch_size] for at in range(0, len(indices), steps.batch_size)]
    return order
