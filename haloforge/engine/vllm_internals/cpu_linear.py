"""Quicker linear layers for CPUs: they keep 16-bit weights in 16 bits, and multiply equal rows of a batch only once.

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
MAX_PACKING_ERROR = 1e-6
"""The share of the weights' norm that packing may lose: about float32's own error. Weights saved in 16 bits pass."""


class RowSharing:
    """Finds the equal rows in the layers of one model."""

    def __init__(self) -> None:
        self._may_have_equal_rows = True

    def begin_step(self) -> None:
        self._may_have_equal_rows = True

    def multiply(self, kernel: Callable[..., torch.Tensor], x: torch.Tensor, *parameters: Any) -> torch.Tensor:
        """Return `kernel(x, *parameters)`, computing equal rows of x (T, in) once. The kernel must work row by row."""
        has_several_rows = x.ndim == 2 and len(x) > 1
        can_view_as_int64 = has_several_rows and x.is_contiguous() and x[0].nbytes % 8 == 0
        if not (self._may_have_equal_rows and can_view_as_int64):
            return kernel(x, *parameters)

        # Group the rows by a checksum of their bits.
        bits = x.view(torch.int64)
        checksums, groups = torch.unique(bits.sum(dim=1), return_inverse=True)
        if len(checksums) > MAX_DISTINCT_SHARE * len(x):
            self._may_have_equal_rows = False  # rows that differ here differ in the later layers too
            return kernel(x, *parameters)

        # Take one row from each group, and fall back if different rows share a checksum.
        row_by_group = torch.empty_like(checksums).scatter_(0, groups, torch.arange(len(x)))
        distinct = bits.index_select(0, row_by_group)
        if not torch.equal(distinct.index_select(0, groups), bits):
            return kernel(x, *parameters)
        return kernel(distinct.view(x.dtype), *parameters).index_select(0, groups)


def choose_kernel(
    choose_vllm_kernel: Callable[[Any, bool], None], sharing: RowSharing, layer: Any, remove_weight: bool
) -> None:
    """Set the `cpu_linear` of a linear layer or an output head."""
    weight = layer.weight
    if weight.is_meta or weight.ndim != 2 or weight.numel() < MIN_WEIGHTS:
        return choose_vllm_kernel(layer, remove_weight)

    if _can_pack(weight):
        layer.cpu_linear = partial(_multiply_packed, torch.ops.quantized.linear_prepack_fp16(weight, None))
        if remove_weight:
            layer.weight = torch.nn.Parameter(weight.new_empty(0), requires_grad=False)
    else:
        choose_vllm_kernel(layer, remove_weight)
    layer.cpu_linear = partial(sharing.multiply, layer.cpu_linear)


def _can_pack(weight: torch.Tensor) -> bool:
    """Whether these float32 weights survive packing into float16, as those that were saved in 16 bits do."""
    if weight.dtype != torch.float32 or "fbgemm" not in torch.backends.quantized.supported_engines:
        return False
    return all(torch.dist(rows, rows.half().float()) <= MAX_PACKING_ERROR * rows.norm() for rows in weight.split(1024))


def _multiply_packed(packed: Any, x: torch.Tensor, _weight: torch.Tensor, bias: torch.Tensor | None) -> torch.Tensor:
    """Multiply in float32, but read the weights as float16. With a small batch, memory bandwidth is the bottleneck."""
    product = torch.ops.quantized.linear_dynamic_fp16(x, packed)
    return product if bias is None else product.add_(bias)
