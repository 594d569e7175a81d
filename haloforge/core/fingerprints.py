"""Fingerprints a model or adapter by the contents of its files.

A large file is read only once. Its digest is cached under HALOFORGE_HOME for as long as its inode, size, mtime and
ctime stay the same. No program can set the ctime back.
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
"""The digests of files of at least this size are cached."""
ANNOUNCED_BYTES = 2**30
"""Reading a file of at least this size is logged."""
CLOCK_TICK_S = 2.0
"""The coarsest timestamp resolution of a file system. A younger file could change again without a new timestamp."""


def fingerprint(folder: str | Path, counts: Callable[[Path], bool] = Path.is_file) -> str:
    """Hash the names and bytes of a folder's top-level files for which `counts` is true. The path does not matter."""
    files = sorted(filter(counts, Path(folder).iterdir()))
    with ThreadPoolExecutor(4) as pool:
        digests = dict(zip((file.name for file in files), pool.map(digest_file, files), strict=True))
    return hashlib.sha256(ascii(digests).encode()).hexdigest()[:32]


def has_fingerprint(folder: str | Path, wanted: str) -> bool:
    """Whether the folder is there, can be read, and holds these very files."""
    try:
        return fingerprint(folder) == wanted
    except OSError:
        return False


def digest_file(file: Path) -> str:
    cache_file = paths.home() / "cache" / "digests" / hashlib.sha256(os.fsencode(file.resolve())).hexdigest()
    with file.open("rb") as content:
        stat = os.fstat(content.fileno())
        stat_line = f"{stat.st_ino} {stat.st_size} {stat.st_mtime_ns} {stat.st_ctime_ns}\n"
        with suppress(OSError, ValueError):
            digest, _, cached_stat_line = cache_file.read_text(encoding="ascii").partition(" ")
            if cached_stat_line == stat_line:
                return digest

        if stat.st_size >= ANNOUNCED_BYTES:
            log.info("reading %s (%.1f GB) once, to recognise it later", file, stat.st_size / 1e9)
        is_settled = abs(time.time() - stat.st_ctime) > CLOCK_TICK_S
        digest = hashlib.file_digest(content, "sha256").hexdigest()

    if is_settled and stat.st_size >= REMEMBERED_BYTES:
        with suppress(OSError):  # a full or read-only disk costs only time
            cache_file.parent.mkdir(parents=True, exist_ok=True)
            write_text(cache_file, f"{digest} {stat_line}", sync=False)
    return digest
