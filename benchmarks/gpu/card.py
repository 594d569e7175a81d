"""Measures the card itself: its peak rates, and how busy and how full it is while a job runs."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import NamedTuple

from haloforge.hardware.devices import GIB, Gpu, detect_gpus

WATCH_INTERVAL_S = 0.5
TIMED_S = 0.5
MATRIX_SIZES = (512, 2048, 8192)
COPIED_BYTES = GIB


class Reading(NamedTuple):
    seconds: float
    """Since the watch began."""
    busy: float | None
    """The share of the last moment in which a kernel ran. None if the driver does not say."""
    used_bytes: int
    """Beyond what was in use when the watch began."""


def read_card() -> Gpu:
    return detect_gpus()[0]


@contextmanager
def watch_card() -> Iterator[list[Reading]]:
    """Yield a list that fills with readings until the block ends."""
    began = time.monotonic()
    used_before = read_card().used_bytes
    readings: list[Reading] = []
    done = threading.Event()

    def watch() -> None:
        while not done.wait(WATCH_INTERVAL_S):
            card = read_card()
            readings.append(Reading(time.monotonic() - began, card.busy, card.used_bytes - used_before))

    threading.Thread(target=watch, daemon=True).start()
    try:
        yield readings
    finally:
        done.set()


@contextmanager
def leave_free(free_bytes: int) -> Iterator[None]:
    """Hold the rest of the card's memory, so that other processes find a smaller card."""
    import torch

    torch.zeros(1, device="cuda")  # this process's own context takes memory too
    held = torch.zeros(max(0, read_card().free_bytes - free_bytes), dtype=torch.uint8, device="cuda")
    yield
    del held


def measure_matrix_flops() -> float:
    """Return the operations a second of BF16 matrix products. The numbers are random, because zeros are quicker."""
    import torch

    best = 0.0
    for size in MATRIX_SIZES:
        matrix = torch.randn(size, size, dtype=torch.bfloat16, device="cuda")
        seconds = _time_on_gpu(partial(torch.matmul, matrix, matrix))
        best = max(best, 2 * size**3 / seconds)
        if seconds > TIMED_S / 10:  # the card is saturated, and the next size would take it too long
            break
    return best


def measure_bandwidth() -> float:
    """Return the bytes a second that a copy within the card reads and writes."""
    import torch

    source = torch.zeros(COPIED_BYTES, dtype=torch.uint8, device="cuda")
    target = torch.empty_like(source)
    return 2 * COPIED_BYTES / _time_on_gpu(lambda: target.copy_(source))


def _time_on_gpu(launch: Callable[[], object]) -> float:
    """Return the mean seconds of a kernel, which is launched often enough to hide the wait for its end."""
    import torch

    def time_launches(count: int) -> float:
        torch.cuda.synchronize()
        began = time.monotonic()
        for _ in range(count):
            launch()
        torch.cuda.synchronize()
        return (time.monotonic() - began) / count

    time_launches(1)  # the first launch loads its library
    return time_launches(max(1, int(TIMED_S / time_launches(1))))
