"""Advises on the kernel's limit on the RAM that an AMD APU may use (`ttm.pages_limit`), by default half of the RAM."""

from __future__ import annotations

import math
from dataclasses import replace

from haloforge.hardware.devices import GIB, RESERVE_BYTES, Gpu

PAGE_SIZE = 4096


def round_up_installed_gib(ram: int) -> int:
    """Estimate the installed RAM in GiB from the kernel's total in bytes, which is somewhat less."""
    return 16 * math.ceil(ram / (16 * GIB))


def recommend_limit_gib(installed: int) -> int:
    """Return how many of the installed GiB the GPU should get. Compilers and the system need the rest."""
    return min(installed * 13 // 16, installed - 16)


def explain_setting_limit(gib: int) -> str:
    return (
        f"add ttm.pages_limit={gib * GIB // PAGE_SIZE} ({gib} GiB) to the kernel's command line and restart, or: "
        f"sudo amd-ttm --set {gib}"
    )


def raise_limit(gpu: Gpu, ram: int | None) -> Gpu | None:
    """Return the GPU as it would be with the recommended limit, or None if that would give it no more memory.

    Args:
        ram: the total RAM of the GPU's machine in bytes, if it is known.
    """
    if gpu.vendor != "amd" or not gpu.unified or ram is None:
        return None

    limit = recommend_limit_gib(round_up_installed_gib(ram)) * GIB
    is_short_of_ram = gpu.free_bytes < gpu.total_bytes - gpu.used_bytes  # other programs, not the limit, hold it back
    if limit <= gpu.total_bytes or is_short_of_ram:
        return None
    return replace(gpu, total_bytes=limit, free_bytes=min(limit, ram - RESERVE_BYTES) - gpu.used_bytes)


def describe_raising(raised: Gpu) -> str:
    """Describe how to set the kernel limit of a GPU that `raise_limit` has returned."""
    return f"the kernel lets the GPU use more memory: {explain_setting_limit(raised.total_bytes // GIB)}"
