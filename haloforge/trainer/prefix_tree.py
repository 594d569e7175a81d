"""Runs a batch as a prefix tree, so that a prefix shared by several samples is computed once.

The tree's nodes lie in one row, in depth-first order. Each node keeps its position within its samples and attends only
to its ancestors, so outputs and gradients equal those of separate samples, up to rounding. Only neighbouring samples
are merged, so they should be sorted by their tokens. Importing this module does not load torch.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import accumulate, pairwise
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import torch

MIN_SAVED_SHARE = 0.15
"""A tree is used only if it saves this share of the tokens, because its attention costs more than a causal one."""
MIN_BLOCK_TOKENS = 128
"""Branches with fewer tokens than this are grouped into one attention call."""
MASK_ALIGNMENT = 16
"""Unless a mask's rows are aligned to this many elements, sdpa on a GPU pads a copy of it in every layer."""


def count_common_tokens(a: Sequence[int], b: Sequence[int]) -> int:
    """Return the length of the longest common prefix."""
    for position, (token_a, token_b) in enumerate(zip(a, b, strict=False)):
        if token_a != token_b:
            return position
    return min(len(a), len(b))


def is_worthwhile(batches: Iterable[Iterable[Sequence[int]]], padding: int = 0) -> bool:
    """Tell whether a prefix tree of each batch's token sequences saves enough to be quicker.

    Args:
        padding: the tokens by which the batches are padded if they are no trees.
    """
    saved = total = padding
    for batch in batches:
        rows = sorted(map(tuple, batch))
        saved += sum(count_common_tokens(a[:-1], b[:-1]) for a, b in pairwise(rows))
        total += sum(map(len, rows))
    return saved > 0 and saved >= MIN_SAVED_SHARE * total


def count_shared_tokens(input_ids: torch.Tensor, lengths: Sequence[int]) -> list[int]:
    """Return for each row of `input_ids` (B, T) how many tokens it shares with the row before, within `lengths`."""
    prefix_lengths = (input_ids[1:] == input_ids[:-1]).cumprod(dim=1).sum(dim=1).tolist()
    return [0, *(min(count, *pair) for count, pair in zip(prefix_lengths, pairwise(lengths), strict=True))]


@dataclass(frozen=True, slots=True)
class _Block:
    """One attention call, which gives the output of `size` consecutive nodes."""

    size: int
    keys: torch.Tensor
    """The ancestors of the block's first node, followed by the block's own nodes."""
    visible: torch.Tensor | None
    """Which keys each of the block's nodes sees. None marks a single path, which needs only causal attention."""
    _masks: dict[torch.dtype, torch.Tensor] = field(default_factory=dict)

    @property
    def queries(self) -> torch.Tensor:
        """The nodes whose queries are needed. The causal kernel needs as many queries as keys."""
        return self.keys if self.visible is None else self.keys[-self.size :]

    def get_mask(self, dtype: torch.dtype) -> torch.Tensor | None:
        """Return an additive mask that all layers share. sdpa would convert a boolean one and keep it in each layer."""
        if self.visible is not None and dtype not in self._masks:
            width = len(self.keys)
            padding = -width % MASK_ALIGNMENT
            mask = self.visible.new_zeros((1, 1, self.size, width + padding), dtype=dtype)
            self._masks[dtype] = mask[..., :width].masked_fill_(~self.visible, -float("inf"))
        return self._masks.get(dtype)


