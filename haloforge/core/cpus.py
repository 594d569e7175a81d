"""Counts the CPUs that this process may use, which under Slurm, `taskset` or Docker are fewer than the machine has."""

from __future__ import annotations

import math
import os
from collections.abc import Iterator
from pathlib import Path


def count_cpus(root: Path = Path("/")) -> int:
    """Return the size of the CPU affinity mask, or the tightest cgroup quota (rounded up) if that is smaller.

    Args:
        root: the folder under which `proc` and `sys` are read.
    """
    count = len(os.sched_getaffinity(0))
    for cgroup in list_cgroups(root, "cpu"):
        if quota := _read_quota(cgroup):
            count = min(count, quota)
    return count


def list_cgroups(root: Path, controller: str) -> Iterator[Path]:
    """Yield the folder of this process's cgroup for `controller` and those of its ancestors, for cgroups v1 and v2."""
    try:
        lines = (root / "proc/self/cgroup").read_text(errors="replace").splitlines()
    except OSError:
        return
    for line in lines:
        _, controllers, name = line.split(":", 2)
        if not controllers or controller in controllers.split(","):
            # A container mounts its own cgroup as the root, so there only the last of these folders exists.
            group = Path(name.lstrip("/"))
            for folder in (group, *group.parents):
                yield root / "sys/fs/cgroup" / (controller if controllers else "") / folder


def _read_quota(cgroup: Path) -> int:
    """Return the cgroup's quota in whole CPUs, or 0 if it has none."""
    for files in (["cpu.max"], ["cpu.cfs_quota_us", "cpu.cfs_period_us"]):
        try:
            text = " ".join((cgroup / file).read_text() for file in files)
            quota, period = map(int, text.split())
        except (OSError, ValueError):  # missing files (the other cgroup version), or the quota "max"
            continue
        return math.ceil(quota / period) if quota > 0 else 0
    return 0
