"""Checks that SFT fits the trainer's memory. If it does not, suggests methods with which it would."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from haloforge.config import SftConfig
from haloforge.config.blocks import ADAPTER_METHODS, Method
from haloforge.hardware import kernel_limit
from haloforge.hardware.budgets import (
    NotEnoughMemory,
)
from haloforge.hardware.devices import GIB, Gpu
from haloforge.hardware.needs import (
    MemoryNeeds,
    estimate_memory_needs,
)
from haloforge.hardware.sizing import describe_smaller_trainers, explain_missing_ram
from haloforge.model.shape import UnknownModelSize

ROW_LIMITS = (65536, 32768, 16384, 8192, 4096, 2048)
"""The values of `data.max_seq_length` that may be suggested."""


def require_trainer_memory(
    config: SftConfig, model_dir: str, gpu: Gpu | None, ram: int | None, longest_row: int
) -> None:
    """Raise NotEnoughMemory, naming the methods that would fit, if SFT does not fit. The model is not loaded.

    A model whose sizes are not known is left to the trainer.

    Args:
        gpu: the trainer's GPU, or None if it trains on a CPU.
        ram: the total RAM of the trainer's node.
        longest_row: in tokens.
    """

    def estimate(changes: Mapping[str, Any], tokens: int = longest_row) -> MemoryNeeds:
        changed = config.with_values(changes)
        return estimate_memory_needs(
            model_dir,
            engine_bytes_per_weight=2,
            trainer_bytes_per_weight=2 if config.hardware.bf16 else 4,
            max_model_len=tokens,
            batch_size=1,
            lora_r=config.lora.r,
            checkpointing=True,
            trains_on_gpu=gpu is not None,
            dropout=config.lora.dropout,
            method=changed.method,
            bits=changed.qlora.bits,
            shards=changed.training.ranks if changed.training.shard else 1,
        )

    def describe_shortage(method: Method) -> str | None:
        """Describe the memory that this method lacks, or return None if it fits."""
        needs = estimate({"method": method, "training.shard": config.training.shard and method == "lora"})
        if gpu and needs.trainer > gpu.total_bytes:
            return (
                f"method {method} needs {needs.trainer / GIB:.1f} GiB for this model, but {gpu.name} has "
                f"{gpu.total_bytes / GIB:.1f}"
            )
        weights = config.training.ranks * (needs.base + needs.adapter)
        return explain_missing_ram(weights, ram, f"method {method}") if not gpu and ram else None

    try:
        shortage = describe_shortage(config.method)
    except UnknownModelSize:
        return
    if shortage:
        fitting_methods = [method for method in ADAPTER_METHODS if not describe_shortage(method)]
        remedy = f"it fits with method {' or '.join(fitting_methods)}" if fitting_methods else "use a smaller model"
        if gpu and "lora" not in fitting_methods:
            remedy += f". {describe_smaller_trainers(lambda changes: estimate(changes).trainer, gpu.total_bytes)}"

        shorter_limits = (tokens for tokens in ROW_LIMITS if tokens < longest_row)
        limit = next(
            (tokens for tokens in shorter_limits if gpu and estimate({}, tokens).trainer <= gpu.total_bytes), 0
        )
        if limit:
            remedy += (
                f". Or leave out the longest rows, of up to {longest_row} tokens: data.max_seq_length={limit} fits"
            )

        raised = kernel_limit.raise_limit(gpu, ram) if gpu else None
        if raised and estimate({}).trainer <= raised.total_bytes:
            remedy = f"it fits as it is once {kernel_limit.describe_raising(raised)}. With the present limit, {remedy}"
        raise NotEnoughMemory(f"{shortage}; {remedy}")
