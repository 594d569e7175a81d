"""Follows files that another process writes: detects changes, and reads their new rows."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Stamp = tuple[int, int] | None


def read_stamp(file: Path) -> Stamp:
    """Return the file's size and modification time, or None if it does not exist."""
    try:
        status = os.stat(file)
    except FileNotFoundError:
        return None
    return status.st_size, status.st_mtime_ns


class FollowedFile:
    """A growing JSONL file whose rows are each read once."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._end = 0
        self._last_line = b""

    def read_new(self) -> Iterator[tuple[int, dict[str, Any]]]:
        """Yield (offset, row) for each new row, stopping at an incomplete one.

        A row counts as read only when the next is requested, so a caller that stops at a row gets it again.
        """
        if not self.path.exists():
            return
        with self.path.open("rb") as file:
            file.seek(self._end)
            for line in file:
                try:
                    row = json.loads(line)
                except ValueError:
                    return
                if not line.endswith(b"\n"):
                    return
                yield self._end, row
                self._end = self._end + len(line)
                self._last_line = line

    def read_at(self, offset: int) -> dict[str, Any]:
        with self.path.open("rb") as file:
            file.seek(offset)
            return json.loads(file.readline())

    def is_replaced(self) -> bool:
        """Whether the last row that was read is gone. A longer copy, such as rsync makes, counts as the same file."""
        try:
            with self.path.open("rb", buffering=0) as file:
                file.seek(self._end - len(self._last_line))
                return file.read(len(self._last_line)) != self._last_line
        except FileNotFoundError:
            return self._end > 0
