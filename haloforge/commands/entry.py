"""Starts a command-line app: without usage reports, and with advice on a missing package."""

from __future__ import annotations

from collections.abc import Callable

from haloforge.core.usage_reports import turn_off_usage_reports
from haloforge.hardware.packages import explain_import_error
from haloforge.progress.terminal import end_with, is_debug_on


def run_app(app: Callable[[], object]) -> None:
    """Run a command-line app. If it fails on a missing package, exit with the command that installs the package."""
    turn_off_usage_reports()
    try:
        app()
    except ModuleNotFoundError as e:
        end_with(explain_import_error(e), is_debug_on())
