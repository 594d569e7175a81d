"""Checks of a machine. Each says what was found, whether that is acceptable, and how to fix it if not.

`haloforge info` and `haloforge doctor` show them as one table. They read files and settings, and do not import torch.
Checks that need to run code on the device are in on_device.py.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Check:
    name: str
    """The label in the first column, at most nine characters."""
    found: str
    good: bool = True
    remedy: str = ""
    """How to fix a failed check, or to improve on a passed one."""


def make_check(name: str, found: str, good: bool, remedy: str) -> Check:
    return Check(name, found, good, "" if good else remedy)


def format_checks(checks: Iterable[Check]) -> Iterator[str]:
    for check in checks:
        yield f"{check.name:<10}{'' if check.good else 'PROBLEM: '}{check.found}"
        if check.remedy:
            yield f"{'':<10}→ {check.remedy}"
