"""Other processes: whether one lives, and a fake of a run's driver."""

from __future__ import annotations

import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path

FAKE_DRIVER = """
import fcntl, os, signal, socket, sys
signal.signal(signal.SIGINT, signal.SIG_IGN if "background" in sys.argv else signal.SIG_DFL)
lock = open(".lock", "w")
if "bystander" not in sys.argv:
    fcntl.flock(lock, fcntl.LOCK_EX)
print("pid", os.getpid(), "on", socket.gethostname(), file=lock, flush=True)
print(flush=True)
sys.stdin.read()
"""


@contextmanager
def start_fake_driver(folder, *words):
    """It ends with the block, with exit code 0 unless it got a signal."""
    folder.mkdir(exist_ok=True)
    command = [sys.executable, "-IS", "-c", FAKE_DRIVER, *words]
    with subprocess.Popen(command, cwd=folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as driver:
        driver.stdout.readline()
        yield driver


def alive(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[0] != "Z"
    except OSError:
        return False


def gone(pids, within_s=120.0) -> bool:
    deadline = time.monotonic() + within_s
    while any(map(alive, pids)) and time.monotonic() < deadline:
        time.sleep(0.05)
    return not any(map(alive, pids))
