"""When each checkpoint of a training was saved, counted from the typed command."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from pathlib import Path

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
