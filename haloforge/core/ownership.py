"""The rule for every output: haloforge removes or overwrites only what it wrote.

Before a command starts, it checks everything under the names that it will write, and refuses if any of it is foreign.
Files are recognised by their content, so those of earlier releases and other machines count as ours too.
haloforge.run.folders.layouts recognises run folders.
"""

from __future__ import annotations

import hashlib
import json
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from haloforge.core import paths
from haloforge.core.errors import BadInput

MAX_NAMED_PATHS = 5
MARKED_BYTES = 2**18
"""`has_mark` searches this many bytes at the start of a file."""


def require_own_file(file: Path, is_ours: Callable[[Path], bool], inputs: Iterable[Path] = ()) -> None:
    """Raise BadInput if writing this file would replace one of the command's inputs, or what haloforge did not write.

    Args:
        is_ours: recognises the file as this command's. It is asked only about a regular file that has content.
    """
    if not has_content(file):
        return
    if any(file.resolve() == given.resolve() for given in inputs):
        raise BadInput(f"this command would replace {file}, which it reads; choose another --output")

    with suppress(OSError):  # an unreadable file counts as foreign
        if file.is_file() and is_ours(file):
            return
    refuse_foreign([file])


def refuse_foreign(foreign: Sequence[Path]) -> None:
    """Raise BadInput if `foreign` lists any paths: ones that haloforge did not write but would have to replace."""
    if not foreign:
        return
    listed = ", ".join(map(str, foreign[:MAX_NAMED_PATHS]))
    if len(foreign) > MAX_NAMED_PATHS:
        listed += f" and {len(foreign) - MAX_NAMED_PATHS} more"
    pronoun = "it" if len(foreign) == 1 else "them"
    raise BadInput(
        f"this command would replace {listed}, but did not write {pronoun}; choose another --output, or move "
        f"{pronoun} away"
    )


def has_content(path: Path) -> bool:
    """Whether anything would be lost if the path were replaced. An empty file or folder has nothing to lose."""
    if path.is_symlink():
        return True
    if path.is_dir():
        return any(path.iterdir())
    return path.exists() and path.stat().st_size > 0


def is_json_with(file: Path, *keys: str) -> bool:
    """Whether the file is a JSON object that has all these keys."""
    try:
        value = json.loads(file.read_bytes())
    except (OSError, ValueError):
        return False
    return isinstance(value, dict) and all(key in value for key in keys)


def has_rows_with(file: Path, *keys: str) -> bool:
    """Whether every line of the file is a JSON object that has all these keys."""
    return has_only_rows(file, lambda row: all(key in row for key in keys))


def has_only_rows(file: Path, is_ours: Callable[[dict[str, Any]], bool]) -> bool:
    """Whether every line of the file is a JSON object that satisfies `is_ours`. The last line may be incomplete."""
    with file.open("rb") as lines:
        for line in lines:
            try:
                row = json.loads(line)
            except ValueError:
                return not line.endswith(b"\n") and line.startswith((b'{"', b"\0"))
            if not isinstance(row, dict) or not is_ours(row):
                return False
    return True


def has_mark(file: Path, mark: str) -> bool:
    """Whether `mark`, a text that haloforge writes into such files, appears near the file's start."""
    with file.open("rb") as content:
        return mark.encode() in content.read(MARKED_BYTES)


def remember_written(file: Path, command: str) -> None:
    """Record for `was_written` a file that its content does not mark as ours, such as a split of the user's rows."""
    with suppress(OSError):  # without the note, the next command only refuses to replace the file
        note = _locate_note(file, command)
        note.parent.mkdir(parents=True, exist_ok=True)
        note.touch()


def was_written(file: Path, command: str) -> bool:
    """Whether the command wrote the file, and nobody has changed it since."""
    return _locate_note(file, command).exists()


def _locate_note(file: Path, command: str) -> Path:
    with file.open("rb") as content:
        digest = hashlib.file_digest(content, lambda: hashlib.sha256(command.encode())).hexdigest()
    return paths.home() / "written" / digest


def choose_backup_path(path: Path) -> Path:
    """Return a free name beside `path`, to which an earlier result can be moved."""
    while True:
        backup = path.with_name(f"{path.name}.before-{time.strftime('%Y%m%d-%H%M%S')}")
        if not backup.exists():
            return backup
        time.sleep(0.2)  # the name is free again in the next second
