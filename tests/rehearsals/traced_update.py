"""Traces the memory of a real `ModelTrainer.update`, with the choices that it makes on a GPU, but without arithmetic.

Large float tensors are allocated and never written, so a 7B takes under 1 GB of RAM. Token ids and masks keep their
values, because the prefix tree and TRL branch on them. Attention and autocast are the CPU's. The workspaces of GPU
kernels and what torch's allocator keeps in its cache are not counted.
"""

from __future__ import annotations

import random
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import torch
from torch.utils._pytree import tree_flatten, tree_map_only, tree_unflatten

from haloforge.config import RaftConfig
from haloforge.core.records import TrainingExample
from haloforge.hardware.needs import MAX_DENSE_LOGITS_ON_GPU
from haloforge.trainer import batch_plan, model_trainer, probes, trl_internals
from haloforge.trainer.plan import CyclePart, plan_part
from haloforge.trainer.settings import build_raft_update, build_trainer_settings
from tests.support.live_tensors import Live

SKIPPED_FROM_NUMBERS = 8192


def is_skipped(value: Any) -> bool:
    return torch.is_tensor(value) and value.is_floating_point() and value.numel() >= SKIPPED_FROM_NUMBERS


class WithoutArithmetic(Live):
    """Gives an operation on a large float tensor a result of the right size, and leaves it unwritten."""

    def __init__(self) -> None:
        super().__init__()
        self._results: dict[Any, Any] = {}
        """Results on the meta device by operation and sizes, since working one out takes a millisecond."""

    def compute(self, operation: Any, args: Any, kwargs: Any) -> Any:
        values, layout = tree_flatten((args, kwargs))
        if operation.is_view or operation is torch.ops.aten._unsafe_view.default or not any(map(is_skipped, values)):
            return operation(*args, **kwargs)
        if operation._schema.is_mutable:
            return kwargs.get("out", args[0]) if operation._schema.returns else None
        key = (operation, *((v.shape, v.stride(), v.dtype) if torch.is_tensor(v) else str(v) for v in values))
        if key not in self._results:
            args, kwargs = tree_unflatten(list(map(_move_to_meta, values)), layout)
            self._results[key] = operation(*args, **kwargs)
        return tree_map_only(torch.Tensor, _allocate, self._results[key])


def _move_to_meta(value: Any) -> Any:
    if isinstance(value, torch.device):
        return torch.device("meta")
    if not torch.is_tensor(value) or (value.dtype == torch.bool and value.dim() == 2):  # such a mask selects rows
        return value
    return torch.empty_strided(value.shape, value.stride(), dtype=value.dtype, device="meta")


def _allocate(like: torch.Tensor) -> torch.Tensor:
    tensor = torch.empty_strided(like.shape, like.stride(), dtype=like.dtype)
    return tensor if is_skipped(tensor) else tensor.zero_()


@dataclass
class Trace:
    peak_bytes: int = 0
    checkpointing: bool = False


def trace_updates(config: RaftConfig, model: Path, limit_bytes: int, lengths: list[tuple[int, int]]) -> Trace:
    """Trace two updates, of which the second has the optimizer's state. `lengths` are those of prompts and answers."""
    from transformers import AutoConfig, AutoModelForCausalLM
    from transformers.initialization import no_init_weights
    from trl.kernels import chunked_logprob

    sizes, chance, memory, trace = AutoConfig.from_pretrained(model), random.Random(0), WithoutArithmetic(), Trace()
    examples = [
        TrainingExample(str(number), *(tuple(chance.choices(range(sizes.vocab_size), k=count)) for count in pair))
        for number, pair in enumerate(lengths)
    ]

    def make_base(*_: Any) -> Any:
        with no_init_weights():
            base = AutoModelForCausalLM.from_config(sizes, dtype=torch.bfloat16)
        base.tie_weights()
        return base.requires_grad_(False).eval()

    def set_checkpointing(base: Any, is_on: bool, real: Any = batch_plan.set_checkpointing) -> None:
        trace.checkpointing = is_on
        real(base, is_on)

    with pytest.MonkeyPatch.context() as patch, memory:
        # No weight files are read or written, and no value is checked.
        patch.setattr(model_trainer, "require_model", lambda folder: folder)
        patch.setattr(model_trainer, "load_base", make_base)
        patch.setattr(model_trainer.ModelTrainer, "_write", lambda _, folder, dtype: folder.mkdir(exist_ok=True))
        patch.setattr(torch, "save", lambda *_: None)
        patch.setattr(model_trainer, "measure_change", lambda *_: 0.0)
        patch.setattr(model_trainer, "_require_finite", lambda loss, _: loss)
        patch.setattr(torch, "isfinite", lambda loss: torch.ones_like(loss, dtype=torch.bool))
        patch.setattr(probes.RowProbes, "_takes_tree", True)
        # The choices of a GPU, on which TRL's tiles are Triton kernels that work in place.
        patch.setattr(batch_plan, "_is_on_gpu", lambda _: True)
        patch.setattr(batch_plan, "measure_free_gpu_bytes", lambda limit: limit - memory.now)
        patch.setattr(batch_plan, "set_checkpointing", set_checkpointing)
        patch.setattr(trl_internals, "DENSE_LOGITS_LIMIT", MAX_DENSE_LOGITS_ON_GPU)
        for kernel in ("_forward_tile", "_backward_tile", "_addmm_fp32"):
            patch.setattr(chunked_logprob, kernel, lambda *_, **__: None)
        trainer = model_trainer.ModelTrainer(build_trainer_settings(config, str(model), 1, limit_bytes))
        for number in (1, 2):
            plan = plan_part(build_raft_update(config), CyclePart(number, 20))
            trainer.update(examples, plan, model / f"update-{number}")
    trace.peak_bytes = memory.peak
    return trace
