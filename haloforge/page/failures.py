"""A run's groups of failures as static/failures.js shows them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from haloforge.page.samples import name_sample
from haloforge.run.folders.statistics import Checkpoint
from haloforge.run.reports.failures import SHOWN_GROUPS, FailureSet, FailureTally, format_writing_command


def describe_failures(folder: Path, failures: FailureSet, tally: FailureTally, best: Checkpoint) -> dict[str, Any]:
    """Describe a set, and where the grid has the answers that it counts: each group's cells, and the sample in them."""
    is_training = failures.name == "training"
    groups = [
        {
            "message": group.message,
            "cells": [(task, tally.get_last_cycle(task) if is_training else best.cycle) for task in group.tasks],
            "command": format_writing_command(folder, failures.name, group.message),
        }
        for group in failures.groups
    ]
    return {
        "name": failures.name,
        "title": failures.title,
        "sample": None if is_training else name_sample("0", best),
        "groups": groups,
        "shown": SHOWN_GROUPS,
        "rest": failures.describe_rest(),
    }
