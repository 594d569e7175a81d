"""Run one command under limits, in a sandbox that keeps the host's files, network and processes out.

    with sandbox.box({"main.c": source}, Limits(cpu_s=2)) as opened:
        built = opened.run(["/usr/bin/gcc", "main.c"])

The isolation level is established once per process, by running attacks (`level`). The kernel is shared, so there is
no defence against kernel exploits. docs/concepts/sandbox.md lists what each level guarantees.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from haloforge.judge.sandbox.canaries import level, notes
from haloforge.judge.sandbox.flavours import Flavour, UserPython, modules, packages
from haloforge.judge.sandbox.limits import (
    CPU_LIMIT,
    MEMORY_LIMIT,
    MIB,
    OUTPUT_LIMIT,
    VIOLATION,
    WALL_LIMIT,
    Limits,
    Outcome,
    Surroundings,
)
from haloforge.judge.sandbox.protocol import LANDLOCK, NS, RLIMITS
from haloforge.judge.sandbox.sandboxes import Sandbox
from haloforge.judge.sandbox.zygotes import end_idle


def box(
    files: Mapping[str, str | bytes],
    limits: Limits | None = None,
    *,
    level: str | None = None,
    mounts: Sequence[str] = (),
    talks: bool = False,
    flavour: Flavour | None = None,
    surroundings: Surroundings | None = None,
) -> Sandbox:
    """Return a fresh sandbox with `files` in its /work; use it with `with`.

    Args:
        files: {relative path: content}; folders are made.
        limits: the default limits of runs, and the size of the sandbox's disk.
        level: the result of `level()`; None calls it (a tenth of a second, once per process).
        mounts: more folders or files of the host that the sandbox sees, read-only, under their own absolute paths.
        talks: run one long-lived command that takes requests (`Sandbox.start`, `Sandbox.ask`), instead of `run`.
        flavour: preload a Python with these modules, for `Sandbox.call`.
        surroundings: paths to hide from the sandbox, and whether it has a localhost.

    Raises:
        ValueError: a name in `files` leaves the sandbox.
        MissingTool: no sandbox works here, or a module of `flavour` cannot be loaded; the message has the remedy.
        SandboxFault: this one sandbox could not be started.
    """
    return Sandbox(files, limits or Limits(), level or _level(), mounts, talks, flavour, surroundings)


def close() -> None:
    """Stop this process's idle zygotes; the next sandbox starts a new one."""
    end_idle()


_level = level

__all__ = [
    "CPU_LIMIT", "LANDLOCK", "MEMORY_LIMIT", "MIB", "NS", "OUTPUT_LIMIT", "RLIMITS", "VIOLATION", "WALL_LIMIT",
    "Flavour", "Limits", "Outcome", "Sandbox", "Surroundings", "UserPython", "box", "close", "level",
    "modules", "notes", "packages",
]  # fmt: skip
