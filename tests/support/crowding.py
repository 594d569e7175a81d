"""Stands in for a crowded machine without crowding this one: a program of low priority beside one busy loop."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

CORE = max(os.sched_getaffinity(0))

STARVE = f"""
import contextlib, os, time
os.sched_setaffinity(0, [{CORE}])
os.nice(19)
with contextlib.suppress(OSError), open("/proc/self/autogroup", "w") as group:  # the priority of its session
    group.write("19")
"""
"""Python code after which a process in a session of its own gets about a seventieth of the busy core."""

WORK = "end = time.process_time() + 0.015\nwhile time.process_time() < end: pass\n"
"""Python code that takes a second after STARVE."""


@contextmanager
def busy_core() -> Iterator[None]:
    with subprocess.Popen(["/bin/sh", "-c", "while :; do :; done"]) as loop:
        try:
            os.sched_setaffinity(loop.pid, [CORE])
            yield
        finally:
            loop.kill()
