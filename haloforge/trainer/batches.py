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
"""A model's input tensors by name, and `labels`. Optional keys are `images` (a list of those of each row), `weights`,
`sampled_logprobs` and `temperatures` (of each token; see loss.py) and `tree` (True if the padded rows are to be merged
into one)."""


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
        return torch.tensor([list(row) + [padding] * (width - len(row)) for row in rows])

    rows = [join_tokens(example) for example in examples]
    labels = [_list_labels(example) for example in examples]
    batch = {"input_ids": lay_out(rows, padding=pad_id), "labels": lay_out(labels, padding=IGNORED_LABEL)}
    if packed:
        batch["position_ids"] = lay_out([range(len(row)) for row in rows], padding=0)

    if any(example.seen for example in examples):
        assert not packed, "samples with images cannot be packed"
        batch["images"] = [example.seen for example in examples]

    has_logprobs = any(example.logprobs for example in examples)
    if has_logprobs or any(example.weight != 1 for example in examples):
        weights = [[float(example.weight)] * len(join_tokens(example)) for example in examples]
        batch["weights"] = lay_out(weights, padding=0.0)
    if has_logprobs:
        batch["sampled_logprobs"] = lay_out([_align_logprobs(example) for example in examples], padding=math.nan)
    if any(example.temperature != 1 for example in examples):
        temperatures = [[float(example.temperature)] * len(join_tokens(example)) for example in examples]
        batch["temperatures"] = lay_out(temperatures, padding=1.0)

    completion_tokens = sum(example.label_count for example in examples)
    label_count = int((batch["labels"] != IGNORED_LABEL).sum())
    assert label_count == completion_tokens, f"{label_count} labels for {completion_tokens} completion tokens"
    return batch


def _list_labels(example: TrainingExample) -> list[int]:
    """Label the completion's tokens, except those of tools' results."""
    labels = list(example.token_ids)
    if example.loss_mask:
        labels = [id_ if is_own else IGNORED_LABEL for id_, is_own in zip(labels, example.loss_mask, strict=True)]
    return [IGNORED_LABEL] * len(example.prompt_token_ids) + labels


def _align_logprobs(example: TrainingExample) -> list[float]:
    """Return the sampler's log-probability for each token of prompt and completion, or NaN if it was not sampled."""
    logprobs = [math.nan if logprob is None else logprob for logprob in example.logprobs]
    return [math.nan] * (len(join_tokens(example)) - len(logprobs)) + logprobs


@dataclass(frozen=True)
class Collator:
    """Turns a dataset row, {"batch": indices}, into a batch. It can be pickled for data loader processes."""

    examples: Sequence[TrainingExample]
    pad_id: int
    packed: bool
    tree: bool = False

    def __call__(self, rows: Sequence[Mapping[str, Sequence[int]]]) -> Batch:
        examples = [self.examples[index] for row in rows for index in row["batch"]]
        batch = collate(examples, self.pad_id, self.packed)
        if self.tree:
            batch["tree"] = True
        return batch


def count_samples(batch: Batch) -> int:
    if "position_ids" in batch:  # each packed sample begins at position 0
        return int((batch["position_ids"] == 0).sum())
    return len(batch["labels"])


def list_lengths(batch: Batch) -> list[int]:
    """Return the number of tokens in each of a batch's samples."""
    width = batch["labels"].shape[1]
    if "position_ids" in batch:
        is_start = batch["position_ids"][0] == 0  # (T,)
        starts = is_start.nonzero()[:, 0].tolist()
        return [end - start for start, end in pairwise([*starts, width])]

    # Each sample ends in a label, so its padding is the run of ignored labels at the end of its row.
    is_ignored = batch["labels"] == IGNORED_LABEL  # (B, T)
    padding = is_ignored.flip(1).cumprod(dim=1).sum(dim=1)  # (B,)
    return (width - padding).tolist()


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

    shared = [0] * len(lengths)  # the tokens that each sample has in common with the one before it
    if is_tree:
        shared = count_shared_tokens(batch["input_ids"], [length - 1 for length in lengths])

    def fits(first: int, end: int) -> bool:
        if size is not None and end - first > size:
            return False
        if packed or is_tree:
            piece_tokens = starts[end] - starts[first] - sum(shared[first + 1 : end])
        else:
            piece_tokens = (end - first) * max(lengths[first:end])
        return tokens is None or piece_tokens <= tokens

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
