"""The allocator of a process that trains."""

import os
import subprocess
import sys

from haloforge.actors.trainer import build_variables
from haloforge.trainer.settings import TrainerSettings


def read_variables(on_gpu=False):
    return build_variables(TrainerSettings("model", on_gpu=on_gpu))


def test_a_trainer_on_a_cpu_starts_quietly_with_jemalloc(monkeypatch):
    monkeypatch.delenv("LD_PRELOAD", raising=False)
    line = [sys.executable, "-c", "print(open('/proc/self/maps').read())"]
    started = subprocess.run(line, env=os.environ | read_variables(), capture_output=True, text=True, check=True)
    assert ("libjemalloc" in started.stdout, started.stderr) == (True, "")
    assert "LD_PRELOAD" not in read_variables(on_gpu=True)


def test_what_the_user_preloads_stays(monkeypatch):
    monkeypatch.setenv("LD_PRELOAD", "libtcmalloc.so")
    assert "LD_PRELOAD" not in read_variables()
