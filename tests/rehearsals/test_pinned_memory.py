"""The buffers that torch's own allocator gives a sleeping engine, with malloc in place of the GPU's driver."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from haloforge.engine.launch import set_environment
from haloforge.engine.settings import EngineSettings

pytestmark = [pytest.mark.long, pytest.mark.internals("torch")]

LAYER_MIB = [32, 26, 260, 130]
SEGMENTS = [mib * 2**20 for mib in (1040, *LAYER_MIB * 28, 1040)]
"""The weights of Qwen2.5-7B in BF16, in the segments that vLLM copies to RAM one by one."""

SLEEP_TWICE = """
import ctypes, json, sys

library = ctypes.CDLL(sys.argv[1])
library.allocate_block.restype = ctypes.c_void_p
library.get_block_size.restype = ctypes.c_size_t
for sleep in range(2):
    blocks = [ctypes.c_void_p(library.allocate_block(ctypes.c_size_t(size))) for size in json.loads(sys.argv[2])]
    sizes = [library.get_block_size(block) for block in blocks]
    for block in blocks:  # vLLM drops its copies when it wakes
        library.release_block(block)
print(json.dumps(sizes))
"""


@pytest.fixture(scope="module")
def allocator(tmp_path_factory):
    import torch

    torch_folder = Path(torch.__file__).parent
    library = tmp_path_factory.mktemp("pinned") / "allocator.so"
    command = ["g++", "-std=c++20", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("pinned_memory.cpp")]
    command += [f"-I{torch_folder}/include", f"-L{torch_folder}/lib", f"-Wl,-rpath,{torch_folder}/lib"]
    subprocess.run([*command, "-lc10", "-ltorch_cpu"], check=True)
    return library


def measure_second_sleep(allocator, variables):
    """Return the size of each segment's buffer. torch reads its options once, so this takes a new process."""
    command = [sys.executable, "-c", SLEEP_TWICE, allocator, json.dumps(SEGMENTS)]
    return json.loads(subprocess.run(command, env=variables, capture_output=True, check=True).stdout)


def test_each_buffer_of_a_sleeping_engine_has_exactly_its_segments_size(allocator, tmp_path, monkeypatch):
    monkeypatch.delenv("PYTORCH_ALLOC_CONF", raising=False)
    with set_environment(str(tmp_path), EngineSettings("model", sleep_mode="sleep")):
        assert measure_second_sleep(allocator, dict(os.environ)) == SEGMENTS


def test_torchs_option_against_rounding_alone_still_gives_buffers_that_are_too_small(allocator):
    """Once this fails, that option is the better one, because it keeps the buffers pinned between two sleeps."""
    sizes = measure_second_sleep(allocator, {"PYTORCH_ALLOC_CONF": "pinned_max_round_threshold_mb:1"})
    too_small = sum(size < wanted for size, wanted in zip(sizes, SEGMENTS, strict=True))
    print(f"{too_small} of {len(SEGMENTS)} buffers are too small")
    assert too_small
