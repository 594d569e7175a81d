"""Stops a run from another process, as Ctrl-C in its terminal would.

A pid in a file cannot be trusted: the folder may be a copy, and the pid may have been reused. So a process is signalled
only if the kernel reports that it holds this folder's lock.
"""

from __future__ import annotations

import ctypes
import json
import os
import re
import signal
import socket
import time
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from haloforge.core.files import find_lock_holder
from haloforge.progress.listeners import PROGRESS_FILE
from haloforge.run.folders.layouts import LOCK_FILE

SILENT_S = 30.0
"""A driver that has not written progress.json for this many seconds is hung or has ended."""
_HOLDER = re.compile(r"pid (?P<pid>[1-9][0-9]*) on (?P<host>\w[\w.-]*)")
_PIDFD_SEND_SIGNAL = 424  # the syscall's number, because conda's Python lacks signal.pidfd_send_signal


@dataclass(frozen=True)
class StopResult:
    """The outcome of a request to stop a run."""

    state: Literal["stopping", "elsewhere", "not_running"]
    message: str
    command: str | None = None
    """The command that stops the driver, if it cannot be reached from here."""


def stop_run(folder: Path, lock_name: str = LOCK_FILE) -> StopResult:
    """Interrupt the driver that writes `folder`, and return without waiting for its end.

    Args:
        lock_name: the file in the folder that the driver holds.
    """
    lock = folder / lock_name
    holder = find_driver(folder, lock_name)
    if holder is None:
        return StopResult("not_running", "the run is not running")
    match = _HOLDER.fullmatch(holder)
    if match is None:
        return StopResult("elsewhere", "the folder does not say who writes it: press Ctrl-C where the run was started")

    if _interrupt(int(match["pid"]), lock):
        return StopResult("stopping", "the run is stopping; the same command continues it")
    message = f"the driver ({holder}) cannot be reached from here: stop it there, as the user who started it"
    return StopResult("elsewhere", message, format_stop_command(holder))


def find_driver(folder: Path, lock_name: str = LOCK_FILE) -> str | None:
    """The process that writes the folder, here or on another machine: "pid 12 on host"."""
    return find_lock_holder(folder / lock_name) or _find_remote_driver(folder)


def format_stop_command(driver: str) -> str | None:
    """Return the shell command that stops a driver, or None if its name is not that of a process."""
    match = _HOLDER.fullmatch(driver)
    if match is None:
        return None
    ssh = "" if match["host"] == socket.gethostname() else f"ssh {match['host']} "
    return f"{ssh}kill {match['pid']}"


def can_stop_here(folder: Path) -> bool:
    """Whether `stop_run` would reach the driver. Sends nothing."""
    match = _HOLDER.fullmatch(find_lock_holder(folder / LOCK_FILE) or "")
    return match is not None and _holds_lock(Path("/proc", match["pid"]), folder / LOCK_FILE)


def _find_remote_driver(folder: Path) -> str | None:
    """Find a driver on another machine by its recent progress, because not every shared file system shows locks."""
    try:
        progress = json.loads((folder / PROGRESS_FILE).read_text(encoding="utf-8"))
        alive = progress["state"] == "running" and time.time() - progress["updated_at"] < SILENT_S
        remote = progress["host"] != socket.gethostname()
        return f"pid {progress['pid']} on {progress['host']}" if alive and remote else None
    except (OSError, ValueError, KeyError, TypeError):
        return None


def _interrupt(pid: int, lock: Path) -> bool:
    """Signal the process if it holds the lock. Its handle is opened first, so a reused process id is never hit."""
    process = Path("/proc", str(pid))
    with ExitStack() as stack:
        try:
            handle = os.open(process, os.O_RDONLY | os.O_DIRECTORY)
            stack.callback(os.close, handle)
            signum = _choose_signal(process)
        except OSError:
            return False
        if not _holds_lock(process, lock):
            return False

        error: int = ctypes.CDLL(None).syscall(_PIDFD_SEND_SIGNAL, handle, signum, None, 0)
        return error == 0


def _choose_signal(process: Path) -> int:
    """Choose SIGINT, or SIGTERM for a shell's background job, which ignores SIGINT. Both end a run cleanly."""
    _, _, after_label = (process / "status").read_bytes().partition(b"\nSigIgn:")
    ignored_mask = int(after_label.split()[0], 16)
    ignores_sigint = ignored_mask & (1 << (signal.SIGINT - 1))
    return int(signal.SIGTERM if ignores_sigint else signal.SIGINT)


def _holds_lock(process: Path, lock: Path) -> bool:
    """Whether the process has locked this file. Paths are compared too, because a copy may be a hard link."""
    path = lock.parent.resolve() / lock.name
    with suppress(OSError):
        for descriptor in list((process / "fd").iterdir()):
            with suppress(OSError):  # closed meanwhile
                is_lock = descriptor.readlink() == path and descriptor.samefile(lock)
                info = process / "fdinfo" / descriptor.name
                if is_lock and re.search(r"^lock:.* WRITE ", info.read_text(), re.M):
                    return True
    return False
