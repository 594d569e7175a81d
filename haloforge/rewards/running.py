"""Lets a reward function run a model's program in haloforge's sandbox."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from haloforge.core.records import CPU_S
from haloforge.judge.api.machine import sandbox
from haloforge.judge.api.verifiers import Verifier


def run_in_sandbox(
    command: Sequence[str],
    files: Mapping[str, str | bytes] | None = None,
    stdin: str | bytes = b"",
    *,
    cpu_s: float = CPU_S,
    allow_weak: bool = False,
) -> sandbox.Outcome:
    """Run one command in a fresh sandbox without a network. The outcome has `ok`, `exit_code`, `stdout` and `stderr`.

    Args:
        command: the program by its absolute path, and its arguments.
        files: the contents of its working folder, by name.

    Raises:
        MissingTool: no sandbox holds on this machine.
    """
    verifier = Verifier(cpu_s=cpu_s, allow_weak=allow_weak)
    return verifier.run(command, files, stdin.encode() if isinstance(stdin, str) else stdin)
