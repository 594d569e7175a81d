"""Follows files that another process writes: detects changes, and reads their new rows."""

from __future__ import annotations

import io
import json
import os
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Any

from haloforge.migrations.format import Files

Stamp = tuple[int, int] | None


def read_stamp(file: Path) -> Stamp:
    """Return the file's size and modification time, or None if it does not exist."""
    try:
        status = os.stat(file)
    except FileNotFoundError:
        return None
    return status.st_size, status.st_mtime_ns


class FollowedFile:
    """A growing JSONL file whose rows, which have an id, are each read once."""

    def __init__(self, files: Files, name: str) -> None:
        self.path = files.folder / name
        self._migrated = files.read(name) if name in files.changes else None
        """The file's content, if a migration has changed it in memory."""
        self._end = 0
        self._last_line = b""

    def read_new(self) -> Iterator[tuple[int, dict[str, Any]]]:
        """Yield (offset, row) for each new row, stopping at an incomplete one.

        A row counts as read only when the next is requested, so a caller that stops at a row gets it again.
        """
        if self._migrated is None and not self.path.exists():
            return
        with self._open() as file:
            file.seek(self._end)
            for line in file:
                try:
                    row = json.loads(line)
                except ValueError:
                    return
                if not (line.endswith(b"\n") and isinstance(row, dict) and "id" in row):
                    return
                yield self._end, row
                self._end = self._end + len(line)
                self._last_line = line

    def read_at(self, offset: int) -> dict[str, Any]:
        with self._open() as file:
            file.seek(offset)
            return json.loads(file.readline())

    def is_replaced(self) -> bool:
        """Whether the last row that was read is gone. A longer copy, such as rsync makes, counts as the same file."""
        try:
            with self._open() as file:
                file.seek(self._end - len(self._last_line))
                return file.read(len(self._last_line)) != self._last_line
        except FileNotFoundError:
            return self._end > 0

    def _open(self) -> IO[bytes]:
        return self.path.open("rb") if self._migrated is None else io.BytesIO(self._migrated)
