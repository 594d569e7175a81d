"""Moves a trainer to RAM and back, so that it can take turns with an engine on one GPU."""

from __future__ import annotations

import gc
from contextlib import suppress
from typing import Any

from haloforge.trainer.model_trainer import ModelTrainer


class HostWeights:
    """Keeps a copy of the frozen weights in RAM, so that later sleeps only have to drop the GPU's copy."""

    def __init__(self) -> None:
        from torch.utils.weak import WeakIdKeyDictionary

        self._copies: Any = WeakIdKeyDictionary()

    def leave_gpu(self, model: Any) -> None:
        import torch

        for weight in model.parameters():
            if type(weight) is torch.nn.Parameter and not weight.requires_grad:  # quantised weights move with .to()
                if weight not in self._copies:
                    self._copies[weight] = _copy_to_ram(weight.data)
                weight.data = self._copies[weight]


def _copy_to_ram(tensor: Any) -> Any:
    """Copy a tensor to RAM, pinned if the system allows it, because a GPU reads pinned memory about twice as fast."""
    copy = tensor.to("cpu", copy=True)
    with suppress(RuntimeError):
        return copy.pin_memory()
    return copy


def sleep(trainer: ModelTrainer, host_weights: HostWeights | None = None) -> None:
    """Move the model and the optimizer's state to RAM, and free the GPU's memory."""
    import torch

    if host_weights:
        host_weights.leave_gpu(trainer._model)
    _move(trainer, "cpu")
    if torch.cuda.is_available():
        gc.collect()
        torch.cuda.empty_cache()


def wake(trainer: ModelTrainer) -> None:
    _move(trainer, trainer.device)


def _move(trainer: ModelTrainer, device: Any) -> None:
    trainer._model.to(device)
    if trainer._previous is not None:
        trainer._previous = {name: tensor.to(device) for name, tensor in trainer._previous.items()}
    for state in (trainer.optimizer_state or {}).values():
        # Scalars, such as AdamW's step count, stay where they are.
        state.update({name: tensor.to(device) for name, tensor in state.items() if tensor.dim()})
