"""Numbers a run's tasks, which are read from its excerpts, or from its samples while a copy lacks those."""

from __future__ import annotations

import zlib
from collections.abc import Sequence
from itertools import pairwise, takewhile
from typing import Any, NamedTuple

from haloforge.migrations.format import Files
from haloforge.page.following import FollowedFile
from haloforge.run.folders.task_excerpts import EXCERPTS_FILE

TITLE_CHARACTERS = 120
MAX_SHARED_WORDS = 5
"""A title leaves out a longer beginning that another prompt has too, because a row of the grid shows few words."""
CONTEXT_WORDS = 2
"""How many words of such a beginning stay."""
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


def make_titles(prompts: Sequence[str]) -> list[str]:
    """Return a title for each prompt: its beginning, or else the place where it differs from the most similar one."""
    texts = [" ".join(prompt.split()) for prompt in prompts]
    # In sorted order, the text that shares the longest beginning with another is one of its neighbours.
    shared_words = dict.fromkeys(texts, 0)
    for pair in pairwise(sorted(shared_words)):
        count = _count_shared_words(*pair)
        for text in pair:
            shared_words[text] = max(shared_words[text], count)

    titles = []
    for text in texts:
        count = shared_words[text]
        title = text if count <= MAX_SHARED_WORDS else "… " + text.split(" ", count - CONTEXT_WORDS)[-1]
        titles.append(title[:TITLE_CHARACTERS])
    return titles


def _count_shared_words(first: str, second: str) -> int:
    are_equal = map(str.__eq__, first.split(), second.split())
    return sum(takewhile(bool, are_equal))


class TaskIndex:
    """An append-only list of tasks. Texts stay on disk until they are asked for."""

    def __init__(self) -> None:
        self.rows: list[TaskRow] = []
        self._numbers: dict[tuple[str, bool], int] = {}
        self._places: list[tuple[FollowedFile, int]] = []

    def read_excerpts(self, files: Files) -> None:
        file = FollowedFile(files, EXCERPTS_FILE)
        prompts = []
        for offset, row in file.read_new():
            self._add(row["id"], name_group(row["held_out"]), row, (file, offset))
            prompts.append(row["prompt"])
        self.rows = [row._replace(title=title) for row, title in zip(self.rows, make_titles(prompts), strict=True)]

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

    def read_searched_text(self, number: int) -> str:
        return str(self.read_texts(number)["prompt"])

    def _add(self, id_: str, group: str, row: dict[str, Any], place: tuple[FollowedFile, int]) -> None:
        held_out = group != TRAINING_GROUP
        prompt = row["prompt"]
        task = TaskRow(
            id=id_,
            title=make_titles([prompt])[0],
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
