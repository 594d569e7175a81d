"""Waits for a reply from another process, for as long as that process only lacks a CPU.

The wait still has an end. A program can starve itself, by lowering its priority or by yielding the CPU in an endless
loop, and it must neither hold a verifier for ever nor escape its `timeout`. So at the end, a trial tells whether a
program that wanted a CPU would have got one.
"""

from __future__ import annotations

import select
import time
from collections.abc import Sequence

from haloforge.core.errors import SandboxFault
from haloforge.judge.sandbox.scratch import list_descendants
from haloforge.judge.sandbox.stopwatch import UNMETERED_FACTOR, Stopwatch, measure_processes

MAX_SLOWDOWN = 60
"""A wait ends after this multiple of its time limit. 40 busy processes on two cores slow a program down 21 times."""
MIN_CPU_SHARE = 0.1
"""With this share of a CPU, a program is offered six times its limit before the wait ends."""
_TRIAL_S = 1.0
_PAUSE_S = 0.1


def wait_for_reply(fds: Sequence[int], pid: int, limit_s: float) -> list[int]:
    """Return the readable ones of `fds`, or none once `pid` and its descendants have computed or slept for `limit_s`.

    Raises:
        SandboxFault: the machine is too crowded for them to use their time.
    """
    start = time.monotonic()
    poller = select.poll()
    for fd in fds:
        poller.register(fd, select.POLLIN)

    stopwatch = None  # most replies come within the first pause, and then nothing is measured
    while not (events := poller.poll(_PAUSE_S * 1000)):
        pids = [pid, *list_descendants(pid)]
        if stopwatch is None:
            stopwatch = Stopwatch(_PAUSE_S, cpu_before_s=measure_processes(pids, {})[0])
        stopwatch.look(pids)

        # On several cores, CPU time passes faster than the clock.
        waited_s = time.monotonic() - start
        if min(stopwatch.used_s, waited_s) >= limit_s:
            return []
        if waited_s >= MAX_SLOWDOWN * limit_s:
            raise_if_crowded(waited_s)
            return []
    return [fd for fd, _ in events]


def wait_unless_idle(fd: int, sandbox_pids: Sequence[int], idle_s: float, longest_s: float) -> bool:
    """Wait until `fd` is readable. Return False once the runs of all these sandboxes have together slept for `idle_s`.

    Raises:
        SandboxFault: the machine is too crowded for the runs to end within `longest_s`.
    """
    start = time.monotonic()
    poller = select.poll()
    poller.register(fd, select.POLLIN)

    stopwatch = Stopwatch(_PAUSE_S)
    while not poller.poll(_PAUSE_S * 1000):
        stopwatch.look([run_pid for pid in sandbox_pids for run_pid in list_descendants(pid)])
        if stopwatch.idle_s >= idle_s or stopwatch.unmetered_s >= UNMETERED_FACTOR * idle_s:
            return False
        if time.monotonic() - start >= longest_s:
            raise_if_crowded(longest_s)
            return False
    return True


def raise_if_crowded(waited_s: float) -> None:
    """Raise SandboxFault if the machine, rather than the program, is why a wait of `waited_s` has run out."""
    share = _measure_cpu_share()
    if share < MIN_CPU_SHARE:
        raise SandboxFault(
            f"this machine is overloaded: a process gets {share:.0%} of a CPU, and a program had not ended after "
            f"{waited_s:.0f} s; stop other work on it"
        )


def _measure_cpu_share() -> float:
    """Keep this thread busy for a moment, and return the share of that time in which it had a CPU."""
    start = time.monotonic()
    cpu_before_s = time.thread_time()
    while time.monotonic() - start < _TRIAL_S:
        pass
    return (time.thread_time() - cpu_before_s) / (time.monotonic() - start)
