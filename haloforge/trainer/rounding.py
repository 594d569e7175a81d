"""Quantisation-aware training of a LoRA adapter for llama.cpp's Q4_0. Importing this module loads torch.

A layer computes with its merged weights rounded, and the adapter gets the gradient of the unrounded layer (the
straight-through estimator). The output head is left alone, because llama.cpp gives it six bits or more.
"""

from __future__ import annotations

from functools import partial
from typing import Any

import torch
from peft.tuners.lora import Linear as LoraLinear
from torch.nn import functional

BLOCK = 32
"""The number of consecutive weights in a row that share one scale."""


def round_to_q4_0(weight: torch.Tensor) -> torch.Tensor:
    """Return the float32 values that llama.cpp reads from a Q4_0 file that was quantised from f16."""
    blocks = weight.half().float().unflatten(-1, (-1, BLOCK))
    scale = blocks.gather(-1, blocks.abs().argmax(-1, keepdim=True)) / -8
    inverse = torch.where(scale == 0, 0.0, 1 / scale)
    levels = (blocks * inverse + 8.5).floor_().clamp_(max=15)
    return ((levels - 8) * scale.half().float()).flatten(-2)


def compute_in_q4_0(model: Any) -> None:
    """Make a PEFT model compute as its Q4_0 file will. Layers without an adapter are rounded once, in place."""
    head = model.get_output_embeddings()
    adapted = [layer for layer in model.modules() if isinstance(layer, LoraLinear)]
    unrounded_ids = {id(head.weight), *(id(weight) for layer in adapted for weight in layer.parameters())}
    for layer in model.modules():
        is_plain = isinstance(layer, torch.nn.Linear | torch.nn.Embedding) and id(layer.weight) not in unrounded_ids
        if is_plain and not layer.weight.shape[-1] % BLOCK:
            layer.weight.data.copy_(round_to_q4_0(layer.weight.data))
    for layer in adapted:
        if layer.base_layer is not head and not layer.in_features % BLOCK:
            layer.forward = partial(_forward, layer)  # type: ignore[method-assign, unused-ignore]


def _forward(layer: Any, x: torch.Tensor) -> torch.Tensor:
    (name,) = layer.active_adapters
    down = layer.lora_A[name]
    up = layer.lora_B[name]
    base = layer.base_layer

    with torch.no_grad(), torch.autocast(x.device.type, enabled=False):
        weight = base.weight.T if layer.fan_in_fan_out else base.weight
        rounded = round_to_q4_0(weight.float() + layer.scaling[name] * (up.weight @ down.weight)).to(weight.dtype)
    result = functional.linear(x, rounded, base.bias)
    if not torch.is_grad_enabled():
        return result

    # This term is zero. It only carries the gradient to the adapter, without computing one for the whole matrix.
    adapter_output: torch.Tensor = layer.scaling[name] * up(down(x.detach().to(down.weight.dtype)))
    return result + (adapter_output - adapter_output.detach()).to(result.dtype)
