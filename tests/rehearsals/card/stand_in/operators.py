"""Says how each operator of torch and vLLM computes on the stand-in. libraries/operators.cpp carries that out."""

import ctypes
import os
import re
from enum import IntEnum

import torch

from .kernels import KERNELS, WIDENING_PRODUCTS


class Way(IntEnum):
    AFTER_LAUNCH = 0
    """The CUDA code checks and allocates, and the CPU's kernel fills its results."""
    IN_FLOAT = 1
    """The same in float32, because most CPUs multiply 16-bit matrices very slowly."""
    INSTEAD = 2
    """Only the CPU's kernel runs, because the result's shape depends on the data."""


WAYS = {
    **dict.fromkeys(("mm", "addmm", "addmm_", "bmm", "baddbmm"), Way.IN_FLOAT),
    **dict.fromkeys(("nonzero", "masked_select", "bincount", "equal", "repeat_interleave"), Way.INSTEAD),
    **dict.fromkeys(("_unique", "_unique2", "unique_dim", "unique_consecutive"), Way.INSTEAD),
}
UNREGISTERED = ("aten::copy_", "aten::ldexp.Tensor")
"""These reach a kernel without being registered for CUDA."""

_native = ctypes.CDLL("liboperators.so", os.RTLD_NOW)
_own_library = torch.library.Library("standin", "DEF")
_aten_library = torch.library.Library("aten", "IMPL")
_intercepted = set()


def intercept_torch(_module):
    for name, product in WIDENING_PRODUCTS.items():
        _aten_library.impl(name, product, "CPU")
    for name in (*list_cuda_operators("aten"), *UNREGISTERED):
        intercept(name)
    if os.environ.get("STANDIN_HOLLOW"):
        pin_without_copying()


def intercept_vllm(_module):
    for name in list_cuda_operators("_C", "_C_cache_ops", "_vllm_fa2_C"):
        intercept(name)


def choose_runtime(module):
    """vLLM's sleep takes the first libcudart in memory, which may be a real one that was opened by its path."""
    module.find_loaded_library = lambda _: "libcudart.so.13"


def list_cuda_operators(*namespaces):
    names = torch._C._dispatch_get_registrations_for_dispatch_key("CUDA")
    return [name for name in names if name.partition("::")[0] in namespaces]


def intercept(full_name):
    """Intercept the operator `namespace::name.overload`, unless that has been done."""
    if full_name in _intercepted:
        return
    _intercepted.add(full_name)

    name, _, overload = full_name.partition(".")
    short_name = name.partition("::")[2]
    has_own_kernel = short_name in KERNELS and not overload
    host_name = register_own_kernel(name) if has_own_kernel else name
    way = WAYS.get(short_name, Way.AFTER_LAUNCH)
    _native.standin_intercept(name.encode(), overload.encode(), host_name.encode(), int(way))


def register_own_kernel(name):
    """Register our kernel for this operator as an operator with the same arguments, and return that one's name."""
    short_name = name.partition("::")[2]
    schema = torch._C._get_schema(name, "")
    readable = re.sub(r"\(\$\d+! -> \)", "!", str(schema))  # torch prints `Tensor!` in a form that it cannot read
    head, _, returns = readable.partition("::")[2].rpartition(" -> ")
    if len(schema.returns) > 1:
        returns = "Tensor[]"

    _own_library.define(f"{head} -> {returns}")
    _own_library.impl(short_name, KERNELS[short_name], "CPU")
    return f"standin::{short_name}"


def pin_without_copying():
    """Keep hollow tensors hollow when they are pinned. That copy is the CPU's, so it never reaches the driver."""
    pin = torch.Tensor.pin_memory
    is_hollow = ctypes.CDLL("libcuda.so.1").standin_is_hollow

    def pin_memory(tensor):
        if is_hollow(ctypes.c_size_t(tensor.nbytes)):
            return torch.empty_like(tensor, pin_memory=True)
        return pin(tensor)

    torch.Tensor.pin_memory = pin_memory
