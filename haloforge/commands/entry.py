"""Turns a missing package into an error message that says how to install it."""

from __future__ import annotations

from collections.abc import Callable

from haloforge.hardware.packages import explain_import_error
from haloforge.progress.terminal import end_with, is_debug_on


def run_app(app: Callable[[], object]) -> None:
    """Run a command-line app. If it fails on a missing package, exit with the command that installs the package."""
    try:
        app()
    except ModuleNotFoundError as e:
        end_with(explain_import_error(e), is_debug_on())
