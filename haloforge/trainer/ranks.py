"""Trains one adapter in several processes (ranks) on one machine. Importing this module loads torch.

Each rank sees every batch and computes its share, and the gradients are averaged once per optimizer step.
DistributedDataParallel is not used: it would broadcast the frozen base at each update, and it needs the same number of
passes on every rank, which fails when one of them is short of memory.
"""

from __future__ import annotations

import math
import os
from typing import Any

import torch

from haloforge.trainer.batches import Batch, count_samples, split_batch

LOCAL_TRAFFIC = {
    "GLOO_SOCKET_IFNAME": "lo",
    "NCCL_SOCKET_IFNAME": "lo",
    "NCCL_IB_DISABLE": "1",
    "NCCL_P2P_DISABLE": "1",
}
"""Defaults that keep the ranks' traffic on loopback, and turn off peer-to-peer transfers, which consumer GPUs lack."""


def join_ranks(rank: int, ranks: int, meeting_file: str, on_gpu: bool) -> None:
    """Join the process group and wait for the other ranks. Each sees at most one GPU, so its local rank is 0."""
    for name, value in LOCAL_TRAFFIC.items():
        os.environ.setdefault(name, value)
    os.environ.update(RANK=str(rank), WORLD_SIZE=str(ranks), LOCAL_RANK="0", LOCAL_WORLD_SIZE=str(ranks))
    store = torch.distributed.FileStore(meeting_file, ranks)
    torch.distributed.init_process_group("nccl" if on_gpu else "gloo", store=store, rank=rank, world_size=ranks)


def count_ranks() -> int:
    joined = torch.distributed.is_available() and torch.distributed.is_initialized()
    return torch.distributed.get_world_size() if joined else 1


def get_rank() -> int:
    return torch.distributed.get_rank() if count_ranks() > 1 else 0


def wait_for_ranks() -> None:
    if count_ranks() > 1:
        torch.distributed.barrier()


def gather_from_ranks[T](value: T) -> list[T]:
    """Return every rank's value, so that all ranks can make the same decision."""
    values: list[T] = [value] * count_ranks()
    if len(values) > 1:
        torch.distributed.all_gather_object(values, value)
    return values


class BatchDealer:
    """Assigns batches to ranks in turn, and splits them only if a step's batches do not divide evenly."""

    def __init__(self, rank: int, ranks: int, accumulation: int) -> None:
        self._rank = rank
        self._ranks = ranks
        self._cuts = ranks // math.gcd(ranks, accumulation)
        self._dealt = 0

    def take_share(self, batch: Batch) -> list[Batch]:
        size = math.ceil(count_samples(batch) / self._cuts)
        pieces = list(split_batch(batch, size)) if self._cuts > 1 else [batch]
        first = (self._rank - self._dealt) % self._ranks
        self._dealt += len(pieces)
        return pieces[first :: self._ranks]

    def take_equal_share(self, batch: Batch, tokens: int | None) -> list[Batch]:
        """Give this rank as many passes as every other, filling up with a pass of zero weight if needed."""
        pieces = list(split_batch(batch, math.ceil(count_samples(batch) / self._ranks), tokens))
        sample = next(split_batch(batch, 1))
        filler = {name: sample[name][:, -2:] for name in ("input_ids", "labels")}
        filler["weights"] = torch.zeros_like(filler["labels"], dtype=torch.float32)
        return (pieces + [filler] * (-len(pieces) % self._ranks))[self._rank :: self._ranks]


def average_gradients(accelerator: Any, model: Any) -> None:
    """Average the gradients in one all-reduce. A weight that no rank used keeps having no gradient."""
    weights = [weight for weight in model.parameters() if weight.requires_grad]
    gradients = [torch.zeros_like(weight) if weight.grad is None else weight.grad for weight in weights]

    # Flags for the weights that have a gradient travel in the same all-reduce.
    has_gradient = gradients[0].new_tensor([weight.grad is not None for weight in weights])
    reduced = accelerator.reduce(torch.cat([has_gradient, *(gradient.flatten() for gradient in gradients)]), "mean")
    has_gradient, *means = reduced.split([len(weights), *(weight.numel() for weight in weights)])
    for weight, is_used, mean in zip(weights, has_gradient.tolist(), means, strict=True):
        weight.grad = mean.view_as(weight) if is_used else None
