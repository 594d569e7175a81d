"""The sandbox tells a process that waits for a CPU from one that idles."""

import os
import subprocess
import sys
import time

import pytest

from haloforge.judge.sandbox.init import count_proportional_bytes
from haloforge.judge.sandbox.stopwatch import measure_processes


@pytest.mark.parametrize(("step", "is_busy"), [("pass", True), ("time.sleep(60)", False)])
def test_a_process_is_busy_if_any_of_its_threads_is(step, is_busy):
    code = f"import threading, time\ndef work():\n time.sleep(0.2)\n print(flush=True)\n while True: {step}\n"
    code += "threading.Thread(target=work).start()"
    with subprocess.Popen([sys.executable, "-c", code], stdout=subprocess.PIPE) as child:
        child.stdout.readline()
        time.sleep(0.5)
        _, _, states = measure_processes([child.pid], {})
        child.kill()
    assert (b"R" in states) == is_busy


def test_a_process_that_ends_while_its_memory_is_read_leaves_no_descriptor(monkeypatch):
    def read(*_):
        raise ProcessLookupError

    before = len(os.listdir("/proc/self/fd"))
    with monkeypatch.context() as patch:
        patch.setattr(os, "read", read)
        assert count_proportional_bytes([os.getpid()] * 50) == 0
    assert len(os.listdir("/proc/self/fd")) < before + 50
