"""Method sparse trains only a masked part of the linear layers, and revises the mask as RigL does (arXiv:1911.11134).

The first step selects the weights with the largest gradients. At each revision, those that changed least are reset to
their initial values, and frozen ones with the largest gradients take their place. It saves no memory, because gradients
and optimizer state cover all weights. Importing this module loads torch.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import torch
from safetensors.torch import load_file, save_file
from transformers import TrainerCallback

from haloforge.config.blocks import SparseBlock
from haloforge.trainer.weights import copy_weights, get_trainable

MASKS_FILE = "sparse_masks.safetensors"
"""The file in a checkpoint that holds the masks."""


class WeightMasks(TrainerCallback):
    """Keeps the weights outside the masks at the values that they had when this callback was created."""

    def __init__(self, model: Any, settings: SparseBlock, resume: Path | None = None) -> None:
        self.settings = settings
        self.weights = get_trainable(model)
        self.initial = copy_weights(model)
        self.masks: dict[str, torch.Tensor] = {}
        if resume:
            saved = load_file(resume / MASKS_FILE)
            self.masks = {name: saved[name].to(weight.device) for name, weight in self.weights.items()}
        self._gradients: dict[str, torch.Tensor] = {}

    def write(self, folder: Path) -> None:
        save_file({name: mask.contiguous() for name, mask in self.masks.items()}, folder / MASKS_FILE)

    def _revises(self, step: int) -> bool:
        return self.settings.use_rigl and step > 0 and step % self.settings.mask_update_interval == 0

    @torch.no_grad()
    def on_pre_optimizer_step(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        if not self.masks:
            share = 1 - self.settings.sparsity_ratio
            for name, weight in self.weights.items():
                count = round(share * weight.numel())
                self.masks[name] = mask_largest(get_gradient(weight).abs(), count)

        if self._revises(state.global_step):
            self._gradients = {name: get_gradient(weight).abs() for name, weight in self.weights.items()}
        for name, weight in self.weights.items():
            get_gradient(weight).mul_(self.masks[name])

    @torch.no_grad()
    def on_optimizer_step(self, args: Any, state: Any, control: Any, optimizer: Any = None, **_: Any) -> None:
        if self._gradients:
            self._revise(optimizer)
            self._gradients = {}
        for name, weight in self.weights.items():
            weight.copy_(torch.where(self.masks[name], weight, self.initial[name]))

    def _revise(self, optimizer: Any) -> None:
        for name, weight in self.weights.items():
            # The trained weights that moved least give their places to the frozen ones with the largest gradients.
            mask = self.masks[name]
            moved = (weight - self.initial[name]).abs()
            count = round(self.settings.mask_update_fraction * int(mask.sum()))
            dropped = mask_largest(torch.where(mask, -moved, -torch.inf), count)
            grown = mask_largest(torch.where(mask, -torch.inf, self._gradients[name]), count)
            self.masks[name] = (mask & ~dropped) | grown

            state = getattr(optimizer, "optimizer", optimizer).state.get(weight, {})
            for value in state.values():  # reset the optimizer's moments for the newly trained weights
                if torch.is_tensor(value) and value.shape == weight.shape:
                    value.mul_(~grown)


def get_gradient(weight: Any) -> torch.Tensor:
    assert weight.grad is not None, "every linear layer takes part in the loss"
    return weight.grad


def mask_largest(values: torch.Tensor, count: int) -> torch.Tensor:
    """Return a boolean mask of the `count` largest values."""
    mask = torch.zeros(values.numel(), dtype=torch.bool, device=values.device)
    mask[values.flatten().topk(min(count, values.numel()), sorted=False).indices] = True
    return mask.view_as(values)
