"""Runs a haloforge command as a child process that receives Ctrl-C once and ends with its parent."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from haloforge.core import leash

HALOFORGE = (sys.executable, "-P", "-m", "haloforge")
POLL_S = 2.0


def start_child(command: Sequence[str], variables: Mapping[str, str], **streams: Any) -> subprocess.Popen[bytes]:
    """Start a process that ends when this one does, with `variables` added to its environment."""
    # Make the child import this same haloforge, even if that is a job's copy and not the installed one.
    import_paths = [os.path.dirname(sys.modules["haloforge"].__path__[0]), os.environ.get("PYTHONPATH")]
    environment = {**os.environ, leash.hold_children(): "1", "PYTHONPATH": os.pathsep.join(filter(None, import_paths))}
    return subprocess.Popen(command, env={**environment, **variables}, start_new_session=True, **streams)


def run_child(
    command: Sequence[str], hangs: Callable[[int], bool] = lambda pid: False, variables: Mapping[str, str] | None = None
) -> int:
    """Return the command's exit code, or minus the signal that killed it. SIGINT and SIGTERM end both processes.

    Args:
        hangs: is called with the child's pid every POLL_S seconds; if it returns True, the child is killed.
        variables: are added to the child's environment.
    """
    child = start_child(command, variables or {})
    received: list[int] = []

    def forward(signum: int, _: object) -> None:
        received.append(signum)
        child.send_signal(signum)

    forwarded_signals = [
        signum for signum in (signal.SIGINT, signal.SIGTERM) if signal.getsignal(signum) is not signal.SIG_IGN
    ]
    previous_handlers = {signum: signal.signal(signum, forward) for signum in forwarded_signals}
    try:
        while child.returncode is None:
            try:
                child.wait(POLL_S)
            except subprocess.TimeoutExpired:
                if hangs(child.pid):
                    child.kill()
    finally:
        for signum, handler in previous_handlers.items():
            signal.signal(signum, handler)

    if received:
        raise SystemExit(128 + received[0])
    return child.returncode
