"""`haloforge info`: what this machine has, what is wrong with it, and the best settings for it."""

from __future__ import annotations

from dataclasses import asdict
from typing import Any

from haloforge.commands.options import AsJson
from haloforge.progress.terminal import exit_on_error, show, write_json
from haloforge.readiness import format_checks, hardware
from haloforge.readiness.machine import Machine


def info(as_json: AsJson = False) -> None:
    """Show GPU, memory and processor, and the best settings for them."""
    with exit_on_error():
        machine = Machine()
        if as_json:
            write_json(describe_machine(machine), indent=2)
        else:
            show(*format_machine(machine))


def format_machine(machine: Machine) -> list[str]:
    settings = (f"  {line}" for line in hardware.recommend_settings(machine))
    return [*format_checks(hardware.check_hardware(machine)), "", "best settings here:", *settings]


def describe_machine(machine: Machine) -> dict[str, Any]:
    """Describe the machine for JSON output; sizes are in bytes."""
    return {
        "gpus": [asdict(gpu) for gpu in machine.gpus],
        "memory": {"total_bytes": machine.memory("MemTotal"), "free_bytes": machine.memory("MemAvailable")},
        "kernel": machine.kernel,
        "checks": [asdict(check) for check in hardware.check_hardware(machine)],
        "settings": hardware.recommend_settings(machine),
    }
