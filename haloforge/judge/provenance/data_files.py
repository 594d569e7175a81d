"""The files that a user's reward or tools have read during a measurement, each with a digest of its content.

A file that they also write, such as a log, a cache or a counter, is no input, and does not count.
"""

from __future__ import annotations

import glob
import hashlib
import os
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from haloforge.core.fingerprints import digest_file
from haloforge.judge.provenance.stamps import stamp_files

MISSING = "missing"
PACKAGE_FOLDERS = ("site-packages", "dist-packages")


class Access(NamedTuple):
    part: str
    """Whose code it was: "reward" or "tools"."""
    path: str
    """A file, an installed package, or `folder/*.suffix` for the names of the files in a folder."""
    is_write: bool


@dataclass
class DataFiles:
    digests: dict[str, dict[str, str]] = field(default_factory=dict)
    """Part of the record → path → digest."""
    working_folder: str = ""
    """That of the command which read them."""

    def add(self, accesses: Iterable[Access], written: set[str]) -> bool:
        """Add the files that were read, and remove those that were written. Return whether anything has changed.

        Args:
            written: the paths that this command has seen written. It is updated.
        """
        has_changed = False
        for part, path, is_write in accesses:
            if is_write:
                written.add(path)
                for digests in self.digests.values():
                    has_changed |= digests.pop(path, None) is not None
            elif path not in written and path not in self.digests.get(part, {}):
                self.digests.setdefault(part, {})[path] = _digest_path(path)
                self.working_folder = self.working_folder or os.getcwd()
                has_changed = True
        return has_changed

    def list_changed(self) -> Iterator[tuple[str, str]]:
        """Yield the part and the path of each file that is not as it was."""
        for part, digests in self.digests.items():
            for path, digest in digests.items():
                found = {_digest_path(place) for place in {path, self._relocate(path)}} - {MISSING}
                if (found or {MISSING}) != {digest}:
                    yield part, path

    def list_differing_parts(self, other: DataFiles) -> Iterator[str]:
        """Yield the parts in which both have read a file, and found different contents."""
        for part, digests in self.digests.items():
            others = other.digests.get(part, {})
            if any(others.get(path, digest) != digest for path, digest in digests.items()):
                yield part

    def _relocate(self, path: str) -> str:
        """Return where the file is if the working folder was moved or copied, as it is for each Ray job."""
        if not Path(path).is_relative_to(self.working_folder):
            return path
        return os.path.abspath(os.path.relpath(path, self.working_folder))


def _digest_path(path: str) -> str:
    file = Path(path)
    try:
        if file.name.startswith("*"):
            names = sorted(glob.glob(file.name, root_dir=file.parent))
            return hashlib.sha256(ascii(names).encode()).hexdigest()[:16] if names else MISSING
        if file.is_dir() and file.parent.name in PACKAGE_FOLDERS:
            return stamp_files([path])
        return digest_file(file)[:16] if file.is_file() else MISSING
    except OSError:
        return MISSING
