"""`haloforge doctor`: report the sandbox level, what a stronger level would need, and other problems of this machine.

As in a run, `haloforge.judge.sandbox.level` finds the level by probing a sandbox. Kernel settings are read only to
explain the result.
"""

from __future__ import annotations

import os
import platform
from collections.abc import Iterator
from typing import Annotated

import typer

from haloforge.core.errors import EXIT_BAD_INPUT, EXIT_DONE, MissingTool
from haloforge.judge.api.machine import sandbox
from haloforge.readiness import Check, format_checks, isolation


def doctor(
    hub: Annotated[bool, typer.Option("--hub", help="also try to reach the Hugging Face hub")] = False,
) -> None:
    """Check this machine: sandbox, hardware, packages, disks. Exits with 2 if no sandbox works."""
    user = "root" if os.geteuid() == 0 else f"user {os.geteuid()}"
    print(f"node      {platform.node()}, Linux {platform.release()}, {platform.machine()}, as {user}")

    try:
        level = sandbox.level()
    except MissingTool as e:
        print(f"level     none: runs are refused here\nwhy       {e}")
        level = ""
    else:
        print(f"level     {level} (every canary attack was stopped)")
        for note in sandbox.notes(level):
            print(f"note      {note}")

    if level != sandbox.NS:
        for line in isolation.list_missing_for_ns():
            print(f"missing   {line}")
    if not level:
        for line in isolation.list_missing_for_landlock():
            print(f"missing   {line}")
    for line in isolation.LIMITATIONS.get(level, ()):
        print(f"not held  {line}")

    checks = list(run_other_checks(hub))
    print("", *format_checks(checks), "", sep="\n")
    problems = sum(not check.good for check in checks)
    noun = "problem" if problems == 1 else "problems"
    print(f"{problems} {noun} found" if problems else "no other problem found")
    raise typer.Exit(EXIT_DONE if level else EXIT_BAD_INPUT)


def run_other_checks(ask_hub: bool) -> Iterator[Check]:
    """Run the checks of hardware, software, disks and network: everything except the sandbox."""
    from haloforge.readiness import hardware, places, software
    from haloforge.readiness.machine import Machine

    machine = Machine()
    yield from hardware.check_hardware(machine)
    yield from software.check_software(machine)
    yield from places.check_places(machine, ask_hub)
