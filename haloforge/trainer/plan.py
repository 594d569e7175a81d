"""Plans how many optimizer steps a training takes, and which samples each step sees.

Batch sizes count samples, whether or not they are packed into one row.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from math import ceil
from typing import Literal

from haloforge.core.records import TrainingExample
from haloforge.trainer.loss import CrossEntropy, Loss

MAX_MEASURED = 512
MIN_REPEATED_SHARE = 0.5
"""A prompt's samples train in the same step if that saves this share of the tokens. The price is less varied steps."""
LENGTH_WINDOW = 4
"""How many batches are sorted by length together. More would save little padding and make batches too uniform."""


@dataclass(frozen=True, slots=True)
class UpdatePlan:
    """The requested hyperparameters of a RAFT update or a whole SFT."""

    learning_rate: float
    epochs: int = 1
    batch_size: int = 8
    """The number of samples in a micro-batch."""
    gradient_accumulation_steps: int = 1
    min_steps: int = 8
    """Batches shrink, and then epochs are added, until there are this many optimizer steps. 0 changes nothing."""
    max_epochs: int = 4
    """The most epochs that `min_steps` may lead to."""
    warmup_ratio: float = 0.0
    scheduler: Literal["linear", "cosine", "constant"] = "linear"
    weight_decay: float = 0.0
    max_grad_norm: float = 1.0
    """0 disables gradient clipping."""
    packing: bool | Literal["auto"] = "auto"
    """Whether a batch's samples are concatenated into one row without padding. auto packs on a GPU only."""
    dataloader_num_workers: int = 0
    dataloader_pin_memory: bool = True
    """Pinned memory has an effect on a GPU only."""
    logging_steps: int = 10
    seed: int = 0
    measured_tokens: int | None = None
    """The loss before and after is measured on about this many tokens. None allows up to MAX_MEASURED examples."""
    number: int | None = None
    """The update's number within its cycle, from 1. The first starts an optimizer that the others continue, and its
    state is saved beside the weights. With None the optimizer is not kept, and the next three have no effect."""
    keeps_optimizer: bool = False
    """Whether a cycle's first update continues the optimizer too."""
    optimizer_warmup_steps: int = 0
    """The learning rate rises over this many first steps of an optimizer, whichever updates they fall in."""
    average_steps: int = 0
    """A running mean of the weights over about this many steps is saved beside them. With 0 there is none."""
    always_tiles: bool = False
    """Small passes get the tiled loss too, so that a tiny model can test its kernels."""
    loss: Loss = field(default_factory=CrossEntropy)


@dataclass(frozen=True, slots=True)
class CyclePart:
    """The place of an update in its cycle: it is update `number` of `count`, counted from 1."""

    number: int
    count: int
    min_steps: int = 0
    """The fewest optimizer steps of the whole cycle, if that is more than the plan's."""


def plan_part(plan: UpdatePlan, part: CyclePart) -> UpdatePlan:
    """Turn a whole cycle's plan into that of one update, with its share of the steps and a constant learning rate."""
    min_steps = ceil(max(plan.min_steps, part.min_steps) / part.count)
    measured = plan.measured_tokens and plan.measured_tokens // part.count
    even = replace(plan, scheduler="constant", warmup_ratio=0.0)
    return replace(even, number=part.number, min_steps=min_steps, measured_tokens=measured)


def select_measured(lengths: Sequence[int], plan: UpdatePlan) -> slice:
    """Select at least one example, evenly spaced, on which to measure the loss before and after training."""
    by_tokens = 1 if plan.measured_tokens is None else ceil(sum(lengths) / max(1, plan.measured_tokens))
    return slice(None, None, max(ceil(len(lengths) / MAX_MEASURED), by_tokens))


@dataclass(frozen=True, slots=True)
class StepPlan:
    """The batch size, epochs and steps that are really used, after `min_steps` has been applied."""

    batch_size: int
    accumulation: int
    epochs: int
    steps: int
    """The total number of optimizer steps."""
    warmup_steps: int
    notices: tuple[str, ...] = ()


def plan_steps(n_samples: int, plan: UpdatePlan) -> StepPlan:
    """Plan the steps, reaching `min_steps` by less accumulation first, then a smaller batch, then more epochs.

    Each changes only as far as needed, and with a notice. Warm-up takes at most a tenth of the steps. Accumulation
    continues across epochs, so steps = ceil(epochs × ceil(samples / batch) / accumulation).
    """
    assert n_samples > 0, "an update needs at least one sample"

    def steps(batch: int, accumulation: int, epochs: int) -> int:
        return ceil(epochs * ceil(n_samples / batch) / accumulation)

    batch = plan.batch_size
    accumulation = plan.gradient_accumulation_steps
    epochs = plan.epochs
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
    """Return the sample indices of each micro-batch for all epochs, in a seeded order.

    Each epoch is shuffled. Then every LENGTH_WINDOW batches are sorted by length together and shuffled again, which
    saves most of the padding.
    """
    rng = random.Random(seed)
    batch = steps.batch_size
    order = []
    for _ in range(steps.epochs):
        indices = rng.sample(range(len(lengths)), len(lengths))
        epoch = []
        for start in range(0, len(indices), LENGTH_WINDOW * batch):
            window = sorted(indices[start : start + LENGTH_WINDOW * batch], key=lambda i: lengths[i])
            cut = [window[i : i + batch] for i in range(0, len(window), batch)]
            epoch += rng.sample(cut, len(cut))
        order += epoch
    return order


def _list_groups(examples: Sequence[TrainingExample]) -> dict[tuple[int, ...], list[int]]:
    groups: dict[tuple[int, ...], list[int]] = {}
    for index, example in enumerate(examples):
        groups.setdefault(tuple(example.prompt_token_ids), []).append(index)
    return groups


def group_by_prompt(examples: Sequence[TrainingExample]) -> list[list[int]] | None:
    """Group the examples' indices by prompt, or return None if repeated prompts are too few of the tokens."""
    groups = _list_groups(examples)
    repeated = sum((len(prompt) - 1) * (len(members) - 1) for prompt, members in groups.items())
    total = sum(len(e.prompt_token_ids) + len(e.token_ids) for e in examples)
    return list(groups.values()) if repeated >= MIN_REPEATED_SHARE * total else None


def fit_groups(examples: Sequence[TrainingExample], plan: UpdatePlan) -> UpdatePlan:
    """Make `batch_size` count prompts if the examples have advantages, which only balance within their prompt."""
    if not any(example.logprobs for example in examples):
        return plan
    largest = max(map(len, _list_groups(examples).values()))
    return replace(plan, batch_size=plan.batch_size * largest, min_steps=0)


def order_whole_groups(examples: Sequence[TrainingExample], steps: StepPlan, seed: int) -> list[list[int]]:
    """Return micro-batches that divide no prompt's samples."""
    rng = random.Random(seed)
    groups = _list_groups(examples)
    count = ceil(len(examples) / steps.batch_size)
    epochs = (rng.sample([*groups.values()], len(groups)) for _ in range(steps.epochs))
    return [[index for group in shuffled[at::count] for index in group] for shuffled in epochs for at in range(count)]


def order_groups(groups: Sequence[Sequence[int]], steps: StepPlan, seed: int) -> list[list[int]]:
    """Return micro-batches like `order_batches`, but keep the samples of each group next to each other."""
    rng = random.Random(seed)
    order = []
    for _ in range(steps.epochs):
        indices = [index for group in rng.sample(groups, len(groups)) for index in group]
        order += [indices[at : at + steps.batch_size] for at in range(0, len(indices), steps.batch_size)]
    return order
