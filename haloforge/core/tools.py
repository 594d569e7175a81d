"""Runs a trusted program of this machine, and waits for it for a limited time."""

from __future__ import annotations

import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from haloforge.core.errors import RunStopped


def run_tool(command: Sequence[str | Path], limit_s: float = 900, **options: Any) -> subprocess.CompletedProcess[Any]:
    """Capture the program's output. Raises RunStopped if it is killed at the limit."""
    try:
        return subprocess.run(command, capture_output=True, timeout=limit_s, check=False, **options)
    except subprocess.TimeoutExpired:
        raise RunStopped(f"{command[0]} had not ended after {limit_s:g} s, and was killed") from None
