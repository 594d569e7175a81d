"""Lets the linear layers on a CPU multiply equal rows of a batch only once.

The samples of a prompt have equal activations until their tokens differ, which with a confident model is late or never.
vLLM's prefix cache shares only whole blocks of the prompts. Rows are compared by value, so this holds for any
architecture. A GPU would gain nothing, because its decoding waits for memory.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

import torch

MIN_WEIGHTS = 2**18
"""In a smaller layer, finding the equal rows costs about as much as it saves."""
MAX_DISTINCT_SHARE = 0.9
"""If more of the rows are distinct, copying them costs about as much as it saves."""


def share_equal_rows(model: Any) -> None:
    """Wrap the kernel of each large linear layer and of the output head."""
    for layer in model.modules():
        if "cpu_linear" in vars(layer) and _count_weights(layer) >= MIN_WEIGHTS:
            layer.cpu_linear = partial(multiply_distinct_rows, layer.cpu_linear)


def multiply_distinct_rows(kernel: Callable[..., torch.Tensor], x: torch.Tensor, *parameters: Any) -> torch.Tensor:
    """Return `kernel(x, *parameters)`, for a kernel that treats each row of x (T, in) by itself."""
    if x.ndim != 2 or len(x) < 2 or not x.is_contiguous() or x[0].nbytes % 8:
        return kernel(x, *parameters)
    bits = x.view(torch.int64)
    checksums, groups = torch.unique(bits.sum(dim=1), return_inverse=True)
    if len(checksums) > MAX_DISTINCT_SHARE * len(x):
        return kernel(x, *parameters)
    distinct = bits.index_select(0, torch.empty_like(checksums).scatter_(0, groups, torch.arange(len(x))))
    if not torch.equal(distinct.index_select(0, groups), bits):
        return kernel(x, *parameters)
    return kernel(distinct.view(x.dtype), *parameters).index_select(0, groups)


def _count_weights(layer: Any) -> int:
    """vLLM has dropped `weight` once the kernel holds its own copy."""
    return getattr(layer, "input_size", 0) * getattr(layer, "output_size", 0) or layer.weight.numel()
