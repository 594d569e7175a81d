"""Decides how a training's examples reach the model: their order, their layout in rows, and the size of a pass."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from itertools import chain
from typing import Any

from haloforge.core.records import TrainingExample
from haloforge.hardware.needs import CPU_PASS_BYTES
from haloforge.model.shape import UnknownModelSize, read_model_shape
from haloforge.trainer.batches import Collator, join_tokens
from haloforge.trainer.loading import set_checkpointing
from haloforge.trainer.memory import TREE_MEMORY_FACTOR, PassRunner, measure_free_gpu_bytes, plan_passes
from haloforge.trainer.plan import (
    StepPlan,
    UpdatePlan,
    count_tokens,
    cut_into_pieces,
    group_by_prompt,
    order_batches,
    order_groups,
    order_whole_groups,
)
from haloforge.trainer.prefix_tree import is_worthwhile
from haloforge.trainer.probes import RowProbes
from haloforge.trainer.settings import TrainerSettings
from haloforge.trainer.weights import get_trainable

SAMPLED_STEPS = 32
"""This many of the shuffled steps are inspected to decide whether prefix trees are worthwhile."""
MIN_TREE_PASS = 1.25
"""A prefix tree's pass on a CPU holds at least this many times the longest sample's tokens.

In a smaller pass, two samples would not fit together, and could share neither a prompt nor the schemas of tools.
"""
OPTIMIZER_BYTES = 12
"""The bytes that a trained weight needs for its gradient and AdamW's two moments."""


@dataclass(frozen=True, slots=True)
class BatchPlan:
    """The batches of one training."""

    order: list[list[int]]
    """The example indices of each batch, for all epochs."""
    accumulation: int
    """The number of batches in an optimizer step."""
    collator: Collator
    passes: PassRunner
    notices: tuple[str, ...] = ()


def plan_batches(
    probes: RowProbes,
    settings: TrainerSettings,
    examples: Sequence[TrainingExample],
    plan: UpdatePlan,
    steps: StepPlan,
    pad_id: int,
) -> BatchPlan:
    """Plan a training's batches as prefix trees where that is quicker, and otherwise as packed or padded rows.

    On a GPU this also turns gradient checkpointing on or off, if that is auto.
    """
    from haloforge.trainer.ranks import count_ranks

    lengths = [count_tokens(example) for example in examples]
    longest = max(lengths)
    groups = group_by_prompt(examples)
    samples_per_pass = _count_pass_samples(settings, steps, longest)

    has_advantages = any(example.logprobs for example in examples)
    if has_advantages:  # advantages balance only within a task's group, so keep groups whole
        order = order_whole_groups(examples, steps, plan.seed)
        tree_order = order
    else:
        order = order_batches(lengths, steps, plan.seed)
        tree_order = order_groups(groups, steps, plan.seed) if groups else order

    def get_tokens(index: int) -> tuple[int, ...]:
        return join_tokens(examples[index])

    # A prefix tree packs samples too, and long samples keep flash attention, which a packed row's mask rules out.
    packs_on_gpu = plan.packing and _is_on_gpu(probes.model)
    tree_steps = _join_steps(tree_order, steps)
    sampled_steps = ([get_tokens(index) for index in step] for step in tree_steps[:SAMPLED_STEPS])
    padding = sum(_count_padding(batch, lengths) for batch in order[: SAMPLED_STEPS * steps.accumulation])
    wants_tree = packs_on_gpu or is_worthwhile(sampled_steps, padding)
    if wants_tree and probes.can_use_tree(longest):
        passes = _size_passes(probes.model, settings, longest, tree=True)
        if not passes.tokens:
            samples = max(samples_per_pass / TREE_MEMORY_FACTOR, MIN_TREE_PASS)
            passes.tokens = int(samples * longest)
        tree_steps = [sorted(step, key=get_tokens) for step in tree_steps]  # neighbours share the longest prefixes
        collator = Collator(examples, pad_id, packed=False, tree=True)
        return BatchPlan(tree_steps, accumulation=1, collator=collator, passes=passes)

    # Otherwise, use packed or padded rows.
    passes = _size_passes(probes.model, settings, longest, tree=False)
    packed, notices = _choose_packing(probes, settings, plan)
    collator = Collator(examples, pad_id, packed)
    needs_limit = settings.shard or samples_per_pass < steps.batch_size
    if needs_limit and not passes.tokens:
        passes.tokens = int(samples_per_pass * longest)
    if not passes.tokens:  # each micro-batch is one pass
        return BatchPlan(order, steps.accumulation, collator, passes, notices)

    order = _join_steps(order, steps)
    if count_ranks() == 1:  # sorting saves padding, but would give the last rank all long samples
        order = [sorted(step, key=lambda index: lengths[index]) for step in order]
    return BatchPlan(order, accumulation=1, collator=collator, passes=passes, notices=notices)


