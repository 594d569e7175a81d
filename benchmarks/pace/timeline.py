"""When each checkpoint of a training was saved, counted from the typed command, and when it reached a score."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

FILE_NAME = "timeline.jsonl"


@dataclass(frozen=True)
class Checkpoint:
    name: str
    """The adapter's folder, beside the timeline's file."""
    minutes: float
    samples: int


def read_timeline(folder: Path) -> list[Checkpoint]:
    file = folder / FILE_NAME
    if not file.exists():
        return []
    return [Checkpoint(**json.loads(line)) for line in file.read_text(encoding="utf-8").splitlines()]


def add_to_timeline(folder: Path, checkpoint: Checkpoint) -> None:
    with (folder / FILE_NAME).open("a", encoding="utf-8") as file:
        file.write(json.dumps(asdict(checkpoint)) + "\n")


class Point(NamedTuple):
    checkpoint: Checkpoint
    rate: float
    """The share of the dev tasks that its greedy answers solve."""


def find_arrival(curve: Sequence[Point], target: float) -> float | None:
    """Return the minutes to the first of two checkpoints in a row that reach the target. One alone may be luck."""
    for first, second in pairwise(curve):
        if min(first.rate, second.rate) >= target:
            return first.checkpoint.minutes
    return None
