"""Run one command under limits, in a sandbox that keeps the host's files, network and processes out.

    with sandbox.box({"main.c": source}, Limits(cpu_s=2)) as opened:
        built = opened.run(["/usr/bin/gcc", "main.c"])

The level is proved by running attacks once per process (`level`). No defence against kernel exploits: the kernel
is shared. docs/reference/sandbox.md says what each level holds.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from haloforge.core.former_names import accept_former_names
from haloforge.judge.sandbox.canaries import level, notes
from haloforge.judge.sandbox.flavours import Flavour, modules, packages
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

Box = Sandbox
"""Earlier releases call a sandbox by this name."""


@accept_former_names(slot=None)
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
        limits: for every run that names none of its own, and for the sandbox's disk.
        level: the result of `level()`; None calls it (a tenth of a second, once per process).
        mounts: more folders or files of the host that the sandbox sees, read-only, under their own absolute paths.
        talks: for one command that is asked again and again (`Sandbox.start`, `Sandbox.ask`) instead of `Sandbox.run`.
        flavour: the sandbox holds a Python that has imported these modules, for `Sandbox.call`.
        surroundings: paths to hide from the sandbox, and whether it has a localhost.

    Raises:
        ValueError: a name in `files` leaves the sandbox.
        MissingTool: this machine cannot hold a sandbox, or not a module of `flavour`; the message has the remedy.
        SandboxFault: this one sandbox could not be started.
    """
    return Sandbox(files, limits or Limits(), level or _level(), mounts, talks, flavour, surroundings)


def close() -> None:
    """Stop this process's idle zygotes; the next sandbox starts a new one."""
    end_idle()


_level = level

__all__ = [
    "CPU_LIMIT", "LANDLOCK", "MEMORY_LIMIT", "MIB", "NS", "OUTPUT_LIMIT", "RLIMITS", "VIOLATION", "WALL_LIMIT",
    "Box", "Flavour", "Limits", "Outcome", "Sandbox", "Surroundings", "box", "close", "level",
    "modules", "notes", "packages",
]  # fmt: skip
