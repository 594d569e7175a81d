"""Transfers folders between nodes in chunks through Ray. A folder gets its final name only when it is complete."""

from __future__ import annotations

import shutil
from collections.abc import Iterable, Iterator
from pathlib import Path

from haloforge.core.files import replace_folder

CHUNK_BYTES = 64 * 2**20

FileChunk = tuple[str, bytes]
"""A file's path relative to its folder, and the next chunk of its content."""


def list_files(folder: Path) -> list[str]:
    return sorted(str(p.relative_to(folder)) for p in folder.rglob("*") if p.is_file())


def read_folder(folder: Path, names: Iterable[str] | None = None) -> Iterator[FileChunk]:
    """Yield the named files of a folder, or all, in chunks of at most CHUNK_BYTES. An empty file gives one chunk."""
    if names is None:
        names = list_files(folder)
    for name in names:
        with (folder / name).open("rb") as stream:
            chunk = stream.read(CHUNK_BYTES)
            yield name, chunk
            while chunk := stream.read(CHUNK_BYTES):
                yield name, chunk


class IncomingFolder:
    """A folder that is being received. Chunks go to `<name>.part`, which `finish` renames."""

    def __init__(self, target: Path) -> None:
        self.target = target
        self._partial = target.with_name(target.name + ".part")
        shutil.rmtree(self._partial, ignore_errors=True)
        self._partial.mkdir(parents=True)

    def add(self, chunk: FileChunk) -> None:
        name, data = chunk
        file = self._partial / name
        if not file.resolve().is_relative_to(self._partial.resolve()):
            raise ValueError(f"a folder's file must lie inside it, not at {name!r}")
        file.parent.mkdir(parents=True, exist_ok=True)
        with file.open("ab") as stream:
            stream.write(data)

    def finish(self, sync: bool = True) -> Path:
        """Give the folder its final name. Without `sync` a power failure may damage it, which is fine for scratch."""
        replace_folder(self._partial, self.target, sync)
        return self.target