def _join_steps(order: list[list[int]], steps: StepPlan) -> list[list[int]]:
    """Join each optimizer step's micro-batches into one batch, which is later split into passes by its tokens."""
    return [list(chain.from_iterable(batches)) for batches in cut_into_pieces(order, steps.accumulation)]


def _count_padding(batch: Sequence[int], lengths: Sequence[int]) -> int:
    """Return the tokens that fill the batch's samples up to the length of its longest."""
    own_lengths = [lengths[index] for index in batch]
    return len(batch) * max(own_lengths, default=0) - sum(own_lengths)


def _count_pass_samples(settings: TrainerSettings, steps: StepPlan, longest: int) -> float:
    """Return how many samples of the longest length a pass may hold, for when free GPU memory does not decide."""
    if settings.images:
        return steps.batch_size
    try:
        shape = read_model_shape(settings.model_dir)
    except UnknownModelSize:
        return steps.batch_size

    sample_bytes = shape.activations(longest, checkpointing=settings.gradient_checkpointing is True)
    return max(1, min(steps.batch_size, CPU_PASS_BYTES / sample_bytes))


def _size_passes(base: Any, settings: TrainerSettings, longest: int, tree: bool) -> PassRunner:
    """Limit the tokens of a pass by the free memory on a GPU. Elsewhere the limit is left unset."""
    from haloforge.trainer.ranks import gather_from_ranks

    if not _is_on_gpu(base) or settings.images:
        return PassRunner(in_lockstep=settings.shard)

    optimizer_bytes = OPTIMIZER_BYTES * sum(weight.numel() for weight in get_trainable(base).values())
    free_bytes = min(gather_from_ranks(measure_free_gpu_bytes(settings.gpu_memory_bytes))) - optimizer_bytes
    has_dropout = any(getattr(module, "p", 0) for module in base.modules())  # a continued adapter has its own
    try:
        shape = read_model_shape(settings.model_dir)
    except UnknownModelSize:
        return PassRunner(in_lockstep=settings.shard)

    tokens, recomputes = plan_passes(shape, free_bytes, settings, longest, tree, has_dropout)
    set_checkpointing(base, recomputes)

    # If memory still runs out, gradient checkpointing can be turned on as a fallback.
    may_recompute = settings.gradient_checkpointing == "auto" and not recomputes
    save_memory = partial(set_checkpointing, base, True) if may_recompute else None
    return PassRunner(tokens, save_memory, in_lockstep=settings.shard)


def _choose_packing(probes: RowProbes, settings: TrainerSettings, plan: UpdatePlan) -> tuple[bool, tuple[str, ...]]:
    """Return whether samples are packed, with a notice if packing was asked for but would be wrong."""
    if not plan.packing:
        return False, ()
    if plan.packing == "auto" and (probes.model.device.type == "cpu" or settings.images):
        return False, ()
    if not settings.images and probes.can_pack:
        return True, ()

    reason = "samples have images" if settings.images else "samples in one row would see each other in this model"
    notices = (f"packing is off: {reason}",) if plan.packing is True else ()
    return False, notices


def _is_on_gpu(base: Any) -> bool:
    return bool(base.device.type != "cpu")
