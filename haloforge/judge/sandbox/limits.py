"""The resource limits of a sandboxed run, and its outcome."""

from __future__ import annotations

import resource
from dataclasses import dataclass

MIB = 1 << 20

CPU_LIMIT = "cpu_limit"
WALL_LIMIT = "wall_limit"
MEMORY_LIMIT = "memory_limit"
OUTPUT_LIMIT = "output_limit"
VIOLATION = "violation"

SPARE_ADDRESS_SPACE = 64 * MIB
"""Address space for code, libraries and stacks. A process may reserve twice its memory limit plus this, since reserved
memory is not necessarily used. The memory limit itself is enforced on resident memory."""
MIN_FILES = 32
"""The sandbox's own process 1 needs a few descriptors under the same limit."""


@dataclass(frozen=True, slots=True)
class Limits:
    """The limits of one run. `disk_bytes` applies to the whole sandbox; the others may change per run."""

    cpu_s: float = 10.0
    """CPU seconds, user and system, summed over the process tree."""
    wall_s: float = 30.0
    """Wall-clock seconds that a run may be idle, with all its processes asleep. Waiting for a CPU is not idling
    (see stopwatch.py)."""
    memory_bytes: int = 512 * MIB
    """Resident memory of the process tree; address space per process is capped at twice this plus 64 MiB."""
    reserved_bytes: int = 0
    """Address space on top of that, for runtimes that reserve more than they use."""
    output_bytes: int = 16 * MIB
    """Largest file that the run may write: stdout, stderr and each file on disk."""
    processes: int = 64
    """Processes and threads that may live at the same time."""
    stack_bytes: int = 64 * MIB
    open_files: int = 128
    disk_bytes: int = 64 * MIB
    """The size of the sandbox's /work, and separately of its /tmp."""


@dataclass(frozen=True, slots=True)
class Surroundings:
    """Extra settings for sandboxes that run a project's test suite."""

    hidden: tuple[str, ...] = ()
    """Real paths of folders and files within the mounts that are made unreadable."""
    localhost: bool = False
    """The sandbox can reach servers that it starts itself. Only at level ns, where it has a network of its own."""


def list_rlimits(limits: Limits, helpers: int) -> list[tuple[int, int]]:
    """Convert `limits` to (resource, value) pairs. Each applies per process, but RLIMIT_NPROC per user id.

    Args:
        helpers: how many of the user's processes are not the sample's.
    """
    address_space = 2 * limits.memory_bytes + SPARE_ADDRESS_SPACE + limits.reserved_bytes
    return [
        (resource.RLIMIT_CPU, int(limits.cpu_s) + 2),
        (resource.RLIMIT_FSIZE, limits.output_bytes),
        (resource.RLIMIT_NOFILE, max(limits.open_files, MIN_FILES)),
        (resource.RLIMIT_STACK, limits.stack_bytes),
        (resource.RLIMIT_NPROC, limits.processes + helpers),
        (resource.RLIMIT_AS, address_space),
    ]


@dataclass(frozen=True, slots=True)
class Outcome:
    """How one run ended. It says what happened, not whether that is good."""

    exit_code: int | None
    """The exit code, or None if a signal ended the run or its sandbox died."""
    signal: int | None
    stdout: bytes
    stderr: bytes
    cpu_s: float
    """CPU seconds of the process tree."""
    wall_s: float
    peak_bytes: int
    """Peak resident size (of one process at its end, of the tree while it ran); a few MB are the sandbox's own."""
    ended_by: str | None
    """None | cpu_limit | wall_limit | memory_limit | output_limit | violation."""
    level: str

    @property
    def ok(self) -> bool:
        """The run ended by itself with exit code 0."""
        return self.ended_by is None and self.exit_code == 0
