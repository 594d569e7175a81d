"""How a process that runs a model is set up: its threads, its allocator and its garbage collector."""

from __future__ import annotations

import gc
import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import metadata
from importlib.resources import files

THREAD_WAITING = {"OMP_WAIT_POLICY": "PASSIVE", "GOMP_SPINCOUNT": "2500"}
"""OpenMP settings, read when torch is loaded. An idle thread spins for about as long as Python takes between two matrix
products, then sleeps; none is pinned. Without spinning, two cores are hardly faster than one. With the default long
spin, one other busy program makes sampling eight times slower."""
KEPT_MEMORY = {"MALLOC_MMAP_THRESHOLD_": str(32 << 20), "MALLOC_TRIM_THRESHOLD_": str(256 << 20)}
"""Makes glibc reuse freed tensors' memory, which saves nine in ten page faults. Read when a process starts."""


def preload_jemalloc() -> dict[str, str]:
    """Return the variables that preload Ray's jemalloc into a process, unless the user preloads something.

    Training on a CPU with batches of many lengths fragments glibc's heap, until searching it takes a third of each
    step. Freed memory is never returned, or each step would fault its large tensors in again. So a small tensor must
    be allowed to split a free block of any size, or each step would take new memory.
    On a node that has Ray in another folder, the loader warns and goes on with glibc.
    """
    library = str(files("ray") / "core" / "libjemalloc.so")
    if "LD_PRELOAD" in os.environ or re.search(r"[\s:]", library) or not os.path.exists(library):
        return {}
    options = "oversize_threshold:0,thp:always,dirty_decay_ms:-1,lg_extent_max_active_fit:63"
    return {"LD_PRELOAD": library, "MALLOC_CONF": options}


def limit_pinned_cache() -> dict[str, str]:
    """Return the variable that stops torch from caching large blocks of pinned RAM and rounding up their size.

    Rounding to a power of two can nearly double the RAM of a sleeping model. `pinned_max_round_threshold_mb` would stop
    that too, but is unsafe: torch 2.13 then reuses a cached block for any request of the same power of two, even a
    larger one, and vLLM writes past its end.

    Nothing is returned if the user has configured the allocator, or if torch is too old to know the option, which it
    would refuse.
    """
    is_configured = any(f"PYTORCH_{kind}ALLOC_CONF" in os.environ for kind in ("", "CUDA_", "HIP_"))
    if is_configured or tuple(map(int, re.findall(r"\d+", metadata.version("torch"))[:2])) < (2, 13):
        return {}
    return {"PYTORCH_ALLOC_CONF": "pinned_max_cached_size_mb:1"}


@contextmanager
def pause_collector() -> Iterator[None]:
    """Pause garbage collection during large imports, then exclude all existing objects from later collections.

    That saves a third of importing torch and vLLM, and most of each collection that vLLM or transformers ask for.
    """
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()
