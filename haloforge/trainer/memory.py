"""Sizes the forward and backward passes of a training by the free memory, and shrinks them if it runs out.

Each pass's loss is divided by the token count of its whole optimizer step, so the gradients add up to the same however
a step is split.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from math import ceil
from typing import Any

from haloforge.core.errors import RunStopped
from haloforge.hardware.needs import LOGIT_BYTES, MAX_DENSE_LOGITS_ON_GPU, MAX_PASS_TOKENS, classify_gpu_step
from haloforge.model.shape import ModelShape
from haloforge.trainer.batches import Batch, count_samples, split_batch
from haloforge.trainer.plan import StepPlan
from haloforge.trainer.settings import TrainerSettings

MAX_PROBES = 5
"""The bisection steps in the search for a sample length that fits, which find it to within 1/32."""
MIN_PASS_TOKENS = 1024
"""With fewer tokens in a pass, the GPU idles on Python overhead, which costs more than gradient checkpointing."""
TREE_MEMORY_FACTOR = 1.25
"""A prefix tree's node is budgeted as this many tokens, because attention keeps masks and copies of ancestors."""


def plan_passes(
    shape: ModelShape, free_bytes: int, settings: TrainerSettings, longest: int, tree: bool, has_dropout: bool
) -> tuple[int, bool]:
    """Return how many tokens a pass on a GPU may have, and whether it needs gradient checkpointing.

    Args:
        longest: the length of the longest sample in tokens.
        tree: whether the tokens are the nodes of a prefix tree.
    """
    # Set memory aside for the logits; the rest is for activations.
    activation_bytes = free_bytes - LOGIT_BYTES * min(MAX_DENSE_LOGITS_ON_GPU, MAX_PASS_TOKENS * shape.vocabulary)
    bytes_per_value = 2 if settings.dtype == "bfloat16" else 4
    step = classify_gpu_step(settings.method, bytes_per_value, has_dropout)

    def count_fitting_tokens(checkpointing: bool) -> int:
        token_bytes = bytes_per_value // 2 * shape.activations(tokens=1, checkpointing=checkpointing, step=step)
        return activation_bytes // token_bytes

    uses_checkpointing = settings.gradient_checkpointing
    if uses_checkpointing == "auto":
        uses_checkpointing = count_fitting_tokens(checkpointing=False) < max(longest, MIN_PASS_TOKENS)
    fitting_tokens = count_fitting_tokens(checkpointing=uses_checkpointing)

    max_tokens = MAX_PASS_TOKENS
    if tree:
        # A tree needs room for more than one sample, and its attention does not grow with the square of the row.
        max_tokens = max(MAX_PASS_TOKENS, 2 * longest)
        fitting_tokens = int(fitting_tokens / TREE_MEMORY_FACTOR)
    return max(1, min(max_tokens, fitting_tokens)), uses_checkpointing


def measure_free_gpu_bytes(limit: int | None) -> int:
    """Return the GPU memory that torch can still allocate in this process, within its `limit` if it has one."""
    import torch

    allocated = torch.cuda.memory_allocated()
    free = torch.cuda.mem_get_info()[0] + torch.cuda.memory_reserved() - allocated
    return int(min(free, limit - allocated) if limit else free)


class TrainingOutOfMemory(RunStopped):
    """A single sample does not fit in memory. The trainer's weights are as they were before the update."""

    tokens = 0
    """The length of that sample."""
    fits = 0
    """The longest part of it that was found to fit, or 0 if none did."""

    def with_advice(self, shorter: str, checkpointing: str | None, more: str) -> RunStopped:
        """Return an error that names the settings to change.

        Args:
            shorter: advice that shortens the samples.
            checkpointing: the name of the gradient checkpointing setting, or None if that is already on.
            more: advice that gives the trainer more memory.
        """
        remedies = []
        if self.fits:
            remedies.append(f"{shorter} (a sample of {self.fits} tokens fits)")
        if checkpointing:
            remedies.append(f"{checkpointing}: true")
        remedies.append("a smaller lora.r")
        return RunStopped(
            f"the memory is too small to train on one sample of {self.tokens} tokens: set "
            f"{' or '.join(remedies)}, or {more}"
        )


