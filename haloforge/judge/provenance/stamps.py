"""Tells whether installed files have changed by their sizes and times, because they are too many to read.

The time is that of the last modification. The inode's own time would also change when an installer links the same
file into another environment, or when a container is started anew.
"""

from __future__ import annotations

import hashlib
import math
import os
from collections.abc import Iterable, Iterator
from contextlib import suppress

_UNCOUNTED_NAMES = ("__pycache__", ".git")


def stamp_files(paths: Iterable[str], depth: float = math.inf, leave_out: tuple[str, ...] = ()) -> str:
    """Return a digest of these files, and of those in these folders.

    Args:
        depth: how many levels of folders are entered.
        leave_out: paths that begin with one of these do not count.
    """
    walk = _Walk(leave_out)
    lines = [line for path in paths for line in walk.describe(path, os.path.isdir(path), depth)]
    return hashlib.sha256(os.fsencode("\n".join(lines))).hexdigest()[:16]


class _Walk:
    def __init__(self, leave_out: tuple[str, ...]) -> None:
        self._leave_out = leave_out
        self._linked_folders: set[str] = set()

    def describe(self, path: str, is_folder: bool, depth: float) -> Iterator[str]:
        """Yield a line for each file. What is missing or closed has none."""
        if path.startswith(self._leave_out):
            return

        with suppress(OSError):
            if not is_folder:
                status = os.stat(path)
                yield f"{path} {status.st_size} {status.st_mtime_ns}"
            elif depth < 1:
                yield path
            else:
                with os.scandir(path) as entries:
                    listed = sorted(entries, key=lambda entry: entry.name)
                for entry in filter(self._counts, listed):
                    yield from self.describe(entry.path, entry.is_dir(), depth - 1)

    def _counts(self, entry: os.DirEntry[str]) -> bool:
        if entry.name in _UNCOUNTED_NAMES:
            return False
        if not (entry.is_symlink() and os.path.isdir(entry.path)):
            return True

        # Package managers link to folders, sometimes in a circle.
        target = os.path.realpath(entry.path)
        is_new = target not in self._linked_folders
        self._linked_folders.add(target)
        return is_new
