"""Scalars for TensorBoard, in event files that it reads while they grow. tensorboard is imported late; no torch."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

_OWN_EVENT_FILE = re.compile(r"events\.out\.tfevents\.\d+\.\d{6}")
"""Other writers put the name of their host after the time."""


class TensorBoardLog:
    """The scalars of one folder. A tag and step that the folder has already is not written again, so a resumed
    run may report all of its figures once more.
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

        fresh = {tag: value for tag, value in values.items() if (tag, step) not in self._written}
        if not fresh:
            return
        summary = Summary(value=[Summary.Value(tag=tag, simple_value=value) for tag, value in fresh.items()])
        self._file.parent.mkdir(parents=True, exist_ok=True)
        with self._file.open("ab", buffering=0) as file:
            writer = RecordWriter(file)  # not an EventFileWriter, whose thread meets a full disk with a traceback
            if not file.tell():
                writer.write(Event(wall_time=time.time(), file_version="brain.Event:2").SerializeToString())
            writer.write(Event(wall_time=time.time(), step=step, summary=summary).SerializeToString())
        self._written |= {(tag, step) for tag in fresh}


def remove_event_files(folder: Path) -> None:
    """Remove the files that a TensorBoardLog has written into the folder, and leave all others."""
    for file in folder.glob("events.out.tfevents.*"):
        if _OWN_EVENT_FILE.fullmatch(file.name):
            file.unlink()


def _scalars(folder: Path) -> Iterator[tuple[str, int]]:
    """Tag and step of every scalar in a folder's event files; a torn last record is left out."""
    files = sorted(folder.glob("events.out.tfevents.*"))
    if not files:
        return
    from tensorboard.backend.event_processing.event_file_loader import LegacyEventFileLoader

    for file in files:
        for event in LegacyEventFileLoader(str(file)).Load():
            yield from ((value.tag, event.step) for value in event.summary.value)