class PrefixTree:
    """The tree of the first `lengths[i]` tokens of each row of `input_ids` (B, T).

    Attention runs block by block, over a block's own nodes and their ancestors only. One mask over the whole row would
    cost time and memory in the square of its length, even between samples that share nothing.
    """

    def __init__(self, input_ids: torch.Tensor, lengths: Sequence[int]) -> None:
        import torch

        # Each token that a row does not share with the row before it becomes a node.
        shared = count_shared_tokens(input_ids, lengths)
        columns = torch.arange(input_ids.shape[1], device=input_ids.device)
        is_unshared = columns >= columns.new_tensor(shared)[:, None]  # (B, T)
        is_within_length = columns < columns.new_tensor(lengths)[:, None]  # (B, T)
        is_new = is_unshared & is_within_length
        self._rows, self._positions = is_new.nonzero(as_tuple=True)
        self._input_ids = input_ids[is_new]
        node_numbers = is_new.flatten().cumsum(0).view_as(is_new) - 1
        self.nodes = torch.where(is_new, node_numbers, -1).cummax(dim=0).values
        """The node (B, T) of each token. A shared token has the node of the token above it."""

        branch_sizes = [length - depth for length, depth in zip(lengths, shared, strict=True)]
        starts = [0, *accumulate(branch_sizes)]
        self._blocks = [
            self._make_block(first, end, depth=shared[first], start=starts[first], end=starts[end])
            for first, end in _group_branches(branch_sizes, shared)
        ]
        self._queries = torch.cat([block.queries for block in self._blocks])
        self._keys = torch.cat([block.keys for block in self._blocks])
        self.was_used = False
        """Whether the model has passed the tree on to its attention."""

    def _make_block(self, first_row: int, end_row: int, depth: int, start: int, end: int) -> _Block:
        """Build the block of the nodes `start:end`, which the rows `first_row:end_row` add below `depth` ancestors."""
        import torch

        block_nodes = torch.arange(start, end, device=self.nodes.device)
        keys = torch.cat([self.nodes[first_row, :depth], block_nodes])
        if end_row == first_row + 1 and len(block_nodes) >= depth:
            return _Block(len(block_nodes), keys, visible=None)

        # A node sees the keys that lie on its row's path and are not after it.
        positions = self._positions[keys]
        on_row_path = self.nodes[first_row:end_row, positions] == keys  # (rows, keys)
        on_node_path = on_row_path[self._rows[block_nodes] - first_row]  # (nodes, keys)
        is_not_later = positions <= self._positions[block_nodes, None]  # (nodes, keys)
        return _Block(len(block_nodes), keys, visible=on_node_path & is_not_later)

    def build_inputs(self) -> dict[str, Any]:
        """Return the keyword arguments with which a model that uses sdpa attention computes the tree's nodes."""
        import torch
        from transformers import AttentionInterface

        AttentionInterface.register("sdpa", _attend)
        return {
            "input_ids": self._input_ids[None],
            "position_ids": self._positions[None],
            # Without a mask, transformers would read the positions as packed samples and build a square mask.
            "attention_mask": torch.ones_like(self._input_ids[None]),
            "prefix_tree": self,
        }

    def attend(self, module: Any, query: Any, key: Any, value: Any, **options: Any) -> torch.Tensor:
        """Compute attention (1, nodes, heads, dim) from queries, keys and values of shape (1, heads, nodes, dim)."""
        import torch
        from transformers.integrations.sdpa_attention import sdpa_attention_forward

        self.was_used = True
        key_sizes = [len(block.keys) for block in self._blocks]
        query_sizes = [len(block.queries) for block in self._blocks]
        queries = query.index_select(2, self._queries).split(query_sizes, dim=2)
        keys = key.index_select(2, self._keys).split(key_sizes, dim=2)
        values = value.index_select(2, self._keys).split(key_sizes, dim=2)

        outputs = []
        for block, q, k, v in zip(self._blocks, queries, keys, values, strict=True):
            output, _ = sdpa_attention_forward(module, q, k, v, block.get_mask(value.dtype), **options)
            outputs.append(output[:, -block.size :])
        return torch.cat(outputs, dim=1)


def _group_branches(sizes: Sequence[int], depths: Sequence[int]) -> Iterator[tuple[int, int]]:
    """Group the rows into blocks, as (first, end). Row i adds a branch of `sizes[i]` nodes below `depths[i]` ancestors.

    A block grows until it has as many nodes as ancestors, which bounds the keys that are copied for it. A branch that
    is that long by itself gets its own block, so that it can use the causal kernel.
    """
    first = block_size = 0
    for row, (size, depth) in enumerate(zip(sizes, depths, strict=True)):
        is_block_full = block_size >= max(MIN_BLOCK_TOKENS, depths[first])
        is_long_branch = size >= max(MIN_BLOCK_TOKENS, depth)
        if block_size and (is_block_full or is_long_branch):
            yield first, row
            block_size = 0
        if not block_size:
            first = row
        block_size += size
    if block_size:
        yield first, len(sizes)


def _attend(
    module: Any, query: Any, key: Any, value: Any, attention_mask: Any, prefix_tree: Any = None, **options: Any
) -> tuple[Any, None]:
    """Stand in for transformers' sdpa attention, and behave exactly like it for a batch that is not a tree."""
    from transformers.integrations.sdpa_attention import sdpa_attention_forward

    if prefix_tree is None:
        return sdpa_attention_forward(module, query, key, value, attention_mask, **options)
    return prefix_tree.attend(module, query, key, value, **options), None
