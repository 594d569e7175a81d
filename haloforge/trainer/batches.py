"""Collates examples into padded or packed batches with a label for every completion token, and splits batches."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import accumulate, pairwise
from typing import Any

from haloforge.core.records import TrainingExample
from haloforge.trainer.prefix_tree import count_shared_tokens

IGNORED_LABEL = -100
Batch = dict[str, Any]
"""A model's input tensors by name, and `labels`. Optional keys are `images` (a list of those of each row), `weights`
and `sampled_logprobs` (of each token; see loss.py) and `tree` (True if the padded rows are to be merged into one)."""


def join_tokens(example: TrainingExample) -> tuple[int, ...]:
    return (*example.prompt_token_ids, *example.token_ids)


def collate(examples: Sequence[TrainingExample], pad_id: int, packed: bool) -> Batch:
    """Build one batch in which only completion tokens have labels.

    A padded batch has input_ids and labels of shape (B, T). It needs no attention mask, because padding is on the right
    and attention is causal. A packed batch has input_ids, labels and position_ids of shape (1, total length). Positions
    that restart at 0 keep its samples apart, as long as the model gets no mask and use_cache=False.
    """
    import torch

    def lay_out(rows: Sequence[Sequence[float]], padding: float) -> Any:
        if packed:
            return torch.tensor([[value for row in rows for value in row]])
        width = max(map(len, rows))
        return torch.tensor([[*row, *[padding] * (width - len(row))] for row in rows])

    rows = [join_tokens(e) for e in examples]
    labels = [[IGNORED_LABEL] * len(e.prompt_token_ids) + list(e.token_ids) for e in examples]
    batch = {"input_ids": lay_out(rows, pad_id), "labels": lay_out(labels, IGNORED_LABEL)}
    if packed:
        batch["position_ids"] = lay_out([range(len(row)) for row in rows], 0)
    if any(e.seen for e in examples):
        assert not packed, "samples with images cannot be packed"
        batch["images"] = [e.seen for e in examples]
    if any(e.weight != 1 or e.logprobs for e in examples):
        batch["weights"] = lay_out([[float(e.weight)] * len(join_tokens(e)) for e in examples], 0.0)
    if any(e.logprobs for e in examples):
        known = [[math.nan if one is None else one for one in e.logprobs] for e in examples]
        filled = [[math.nan] * (len(row) - len(end)) + end for row, end in zip(rows, known, strict=True)]
        batch["sampled_logprobs"] = lay_out(filled, math.nan)
    sampled = sum(len(e.token_ids) for e in examples)
    counted = int((batch["labels"] != IGNORED_LABEL).sum())
    assert counted == sampled, f"{counted} labels for {sampled} completion tokens"
    return batch


@dataclass(frozen=True)
class Collator:
    """Turns a dataset row, {"batch": indices}, into a batch. It can be pickled for data loader processes."""

    examples: Sequence[TrainingExample]
    pad_id: int
    packed: bool
    tree: bool = False

    def __call__(self, rows: Sequence[Mapping[str, Sequence[int]]]) -> Batch:
        indices = [i for row in rows for i in row["batch"]]
        batch = collate([self.examples[i] for i in indices], self.pad_id, self.packed)
        return batch | {"tree": True} if self.tree else batch


def count_samples(batch: Batch) -> int:
    return int((batch["position_ids"] == 0).sum()) if "position_ids" in batch else len(batch["labels"])


def list_lengths(batch: Batch) -> list[int]:
    """Return the number of tokens in each of a batch's samples."""
    if "position_ids" in batch:
        starts = [*(batch["position_ids"][0] == 0).nonzero()[:, 0].tolist(), batch["labels"].shape[1]]
        return [end - start for start, end in pairwise(starts)]
    padding = (batch["labels"] == IGNORED_LABEL).flip(1).cumprod(dim=1).sum(dim=1)  # each sample ends in a label
    return (batch["labels"].shape[1] - padding).tolist()


def split_batch(batch: Batch, size: int | None, tokens: int | None = None) -> Iterator[Batch]:
    """Split a batch in order into pieces of at least one sample, each padded no more than it must be.

    Args:
        size: the most samples in a piece, or None for no limit.
        tokens: the most tokens in a piece, or None for no limit. Padding counts, and a tree's shared tokens count once.
    """
    packed = "position_ids" in batch
    is_tree = "tree" in batch
    lengths = list_lengths(batch)
    starts = [0, *accumulate(lengths)]
    shared = count_shared_tokens(batch["input_ids"], [n - 1 for n in lengths]) if is_tree else [0] * len(lengths)

    def fits(first: int, end: int) -> bool:
        if packed or is_tree:
            held = starts[end] - starts[first] - sum(shared[first + 1 : end])
        else:
            held = (end - first) * max(lengths[first:end])
        return (size is None or end - first <= size) and (tokens is None or held <= tokens)

    def cut(name: str, first: int, end: int) -> Any:
        if name == "tree":
            return True
        if name == "images":
            return batch[name][first:end]
        if packed:
            return batch[name][:, starts[first] : starts[end]]
        return batch[name][first:end, : max(lengths[first:end])]

    first = 0
    for end in range(1, len(lengths) + 1):
        if end == len(lengths) or not fits(first, end + 1):
            yield {name: cut(name, first, end) for name in batch}
            first = end
