"""Numbers a run's tasks, which are read from its excerpts, or from its samples while a copy lacks those."""

from __future__ import annotations

import zlib
from typing import Any, NamedTuple

from haloforge.migrations.format import Files
from haloforge.page.following import FollowedFile
from haloforge.run.folders.task_excerpts import EXCERPTS_FILE

TITLE_CHARACTERS = 120
TRAINING_GROUP = "training"
HELD_OUT_GROUP = "held out"


class TaskRow(NamedTuple):
    """The data that the browser holds for every task; static/run.js reads the fields in this order."""

    id: str
    title: str
    group: str
    held_out: bool
    kind: str
    language: str
    has_checks: bool | None
    """None if the task has no excerpt."""
    checksum: int
    """The prompt's checksum, because two runs may use one id for different tasks."""


def name_group(held_out_set: str | None) -> str:
    return TRAINING_GROUP if held_out_set is None else f"{HELD_OUT_GROUP}: {held_out_set}"


class TaskIndex:
    """An append-only list of tasks. Texts stay on disk until they are asked for."""

    def __init__(self) -> None:
        self.rows: list[TaskRow] = []
        self._numbers: dict[tuple[str, bool], int] = {}
        self._places: list[tuple[FollowedFile, int]] = []

    def read_excerpts(self, files: Files) -> None:
        file = FollowedFile(files, EXCERPTS_FILE)
        for offset, row in file.read_new():
            self._add(row["id"], name_group(row["held_out"]), row, (file, offset))

    def find_number(self, sample: dict[str, Any], held_out: bool, place: tuple[FollowedFile, int]) -> int:
        """Return the number of a sample's task, adding the task if it is new. The sample's row is at `place`."""
        key = (sample["prompt_id"], held_out)
        if key not in self._numbers:
            self._add(sample["prompt_id"], HELD_OUT_GROUP if held_out else TRAINING_GROUP, sample, place)
        return self._numbers[key]

    def read_texts(self, number: int) -> dict[str, Any]:
        file, offset = self._places[number]
        row = file.read_at(offset)
        return {name: row[name] for name in ("prompt", "cases", "case_count", "parts") if name in row}

    def _add(self, id_: str, group: str, row: dict[str, Any], place: tuple[FollowedFile, int]) -> None:
        held_out = group != TRAINING_GROUP
        prompt = row["prompt"]
        title = " ".join(prompt.strip()[:TITLE_CHARACTERS].split())
        task = TaskRow(
            id=id_,
            title=title,
            group=group,
            held_out=held_out,
            kind=row.get("kind", ""),
            language=row.get("language", ""),
            has_checks=row.get("has_checks"),
            checksum=zlib.crc32(prompt.encode(errors="replace")),
        )

        self._numbers[id_, held_out] = len(self.rows)
        self._places.append(place)
        self.rows.append(task)
