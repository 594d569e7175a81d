"""Measures the time that processes use, without the time that they wait for a CPU.

Every time limit on the way to a verdict reads this stopwatch, so that a crowded machine only delays verdicts. It looks
at /proc from time to time, and books the interval since its last look by what the processes are doing.
"""

from __future__ import annotations

import os
import time

TICK_S = 1.0 / os.sysconf("SC_CLK_TCK")
PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
UNMETERED_FACTOR = 5
"""A run is ended when `Stopwatch.unmetered_s` reaches this multiple of its limit."""

# States of a thread in /proc.
_RUNNABLE = b"R"  # it has a CPU, or waits for one
_BLOCKED = b"D"  # it waits in the kernel, usually for a disk

# Fields of /proc/PID/stat, counted after the command's name.
_STATE = 0
_OWN_TICKS = slice(11, 13)
_REAPED_TICKS = slice(13, 15)
_THREADS = 17
_RESIDENT_PAGES = 21


class Stopwatch:
    """The times of one run. Call `look` about every `pause_s` seconds.

    Args:
        cpu_before_s: CPU time that the processes used before the run.
    """

    def __init__(self, pause_s: float, cpu_before_s: float = 0.0) -> None:
        self.cpu_s = 0.0
        self.idle_s = 0.0
        """Seconds in which all processes slept."""
        self.unmetered_s = 0.0
        """Seconds that `cpu_s` may miss: the run slept, was blocked in the kernel, or started processes. A child that
        nobody waits for takes its CPU time with it, so without this a stream of short ones could go on for ever."""
        self.resident_bytes = 0
        """At the last look. Pages that several processes share count several times."""

        self._pause_s = pause_s
        self._cpu_before_s = cpu_before_s
        self._ticks_by_pid: dict[int, int] = {}
        self._last_look = time.monotonic()

    def look(self, pids: list[int], reaped_cpu_s: float = 0.0) -> None:
        """Book the time since the last look. `reaped_cpu_s` is that of the processes that the caller has waited for."""
        has_new_process = any(pid not in self._ticks_by_pid for pid in pids)
        live_cpu_s, self.resident_bytes, states = measure_processes(pids, self._ticks_by_pid)
        cpu_s = max(live_cpu_s + reaped_cpu_s, sum(self._ticks_by_pid.values()) * TICK_S) - self._cpu_before_s

        # If this look comes late, the caller has waited for a CPU, and the processes may have done so too.
        now = time.monotonic()
        interval_s = min(now - self._last_look, 2 * self._pause_s)
        self._last_look = now

        if _RUNNABLE not in states and _BLOCKED not in states and cpu_s <= self.cpu_s:
            self.idle_s += interval_s
        if _RUNNABLE not in states or has_new_process:
            self.unmetered_s += interval_s
        self.cpu_s = max(self.cpu_s, cpu_s)

    @property
    def used_s(self) -> float:
        """The run's time under a single limit for computing and sleeping."""
        return max(self.cpu_s + self.idle_s, self.unmetered_s / UNMETERED_FACTOR)


def measure_processes(pids: list[int], seen: dict[int, int]) -> tuple[float, int, set[bytes]]:
    """Return (CPU seconds, resident bytes, the states of their threads) for live processes.

    CPU time includes that of reaped children. `seen` is updated with pid → the process's own CPU ticks, because the
    time of a process that nobody waits for is not added to any parent's.
    """
    ticks = pages = 0
    states: set[bytes] = set()
    for pid in pids:
        fields = _read_stat(f"/proc/{pid}")
        if not fields:
            continue

        seen[pid] = sum(map(int, fields[_OWN_TICKS]))
        ticks += seen[pid] + sum(map(int, fields[_REAPED_TICKS]))
        pages += int(fields[_RESIDENT_PAGES])
        states.add(fields[_STATE])
        # A process's state is that of its first thread, which in a JVM sleeps while others work.
        if _RUNNABLE not in states and int(fields[_THREADS]) > 1:
            states |= _read_thread_states(pid)
    return ticks * TICK_S, pages * PAGE_BYTES, states


def _read_thread_states(pid: int) -> set[bytes]:
    try:
        threads = os.listdir(f"/proc/{pid}/task")
    except OSError:  # it ended while we looked
        return set()
    stats = (_read_stat(f"/proc/{pid}/task/{thread}") for thread in threads)
    return {fields[_STATE] for fields in stats if fields}


def _read_stat(folder: str) -> list[bytes]:
    """Return the fields of a process or thread, or none if it has ended."""
    try:
        return read_page(f"{folder}/stat").rpartition(b") ")[2].split()
    except OSError:
        return []


def read_page(path: str) -> bytes:
    """Read a short file of /proc, at a fraction of the cost of `open`."""
    fd = os.open(path, os.O_RDONLY)
    try:
        return os.read(fd, 4096)
    finally:
        os.close(fd)
