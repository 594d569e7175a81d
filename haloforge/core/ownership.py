"""The rule for every output: haloforge removes or overwrites only what it wrote.

Before a command starts its work, it looks at whatever lies under the names that it is going to write, and refuses if
any of that is somebody else's. haloforge.run.folders.layouts applies the rule to the folders of runs.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path

from haloforge.core.errors import BadInput

MAX_NAMED_PATHS = 5


def refuse_foreign(paths: Sequence[Path]) -> None:
    """Raise BadInput if there are any such paths, which haloforge did not write and would have to replace."""
    if not paths:
        return
    named = ", ".join(map(str, paths[:MAX_NAMED_PATHS]))
    if len(paths) > MAX_NAMED_PATHS:
        named += f" and {len(paths) - MAX_NAMED_PATHS} more"
    pronoun = "it" if len(paths) == 1 else "them"
    raise BadInput(
        f"this command would replace {named}, but did not write {pronoun}; choose another --output, or move "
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
