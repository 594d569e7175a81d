"""Large imports without the garbage collector, which would search the same objects again and again."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def pause_collector() -> Iterator[None]:
    """What is there at the block's end is never searched, so use it only for what stays as long as the process.

    That saves a third of importing torch and vLLM, and most of each collection that vLLM or transformers ask for.
    """
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()
