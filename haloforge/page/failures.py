"""A run's groups of failures as static/failures.js shows them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from haloforge.run.reports.failures import SHOWN_GROUPS, FailureGroup, FailureSet, format_writing_command


def describe_failures(folder: Path, failures: FailureSet) -> dict[str, Any]:
    groups = [_describe_group(folder, failures, group) for group in failures.groups[:SHOWN_GROUPS]]
    return {"title": failures.title, "groups": groups, "rest": failures.describe_rest()}


def _describe_group(folder: Path, failures: FailureSet, group: FailureGroup) -> dict[str, Any]:
    return {
        "message": group.message,
        "count": len(group.tasks),
        "cell": {"chosen": group.tasks[0], "heldOut": "" if failures.name == "training" else "on"},
        "command": format_writing_command(folder, failures.name, group.message),
    }
