"""Snapshot and restore a workspace's writable folders. Runs in the sandbox (see workspace_server.py)."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator

from haloforge.judge.sandbox.scratch import clear_folder


class Tree:
    """A snapshot of folders, kept in this process's memory, which no other process of the sandbox can read.

    Args:
        unwatched: folders that are neither saved nor restored, such as a compiler's cache.
    """

    def __init__(self, roots: list[str], unwatched: list[str]) -> None:
        self._roots = roots
        self._unwatched = set(unwatched)
        self._known: dict[str, tuple[int, bytes]] = {}
        """Path → mode, and the content or a link's target. A folder comes before its contents."""
        self._changed_at: dict[str, int] = {}
        """Each path's ctime. Unlike the mtime, a program cannot set it."""
        self._inodes: dict[str, int] = {}

    def remember(self, may_be_open: bool = False) -> None:
        """Take a snapshot of the current state.

        Args:
            may_be_open: a long-lived process wrote the changed files and may hold them open. `restore` then fails if
                one of them was replaced by another inode.
        """
        snapshot = {}
        for path, status in self._walk():
            is_unchanged = self._changed_at.get(path) == status.st_ctime_ns
            snapshot[path] = self._known[path] if is_unchanged else (status.st_mode, _read(path, status.st_mode))
            self._changed_at[path] = status.st_ctime_ns
            if may_be_open and not is_unchanged and stat.S_ISREG(status.st_mode):
                self._inodes[path] = status.st_ino
        self._known = snapshot

    def restore(self) -> None:
        """Restore the snapshot. Raises OSError if it cannot, for example because a folder above a mount was moved."""
        if any(os.lstat(path).st_ino != inode for path, inode in self._inodes.items()):
            raise OSError("a file that may be open was replaced")

        # Remove what is new, and repair what has changed.
        intact = set()
        for path, status in self._walk():
            mode, content = self._known.get(path, (0, b""))
            if stat.S_IFMT(mode) != stat.S_IFMT(status.st_mode):
                _remove(path, status.st_mode)
                continue
            if mode != status.st_mode:
                os.chmod(path, stat.S_IMODE(mode))
            if not stat.S_ISDIR(mode) and self._changed_at[path] != status.st_ctime_ns:
                if not stat.S_ISREG(mode):
                    os.unlink(path)
                    continue
                self._create(path, mode, content)  # in place: the process that imported the tests may hold it open
            intact.add(path)

        # Recreate what is missing.
        if len(intact) < len(self._known):
            for path, (mode, content) in self._known.items():
                if path not in intact:
                    self._create(path, mode, content)

    def _create(self, path: str, mode: int, content: bytes) -> None:
        if stat.S_ISDIR(mode):
            os.mkdir(path, stat.S_IMODE(mode))
        elif stat.S_ISLNK(mode):
            os.symlink(content, path)
        elif stat.S_ISREG(mode):
            write_file(path, content, stat.S_IMODE(mode))
        else:
            raise OSError(f"{path} is gone, and cannot be made again")
        self._changed_at[path] = os.lstat(path).st_ctime_ns

    def _walk(self) -> Iterator[tuple[str, os.stat_result]]:
        """Yield all entries except mounts and unwatched folders. Enter a folder after yielding it, if it remains."""
        for root in self._roots:
            device = os.stat(root).st_dev
            folders = [root]
            yield root, os.stat(root)
            while folders:
                try:
                    entries = list(os.scandir(folders.pop()))
                except FileNotFoundError:
                    continue
                for entry in entries:
                    status = entry.stat(follow_symlinks=False)
                    if status.st_dev == device and entry.path not in self._unwatched:
                        yield entry.path, status
                        if stat.S_ISDIR(status.st_mode):
                            folders.append(entry.path)


def write_file(path: str, content: bytes, mode: int) -> None:
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW, mode), "wb") as file:
        file.write(content)


def _read(path: str, mode: int) -> bytes:
    if stat.S_ISREG(mode):
        with open(path, "rb") as file:
            return file.read()
    return os.fsencode(os.readlink(path)) if stat.S_ISLNK(mode) else b""


def _remove(path: str, mode: int) -> None:
    if stat.S_ISDIR(mode):
        if mode & 0o700 != 0o700:
            os.chmod(path, 0o700)
        clear_folder(path)
        os.rmdir(path)
    else:
        os.unlink(path)
