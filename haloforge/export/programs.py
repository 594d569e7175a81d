"""Runs the programs that write and load a format, and finds the cause of a failure in their output."""

from __future__ import annotations

import re
import sys
from pathlib import Path
from subprocess import CompletedProcess
from typing import Any

from haloforge.core.tools import run_tool

LIMIT_S = 4 * 3600
PYTHON = (sys.executable, "-P")
"""Python without the working directory on its path. That may be a model's folder, which may have Python files."""
_LLAMA_CPP_CAUSE = re.compile(r"(?:error loading model|failed to quantize): (.+)|(GGML_ASSERT.+)")
"""Matches llama.cpp's error lines. The first match is the root cause; later ones are its consequences."""


def run_program(*command: str | Path, **options: Any) -> CompletedProcess[str]:
    return run_tool(command, LIMIT_S, text=True, errors="replace", **options)


def explain_failure(done: CompletedProcess[str]) -> str:
    """Return the line of stderr that explains a failure: llama.cpp's first error, or else the last line."""
    if match := _LLAMA_CPP_CAUSE.search(done.stderr):
        return (match[1] or match[2]).strip()

    lines = done.stderr.strip().splitlines()
    last_line = lines[-1].strip() if lines else "no message"
    return f"it was killed by signal {-done.returncode} after: {last_line}" if done.returncode < 0 else last_line
