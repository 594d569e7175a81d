"""Records on this node that an engine failed to start with graph capture, so that the next engine skips it.

A run that restarts gets a new engine in a new process, which would otherwise wait half an hour for the same hang. The
record expires, because the cause may be temporary, or be fixed by a new GPU driver.
"""

from __future__ import annotations

import hashlib
import time
from contextlib import suppress
from pathlib import Path

from haloforge.core.files import write_text
from haloforge.core.paths import home

REMEMBERED_S = 24 * 3600.0


class GraphFailure:
    """The record for one model: a file under HALOFORGE_HOME whose text is the cause."""

    def __init__(self, model_dir: str) -> None:
        name = hashlib.sha256(str(Path(model_dir).resolve()).encode()).hexdigest()[:16]
        self.file = home() / "graph-failures" / f"{name}.txt"

    def remember(self, cause: str) -> None:
        with suppress(OSError):  # an unwritable home must not prevent the start in eager mode
            self.file.parent.mkdir(parents=True, exist_ok=True)
            write_text(self.file, cause)

    def recall(self) -> str | None:
        """Return the cause of a recent failure, or None if there was none."""
        with suppress(OSError):
            if time.time() - self.file.stat().st_mtime < REMEMBERED_S:
                return self.file.read_text(encoding="utf-8")
        return None

    def forget(self) -> None:
        with suppress(OSError):
            self.file.unlink()
