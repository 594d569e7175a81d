"""Writes scalars to event files that TensorBoard can read live. Imports tensorboard lazily, and needs no torch."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

_OWN_EVENT_FILE = re.compile(r"events\.out\.tfevents\.\d+\.\d{6}")
"""Matches only our files, which end with a timestamp. Other writers append their host name."""


class TensorBoardLog:
    """Writes the scalars of one folder.

    A (tag, step) pair that the folder already has is skipped, so a resumed run can report all its metrics again.
    """

    def __init__(self, folder: Path) -> None:
        """No file is made before the first scalar, and none stays open."""
        self._file = folder / f"events.out.tfevents.{time.time():.6f}"
        self._written = set(_scalars(folder))

    def add(self, step: int, values: Mapping[str, float]) -> None:
        """Write the scalars {tag: value} of a step, except those that are stored already."""
        from tensorboard.compat.proto.event_pb2 import Event
        from tensorboard.compat.proto.summary_pb2 import Summary
        from tensorboard.summary.writer.record_writer import RecordWriter

        new_values = {tag: value for tag, value in values.items() if (tag, step) not in self._written}
        if not new_values:
            return

        summary = Summary(value=[Summary.Value(tag=tag, simple_value=value) for tag, value in new_values.items()])
        self._file.parent.mkdir(parents=True, exist_ok=True)
        with self._file.open("ab", buffering=0) as file:
            writer = RecordWriter(file)  # EventFileWriter's thread would print a traceback on a full disk
            if not file.tell():
                writer.write(Event(wall_time=time.time(), file_version="brain.Event:2").SerializeToString())
            writer.write(Event(wall_time=time.time(), step=step, summary=summary).SerializeToString())
        self._written |= {(tag, step) for tag in new_values}


def remove_event_files(folder: Path) -> None:
    """Remove the files that a TensorBoardLog has written into the folder, and leave all others."""
    for file in folder.glob("events.out.tfevents.*"):
        if _OWN_EVENT_FILE.fullmatch(file.name):
            file.unlink()


def _scalars(folder: Path) -> Iterator[tuple[str, int]]:
    """Yield the tag and step of every scalar in a folder's event files. A truncated last record is skipped."""
    files = sorted(folder.glob("events.out.tfevents.*"))
    if not files:
        return
    from tensorboard.backend.event_processing.event_file_loader import LegacyEventFileLoader

    for file in files:
        for event in LegacyEventFileLoader(str(file)).Load():
            yield from ((value.tag, event.step) for value in event.summary.value)
