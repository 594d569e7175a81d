"""A stored format: its number, and how older data gets there, in memory or on disk.

The number is in one JSON document, the record. A folder's record also speaks for the other files in the folder.
"""

from __future__ import annotations

import copy
import errno
import json
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.escapes import format_json
from haloforge.core.files import stop_on_write_error, sync_paths, write_text

Record = dict[str, Any]


class Files:
    """The files beside a record, by relative name, as the steps have left them. Changes stay in memory until `save`."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.changes: dict[str, str | None] = {}
        """The new text of each changed file. None: the file has been renamed."""

    def exists(self, name: str) -> bool:
        if name in self.changes:
            return self.changes[name] is not None
        return (self.folder / name).exists()

    def read(self, name: str) -> bytes:
        """Return a file's content, which is empty if there is no such file."""
        if name in self.changes:
            return (self.changes[name] or "").encode()
        return (self.folder / name).read_bytes() if self.exists(name) else b""

    def read_rows(self, name: str) -> list[Record]:
        """Return the rows of a JSONL file, up to the first one that a crash has left incomplete."""
        rows = []
        for line in self.read(name).split(b"\n")[:-1]:
            try:
                rows.append(json.loads(line))
            except ValueError:
                break
        return rows

    def write(self, name: str, text: str) -> None:
        self.changes[name] = text

    def write_rows(self, name: str, rows: list[Record]) -> None:
        self.write(name, "".join(format_json(row) + "\n" for row in rows))

    def rename_rows(self, name: str, new_name: str) -> None:
        """Rename a JSONL file, if it exists."""
        if self.exists(name):
            self.write_rows(new_name, self.read_rows(name))
            self.changes[name] = None

    def save(self) -> None:
        """Write each changed file atomically, in the order of the changes. Former names go only after that."""
        for name, text in self.changes.items():
            if text is not None:
                (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
                write_text(self.folder / name, text)
        sync_paths(*{(self.folder / name).parent for name in self.changes})

        for name, text in self.changes.items():
            if text is None:
                (self.folder / name).unlink(missing_ok=True)
        self.changes.clear()


Step = Callable[[Record, Files], None]
"""Changes a record, and the files beside it, from one format to the next. It drops nothing that cannot be recomputed.

After a kill it runs again, on the old record and on files of which some are changed already, and must give the same.
"""


@dataclass(frozen=True)
class Format:
    name: str
    """What is stored, as an error names it."""
    steps: tuple[Step, ...] = ()
    """The first leads from format 1 to format 2, and so on."""
    key: str = "schema"
    """The record's key for the number. A record without it has format 1."""

    @property
    def number(self) -> int:
        return len(self.steps) + 1

    def stamp(self, record: Record) -> Record:
        """Return a record of today's format with its number, ready to be stored."""
        return {self.key: self.number} | record

    def upgrade(self, record: Record, path: Path) -> Record:
        """Return a record, which was read from `path`, in today's format. Raises BadInput if it has a newer one."""
        return self.apply_steps(record, path)[0]

    def read(self, path: Path) -> tuple[Record, Files]:
        """Return the record at `path`, and the files beside it, in today's format. Nothing is written.

        Raises:
            BadInput: the format is newer than ours.
            OSError, ValueError: the file cannot be read, or holds no JSON object.
        """
        return self.apply_steps(_read_record(path), path)

    def migrate(self, path: Path) -> tuple[Record, Files]:
        """Like `read`, and store the result unless the folder is read-only. The caller holds the folder's lock."""
        stored = _read_record(path)
        record, files = self.apply_steps(stored, path)
        if stored.get(self.key, 1) == self.number:
            return record, files

        with stop_on_write_error(path):
            try:
                files.save()
                write_text(path, format_json(record, indent=2) + "\n")  # last: its number says that all is done
            except OSError as e:
                if e.errno not in (errno.EACCES, errno.EPERM, errno.EROFS):
                    raise
        return record, files

    def apply_steps(self, record: Record, path: Path) -> tuple[Record, Files]:
        """Like `read`, for a record that the caller has read from `path`."""
        number = record.get(self.key, 1)
        if type(number) is not int or number < 1:
            raise BadInput(f"{path} is damaged: its `{self.key}` is {number!r}, not the number of a format")
        if number > self.number:
            raise BadInput(
                f"{path} belongs to {self.name} in format {number}, and this haloforge knows formats up to "
                f"{self.number}; upgrade haloforge"
            )

        files = Files(path.parent)
        if number < self.number:
            record = copy.deepcopy(record)
            for step in self.steps[number - 1 :]:
                step(record, files)
            record[self.key] = self.number
        return record, files


def _read_record(path: Path) -> Record:
    record = json.loads(path.read_bytes())
    if not isinstance(record, dict):
        raise ValueError(f"{path} holds no JSON object")
    return record
