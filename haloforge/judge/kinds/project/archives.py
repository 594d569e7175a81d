"""Opens the ZIP file of a mined project. haloforge/judge/kinds/project/stored.py describes and writes it."""

from __future__ import annotations

import json
import zipfile
from pathlib import Path
from typing import Any

Files = dict[str, tuple[int, bytes]]
"""Path → mode, and the content or a link's target."""
MANIFEST = "project.json"
FILES = "files/"
DAMAGE_ERRORS = (zipfile.BadZipFile, KeyError, ValueError, TypeError)


def read_archive(path: Path) -> tuple[dict[str, Any], Files]:
    """Return the manifest and the project's files. Raises OSError, or one of DAMAGE_ERRORS."""
    with zipfile.ZipFile(path) as archive:
        manifest = json.loads(archive.read(MANIFEST))
        files = {}
        for entry in archive.infolist():
            if entry.filename.startswith(FILES):
                mode = entry.external_attr >> 16
                files[entry.filename.removeprefix(FILES)] = (mode, archive.read(entry))
    return manifest, files
