"""What `data mine` writes: the stored project, whose record is its project.json, the progress, and the tasks."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from haloforge.migrations.format import Files, Record


def project_to_2(record: Record, _files: Files) -> None:
    """0.2.0 recorded no versions of packages. No machine has none, so the tests are run again."""
    for part in record["parts"]:
        part["environment"].setdefault("versions", {})


def project_to_3(record: Record, _files: Files) -> None:
    """Up to 0.6.0, a project was stored with its keys and passwords. They are replaced whenever it is read."""
    record["has_real_keys"] = "stand_ins" not in record["notes"]


def progress_to_2(record: Record, _files: Files) -> None:
    """The record is the first row of progress.jsonl, with all further rows under `batches`."""
    record.setdefault("kinds", ["function", "gap", "repair"])
    record.setdefault("easy", None)

    # At first there were two rounds, which are today's last two.
    for batch in record["batches"]:
        batch.setdefault("round", 4 if batch.pop("whole", False) else 3)
        batch.setdefault("refused", [])


def has_project_in_row(row: Mapping[str, Any]) -> bool:
    """Whether a task was mined before 0.2.0, when each row carried its project. It is a task of the kind `files`."""
    return isinstance(row.get("files"), dict) and "source" in row and " has lost its body. " in str(row.get("prompt"))
