"""Recognises a model or adapter by the bytes of its files.

A large file is read once. Its digest is then remembered under HALOFORGE_HOME, for as long as the file's status stays
the same. That includes the time of its last change, which no program can set back.
"""

from __future__ import annotations

import hashlib
import logging
import os
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from haloforge.core import paths
from haloforge.core.files import write_text

log = logging.getLogger("haloforge")

REMEMBERED_BYTES = 2**24
"""From this size on, a file's digest is remembered."""
ANNOUNCED_BYTES = 2**30
"""From this size on, the log says that the file is being read."""
CLOCK_TICK_S = 2.0
"""The coarsest clock of a file system. A file that is younger could change again and keep its status."""


def fingerprint(folder: str | Path, counts: Callable[[Path], bool] = Path.is_file) -> str:
    """Hash the names and bytes of the files at the top of a folder, wherever it lies."""
    files = sorted(filter(counts, Path(folder).iterdir()))
    with ThreadPoolExecutor(4) as pool:
        digests = dict(zip((file.name for file in files), pool.map(_digest_file, files), strict=True))
    return hashlib.sha256(ascii(digests).encode()).hexdigest()[:32]


def has_fingerprint(folder: str | Path, wanted: str) -> bool:
    """Whether the folder is there, can be read, and holds these very files."""
    try:
        return fingerprint(folder) == wanted
    except OSError:
        return False


def fingerprint_by_sizes(folder: Path) -> str:
    """The fingerprint that releases up to 0.3.0 stored. Of all but JSON files it covers only names and sizes."""
    digest = hashlib.sha256()
    for file in sorted(filter(Path.is_file, folder.iterdir())):
        content = file.read_bytes() if file.suffix == ".json" else f"{file.stat().st_size}\0".encode()
        digest.update(f"{file.name}\0".encode() + content)
    return digest.hexdigest()[:16]


def _digest_file(file: Path) -> str:
    note = paths.home() / "cache" / "digests" / hashlib.sha256(os.fsencode(file.resolve())).hexdigest()
    with file.open("rb") as content:
        found = os.fstat(content.fileno())
        status = f"{found.st_ino} {found.st_size} {found.st_mtime_ns} {found.st_ctime_ns}\n"
        with suppress(OSError, ValueError):
            digest, _, noted = note.read_text(encoding="ascii").partition(" ")
            if noted == status:
                return digest
        if found.st_size >= ANNOUNCED_BYTES:
            log.info("reading %s (%.1f GB) once, to recognise it later", file, found.st_size / 1e9)
        is_settled = abs(time.time() - found.st_ctime) > CLOCK_TICK_S
        digest = hashlib.file_digest(content, "sha256").hexdigest()
    if is_settled and found.st_size >= REMEMBERED_BYTES:
        with suppress(OSError):  # a full or read-only disk costs only time
            note.parent.mkdir(parents=True, exist_ok=True)
            write_text(note, f"{digest} {status}", sync=False)
    return digest
