"""The allocator of a process that trains."""

import os
import subprocess
import sys

from haloforge.actors.trainer import build_variables
from haloforge.trainer.settings import TrainerSettings

STEPS = """
import ctypes, psutil
libc = ctypes.CDLL(None)
libc.malloc.restype, libc.free.argtypes = ctypes.c_void_p, [ctypes.c_void_p]
for _ in range(30):
    for count, size in ((1, 64 << 20), (128, 64 << 10)):
        for block in [ctypes.memset(libc.malloc(size), 1, size) for _ in range(count)]:
            libc.free(block)
    print(psutil.Process().memory_info().rss >> 20)
"""
"""Allocates like a training step, large logits and many small tensors, and prints the MiB held after each."""


def read_variables(on_gpu=False):
    return build_variables(TrainerSettings("model", on_gpu=on_gpu))


def test_a_trainer_on_a_cpu_starts_quietly_with_jemalloc(monkeypatch):
    monkeypatch.delenv("LD_PRELOAD", raising=False)
    line = [sys.executable, "-c", "print(open('/proc/self/maps').read())"]
    started = subprocess.run(line, env=os.environ | read_variables(), capture_output=True, text=True, check=True)
    assert ("libjemalloc" in started.stdout, started.stderr) == (True, "")
    assert "LD_PRELOAD" not in read_variables(on_gpu=True)


def test_a_trainers_memory_does_not_grow_with_its_steps(monkeypatch):
    monkeypatch.delenv("LD_PRELOAD", raising=False)
    held = subprocess.check_output([sys.executable, "-c", STEPS], env=os.environ | read_variables()).split()
    assert int(held[-1]) - int(held[0]) < 32


def test_what_the_user_preloads_stays(monkeypatch):
    monkeypatch.setenv("LD_PRELOAD", "libtcmalloc.so")
    assert "LD_PRELOAD" not in read_variables()
