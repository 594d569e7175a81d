"""World-readable copies of files in a home folder that the sandbox user cannot access.

When haloforge runs as root, sandboxes run as another user. With namespaces, a bind mount bypasses the permissions of
its parent folders. Without them, that user must be able to enter every parent folder, or needs a copy.
"""

from __future__ import annotations

import hashlib
import logging
import os
import shutil
import tempfile
from collections.abc import Sequence
from pathlib import Path

from haloforge.core.errors import MissingTool

log = logging.getLogger("haloforge")

SHARED_CACHE = Path("/var/cache/haloforge")
"""Where root keeps files for sandboxes, if they cannot read its home directory."""


def find_closed_folder(path: str) -> str:
    """Return the first component of `path` that other users may not traverse, or ""."""
    components = (*reversed(Path(path).parents), Path(path))
    return next((str(component) for component in components if not component.stat().st_mode & 1), "")


def make_readable_copy(root: str, parts: Sequence[str], leave_out: Sequence[str] = ()) -> str:
    """Return a folder with world-readable copies of `parts`, copying them on first use.

    Args:
        parts: files and folders, relative to `root`.
        leave_out: names that are not copied, at any depth.

    Raises:
        MissingTool: it cannot be written.
    """
    from filelock import FileLock

    status = os.stat(f"{root}/{parts[0]}")
    key = hashlib.sha256(repr((root, parts, leave_out, status.st_size, status.st_mtime_ns)).encode()).hexdigest()
    folder = SHARED_CACHE / f"{os.path.basename(root)}-{key[:16]}"

    try:
        SHARED_CACHE.mkdir(parents=True, exist_ok=True)
        SHARED_CACHE.chmod(0o755)
        with FileLock(f"{folder}.lock"):
            if not folder.exists():
                log.info("copying %s to %s: the user of sandboxes may not read it where it is", root, folder)
                with tempfile.TemporaryDirectory(dir=SHARED_CACHE) as staging:
                    staged_copy = Path(staging, "whole")
                    for part in parts:
                        _copy(Path(root, part), staged_copy / part, leave_out)
                    for path in (staged_copy, *staged_copy.rglob("*")):
                        mode = path.stat().st_mode
                        path.chmod(mode | (0o555 if mode & 0o100 else 0o444))
                    staged_copy.rename(folder)
    except OSError as e:
        raise MissingTool(
            f"{root} is closed to the user of sandboxes, and cannot be copied to {folder}: {e.strerror or e}; "
            f"open it to other users (chmod o+x {find_closed_folder(root) or root}), or install it in /usr"
        ) from e
    return str(folder)


def _copy(source: Path, target: Path, leave_out: Sequence[str]) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    if source.is_dir():
        shutil.copytree(source, target, ignore=shutil.ignore_patterns(*leave_out), ignore_dangling_symlinks=True)
    else:
        shutil.copy(source, target)
