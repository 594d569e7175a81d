"""Handles Ctrl-C during start-up with one line and an exit code, instead of a traceback from an import.

The handler is installed before the other imports, which take a third of a second. Ctrl-C during Python's own start-up
cannot be handled.
"""

from __future__ import annotations

import os
import signal
import sys

from haloforge.core.errors import EXIT_INTERRUPTED


def exit_on_interrupt() -> None:
    """Make Ctrl-C exit this process at once, unless the parent has set SIGINT to be ignored."""
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        signal.signal(signal.SIGINT, _leave)


def restore_interrupts() -> None:
    """Let Ctrl-C raise KeyboardInterrupt again, for the code that handles it."""
    if signal.getsignal(signal.SIGINT) is _leave:
        signal.signal(signal.SIGINT, signal.default_int_handler)


def _leave(*_: object) -> None:
    print("haloforge: interrupted", file=sys.stderr, flush=True)
    os._exit(EXIT_INTERRUPTED)
