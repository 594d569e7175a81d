"""Create, measure and clear the folders of a sandbox without namespaces, and kill its leftover processes."""

from __future__ import annotations

import os
import stat
import time
from _signal import SIGKILL

WORK = "work"
TMP = "tmp"


def make_scratch(folder: str, uid: int) -> None:
    """Create `folder`/work and `folder`/tmp, and give them to `uid` unless it is 0."""
    for name in (WORK, TMP):
        os.mkdir(f"{folder}/{name}", 0o700)
        if uid:
            os.chown(f"{folder}/{name}", uid, uid)


def clear_folder(folder: str) -> None:
    """Remove what is in `folder`, however deep and whatever its modes.

    A nested folder is moved up before it is opened, so that neither the path nor the call stack grows.
    """
    moved = 0
    while names := os.listdir(folder):
        for path in (f"{folder}/{name}" for name in names):
            if not stat.S_ISDIR(os.lstat(path).st_mode):
                os.unlink(path)
                continue
            os.chmod(path, 0o700)
            for entry in list(os.scandir(path)):
                if entry.is_dir(follow_symlinks=False):
                    os.chmod(entry.path, 0o700)  # moving a folder requires write permission on it
                    moved += 1
                    os.rename(entry.path, f"{folder}/moved-{moved}")
                else:
                    os.unlink(entry.path)
            os.rmdir(path)


def count_used_bytes(folder: str, pids: list[int]) -> int | None:
    """Return the disk usage of `folder` (at least a page per entry), plus deleted files that `pids` hold open.

    Returns None if something cannot be counted: a folder that even its owner may not read, or too deep a path.
    """
    total = 0
    pending = [folder]
    device = os.stat(folder).st_dev
    while pending:
        try:
            for entry in os.scandir(pending.pop()):
                total += max(4096, entry.stat(follow_symlinks=False).st_blocks << 9)
                if entry.is_dir(follow_symlinks=False):
                    pending.append(entry.path)
        except (FileNotFoundError, NotADirectoryError):
            continue  # it was deleted during the scan
        except OSError:
            return None

    deleted_bytes_by_inode: dict[int, int] = {}
    for pid in pids:
        try:
            for fd in os.listdir(f"/proc/{pid}/fd"):
                status = os.stat(f"/proc/{pid}/fd/{fd}")
                if status.st_nlink == 0 and status.st_dev == device and stat.S_ISREG(status.st_mode):
                    deleted_bytes_by_inode[status.st_ino] = status.st_blocks << 9
        except OSError:
            continue
    return total + sum(deleted_bytes_by_inode.values())


def list_descendants(pid: int) -> list[int]:
    """Return the ids of all processes below `pid`."""
    descendants = []
    pending = [pid]
    while pending:
        parent = pending.pop()
        try:
            for task in os.listdir(f"/proc/{parent}/task"):
                with open(f"/proc/{parent}/task/{task}/children", "rb") as f:
                    children = [int(child) for child in f.read().split()]
                descendants += children
                pending += children
        except OSError:
            continue
    return descendants


def end_children() -> None:
    """Kill and reap whatever is below this process, which must be a subreaper."""
    while pids := list_descendants(os.getpid()):
        for pid in pids:
            try:  # noqa: SIM105
                os.kill(pid, SIGKILL)
            except ProcessLookupError:
                pass
        try:
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass
        except ChildProcessError:
            return
        time.sleep(0.001)
