"""The buffers that torch's allocator for pinned memory gives a sleeping engine."""

from __future__ import annotations

import json

import pytest

from haloforge.processes.tuning import limit_pinned_cache

pytestmark = [pytest.mark.long, pytest.mark.internals("torch")]

LAYER_MIB = [32, 26, 260, 130]
SEGMENTS = [mib * 2**20 for mib in (1040, *LAYER_MIB * 28, 1040)]
"""The weights of Qwen2.5-7B in BF16, in the segments that vLLM copies to RAM one by one."""

SLEEP_TWICE = """
import ctypes, json, sys, torch

read_size = ctypes.CDLL("libcuda.so.1").standin_size
read_size.restype = ctypes.c_size_t
for sleep in range(2):
    buffers = [torch.empty(size, dtype=torch.uint8, pin_memory=True) for size in json.loads(sys.argv[1])]
    sizes = [read_size(ctypes.c_void_p(buffer.data_ptr())) for buffer in buffers]
    while buffers:  # vLLM drops its copies when it wakes
        del buffers[0]
print(json.dumps(sizes))
"""


def measure_second_sleep(machine, variables):
    """Return the size of each segment's buffer."""
    machine.variables = variables
    return json.loads(machine.run("python", "-c", SLEEP_TWICE, json.dumps(SEGMENTS)).splitlines()[-1])


def test_each_buffer_of_a_sleeping_engine_has_exactly_its_segments_size(machine, monkeypatch):
    monkeypatch.delenv("PYTORCH_ALLOC_CONF", raising=False)
    assert measure_second_sleep(machine, limit_pinned_cache()) == SEGMENTS


def test_torchs_option_against_rounding_alone_still_gives_buffers_that_are_too_small(machine):
    """Once this fails, that option is the better one, because it keeps the buffers pinned between two sleeps."""
    sizes = measure_second_sleep(machine, {"PYTORCH_ALLOC_CONF": "pinned_max_round_threshold_mb:1"})
    too_small = sum(size < wanted for size, wanted in zip(sizes, SEGMENTS, strict=True))
    print(f"{too_small} of {len(SEGMENTS)} buffers are too small")
    assert too_small
