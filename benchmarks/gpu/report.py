"""Writes bench_gpu's report, with the machine, the logs and the redaction of `haloforge test --report`."""

from __future__ import annotations

import time
from collections.abc import Sequence
from functools import cache
from importlib import metadata
from pathlib import Path
from typing import Any

from haloforge.core.files import write_text
from haloforge.hardware.builds import read_torch_target
from haloforge.hardware.packages import normalise_name, read_pins
from haloforge.readiness.installing import is_same_version
from haloforge.readiness.machine_report import PartOutcome, format_appendix, format_cell, format_machine
from haloforge.readiness.redaction import redact


def write_report(file: Path, outcomes: Sequence[PartOutcome]) -> None:
    lines = ["# haloforge's speed on this GPU", "", time.strftime("%Y-%m-%d"), "", *describe_machine()]
    for outcome in outcomes:
        lines += ["", f"## {outcome.part}", "", "| | |", "|---|---|"]
        lines += [f"| {name} | {format_cell(format_value(value))} |" for name, value in outcome.figures.items()]
    lines += format_appendix(outcomes)
    write_text(file, redact("\n".join(lines), {str(file.parent): "results"}) + "\n")


def format_value(value: Any) -> str:
    if isinstance(value, dict):
        return ", ".join(f"{name}: {figure}" for name, figure in value.items())
    return str(value)


@cache
def describe_machine() -> list[str]:
    """Describe the machine and its packages. That takes seconds, so it is done once."""
    profile = read_torch_target() or "cpu"
    packages = reversed(list(metadata.distributions()))  # the first on the path is the one that Python imports
    installed = {normalise_name(package.name): package.version for package in packages}
    differing = [
        f"{name} v{installed[name]} (pinned: v{pin})"  # without the v, `redact` takes 13.1.0.3 for an address
        for name, pin in read_pins(profile, "dev").items()
        if name in installed and not is_same_version(installed[name].partition("+")[0], pin)
    ]
    absent = read_pins(profile).keys() - installed.keys() - {"backports-zstd"}  # built into Python 3.14
    return [
        *format_machine(),
        "",
        f"Packages that differ from the pins: {', '.join(differing) or 'none'}.",
        f"Absent: {', '.join(sorted(absent)) or 'none'}.",
    ]
