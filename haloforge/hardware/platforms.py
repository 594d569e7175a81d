"""Reports the limits of systems other than Linux on x86-64, before any Linux-only module is imported.

`make setup` runs this file with whatever Python the system has, so it imports nothing from haloforge.
"""

from __future__ import annotations

import platform
import sys

_ELSEWHERE = "The file that `haloforge report` writes there, and exported models, can be used here"


def describe_limits(system: str, machine: str) -> str | None:
    """Describe a platform's limits, or return None if it has none. The arguments come from the module `platform`."""
    if system == "Windows":
        return f"on Windows haloforge needs WSL 2 (`wsl --install`): install it there. {_ELSEWHERE}"
    if system != "Linux":
        return (
            f"on {'macOS' if system == 'Darwin' else system} no answer can be judged and no model trained, as the "
            f"sandbox needs Linux: use a virtual machine or another computer. {_ELSEWHERE}"
        )
    if machine != "x86_64":
        return (
            f"on {machine} nothing has been tried. Answers are judged in sandboxes without a filter of system calls "
            "(`haloforge doctor` says what they hold), and the packages for training are pinned for x86-64"
        )
    return None


def say_limits(needs_linux: bool = False) -> None:
    """Print this platform's limits, if any. Exit on Windows, and wherever Linux is needed but absent."""
    system = platform.system()
    if limits := describe_limits(system, platform.machine()):
        print(f"haloforge: {limits}", file=sys.stderr)
        if system == "Windows" or (needs_linux and system != "Linux"):
            raise SystemExit(2)


if __name__ == "__main__":
    say_limits(needs_linux=True)
