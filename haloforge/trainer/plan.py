"""Plans how many optimizer steps a training takes, and which samples each step sees.

Batch sizes count samples, whether or not they are packed into one row.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from itertools import chain
from math import ceil
from typing import Literal

from haloforge.core.records import TrainingExample
from haloforge.trainer.loss import CrossEntropy, Loss

MAX_MEASURED = 512
"""The loss before and after a training is measured on at most this many examples."""
MIN_REPEATED_SHARE = 0.5
"""A prompt's samples train in the same step if sharing the prompt saves at least this share of the tokens.

The price is that each step sees fewer different prompts.
"""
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
    """The loss before and after is measured on about this many tokens. None allows up to MAX_MEASURED examples.
    An update with a `number` reports the losses of its steps instead."""
    number: int | None = None
    """The update's number within its cycle, from 1. The first update starts an optimizer that the others continue; its
    state is saved beside the weights. With None the optimizer is not kept, and the next three fields are ignored."""
    keeps_optimizer: bool = False
    """Whether a cycle's first update continues the optimizer too."""
    optimizer_warmup_steps: int = 0
    """The number of warm-up steps of a new optimizer. They may span several updates."""
    average_steps: int = 0
    """An exponential moving average of the weights over about this many steps is saved beside them. 0: none."""
    always_tiles: bool = False
    """Whether small passes use the tiled loss too, so that a tiny model can test its kernels."""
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
    return replace(plan, number=part.number, min_steps=min_steps, scheduler="constant", warmup_ratio=0.0)


def count_tokens(example: TrainingExample) -> int:
    return len(example.prompt_token_ids) + len(example.token_ids)


def select_measured(lengths: Sequence[int], plan: UpdatePlan) -> slice:
    """Select at least one example, evenly spaced, on which to measure the loss before and after training."""
    stride_for_examples = ceil(len(lengths) / MAX_MEASURED)
    stride_for_tokens = 1
    if plan.measured_tokens is not None:
        stride_for_tokens = ceil(sum(lengths) / max(1, plan.measured_tokens))
    return slice(None, None, max(stride_for_examples, stride_for_tokens))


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

    def count_steps(batch: int, accumulation: int, epochs: int) -> int:
        return ceil(epochs * ceil(n_samples / batch) / accumulation)

    batch = plan.batch_size
    accumulation = plan.gradient_accumulation_steps
    epochs = plan.epochs
    while accumulation > 1 and count_steps(batch, accumulation, epochs) < plan.min_steps:
        accumulation -= 1
    while batch > 1 and count_steps(batch, accumulation, epochs) < plan.min_steps:
        batch -= 1
    while epochs < plan.max_epochs and count_steps(batch, accumulation, epochs) < plan.min_steps:
        epochs += 1
    total = count_steps(batch, accumulation, epochs)

    notices = []
    for setting, requested, used in (
        ("gradient_accumulation_steps", plan.gradient_accumulation_steps, accumulation),
        ("batch_size", plan.batch_size, batch),
        ("epochs", plan.epochs, epochs),
    ):
        if used != requested:
            notices.append(
                f"{setting} {requested} → {used}, to reach min_steps {plan.min_steps} with {n_samples} samples"
            )
    if total < plan.min_steps:
        notices.append(
            f"only {total} steps: {n_samples} samples in {epochs} epochs are too few for min_steps {plan.min_steps}"
        )

    warmup_steps = min(round(plan.warmup_ratio * total), total // 10)
    return StepPlan(batch, accumulation, epochs, total, warmup_steps, tuple(notices))


def order_batches(lengths: Sequence[int], steps: StepPlan, seed: int) -> list[list[int]]:
    """Return the sample indices of each micro-batch for all epochs, in a seeded order.

    Each epoch is shuffled. Then every LENGTH_WINDOW batches are sorted by length together and shuffled again, which
    saves most of the padding.
    """
    rng = random.Random(seed)
    order = []
    for _ in range(steps.epochs):
        indices = rng.sample(range(len(lengths)), len(lengths))
        for window in cut_into_pieces(indices, LENGTH_WINDOW * steps.batch_size):
            window.sort(key=lambda index: lengths[index])
            batches = cut_into_pieces(window, steps.batch_size)
            order += rng.sample(batches, len(batches))
    return order


def cut_into_pieces[T](values: list[T], size: int) -> list[list[T]]:
    """Cut a list into consecutive pieces of `size`. The last may be shorter."""
    return [values[start : start + size] for start in range(0, len(values), size)]


def _list_groups(examples: Sequence[TrainingExample]) -> dict[tuple[int, ...], list[int]]:
    """Map each prompt's tokens to the indices of its examples."""
    groups: dict[tuple[int, ...], list[int]] = {}
    for index, example in enumerate(examples):
        groups.setdefault(tuple(example.prompt_token_ids), []).append(index)
    return groups


def _list_task_groups(examples: Sequence[TrainingExample]) -> list[list[int]]:
    """Group the examples' indices by task. Tasks may have equal prompt tokens, as with one question about many images.

    Replayed rows have no task, and are grouped by their prompts.
    """
    groups: dict[str | tuple[int, ...], list[int]] = {}
    for index, example in enumerate(examples):
        groups.setdefault(example.task_id or tuple(example.prompt_token_ids), []).append(index)
    return list(groups.values())


def group_by_prompt(examples: Sequence[TrainingExample]) -> list[list[int]] | None:
    """Group the examples' indices by prompt, or return None if sharing the prompts would save too few tokens."""
    groups = _list_groups(examples)
    saved_tokens = sum((len(prompt) - 1) * (len(members) - 1) for prompt, members in groups.items())
    total_tokens = sum(map(count_tokens, examples))
    return list(groups.values()) if saved_tokens >= MIN_REPEATED_SHARE * total_tokens else None


def fit_groups(examples: Sequence[TrainingExample], plan: UpdatePlan) -> UpdatePlan:
    """Make `batch_size` count tasks if the examples have advantages, which balance only within a task's group."""
    if not any(example.logprobs for example in examples):
        return plan
    largest = max(map(len, _list_task_groups(examples)))
    return replace(plan, batch_size=plan.batch_size * largest, min_steps=0)


def order_whole_groups(examples: Sequence[TrainingExample], steps: StepPlan, seed: int) -> list[list[int]]:
    """Return micro-batches that keep all samples of a task together."""
    rng = random.Random(seed)
    groups = _list_task_groups(examples)
    batch_count = ceil(len(examples) / steps.batch_size)

    order = []
    for _ in range(steps.epochs):
        shuffled = rng.sample(groups, len(groups))
        for number in range(batch_count):  # the groups are dealt to the batches like cards
            order.append(list(chain.from_iterable(shuffled[number::batch_count])))
    return order


def order_groups(groups: Sequence[Sequence[int]], steps: StepPlan, seed: int) -> list[list[int]]:
    """Return micro-batches like `order_batches`, but keep the samples of each group next to each other."""
    rng = random.Random(seed)
    order = []
    for _ in range(steps.epochs):
        shuffled = rng.sample(groups, len(groups))
        order += cut_into_pieces(list(chain.from_iterable(shuffled)), steps.batch_size)
    return order