@contextmanager
def advise_if_out_of_memory(remedy: str) -> Iterator[None]:
    """Explain a lack of memory outside the passes of a step: in loading, in scoring, or in the optimizer."""
    import torch

    try:
        yield
    except torch.OutOfMemoryError as e:
        figures = str(e).partition(" Of the allocated memory")[0]  # advice on torch's allocator follows
        raise RunStopped(
            f"the trainer ran out of memory: end what else uses the GPU, or {remedy}, or set method: qlora ({figures})"
        ) from None


class PassRunner:
    """Splits batches into passes and runs them. `size` limits a pass's samples once memory has run out.

    Args:
        tokens: the most tokens in a pass. With None, each batch is one pass.
        save_memory: called the first time that memory runs out, before passes are made smaller.
        in_lockstep: other ranks make the same number of passes, so none can be retried.
    """

    def __init__(
        self, tokens: int | None = None, save_memory: Callable[[], None] | None = None, in_lockstep: bool = False
    ) -> None:
        self.size: int | None = None
        self.tokens = tokens
        self.in_lockstep = in_lockstep
        self._save_memory = save_memory
        self._step = -1
        self._done: list[Batch] = []

    def run(self, one_pass: Callable[[Batch], Any], batch: Batch, step: int, zero_grad: Callable[[], None]) -> Any:
        """Run forward and backward passes over one batch of optimizer step `step`, and return its loss.

        If memory runs out, the step's gradients may be partly accumulated. They are dropped with `zero_grad`, and all
        of the step's batches so far are repeated in passes of half the size.

        Raises:
            TrainingOutOfMemory: a single sample does not fit.
        """
        import torch

        if step != self._step:
            self._step = step
            self._done = []
        self._done.append(batch)

        batches_to_run = [batch]
        while True:
            is_limited = self.size or self.tokens
            try:
                for current in batches_to_run:
                    parts = list(split_batch(current, self.size, self.tokens)) if is_limited else [current]
                    loss = sum(one_pass({**part}) for part in parts)
                return loss
            except torch.OutOfMemoryError:
                pass  # recovery must wait until the exception, which holds the activations, is gone

            if self.in_lockstep:
                raise RunStopped(
                    "a rank ran out of memory with its share of the base: raise training.ranks, shorten the samples, "
                    "or set gradient_checkpointing: true"
                )

            # Try gradient checkpointing first, then smaller passes.
            zero_grad()
            torch.cuda.empty_cache()
            if self._save_memory:
                self._save_memory()
                self._save_memory = None
            else:
                largest_pass = max(map(count_samples, parts))
                if largest_pass == 1:
                    raise self._find_fitting_length(one_pass, current, zero_grad)
                self.size = largest_pass // 2
            batches_to_run = self._done

    def describe_shrinking(self, steps: StepPlan) -> tuple[str, ...]:
        """Return a notice if a lack of memory made the passes smaller than the planned batches."""
        if not self.size or self.size >= steps.batch_size:
            return ()
        accumulation = steps.accumulation * ceil(steps.batch_size / self.size)
        return (
            f"batch_size {steps.batch_size} → {self.size}, gradient_accumulation_steps {steps.accumulation} → "
            f"{accumulation}: the memory was too small, and the optimizer steps are the same",
        )

    def _find_fitting_length(
        self, one_pass: Callable[[Batch], Any], batch: Batch, zero_grad: Callable[[], None]
    ) -> TrainingOutOfMemory:
        """Bisect for the longest part of the sample that fits in memory, and return an error that reports it."""
        import torch

        longest = max(split_batch(batch, 1), key=lambda piece: piece["labels"].shape[1])
        error = TrainingOutOfMemory("the memory is too small to train on one sample")
        error.tokens = too_long = longest["labels"].shape[1]
        if "images" in longest:  # a shortened prompt would lack some of its image tokens
            return error

        for _ in range(MAX_PROBES):
            middle = (error.fits + too_long) // 2
            if middle == error.fits:
                break
            try:
                tail = {name: tensor[:, -middle:] for name, tensor in longest.items() if name != "tree"}
                one_pass(tail)  # keep the tail, because the labels are at the end
                error.fits = middle
            except torch.OutOfMemoryError:
                too_long = middle
            zero_grad()
            torch.cuda.empty_cache()
        return error
