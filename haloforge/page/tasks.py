"""Numbers a run's tasks, which are read from its excerpts, or from its samples while a copy lacks those."""

from __future__ import annotations

import zlib
from collections import Counter
from collections.abc import Sequence
from itertools import pairwise, takewhile
from typing import Any, NamedTuple

from haloforge.migrations.format import Files
from haloforge.page.following import FollowedFile
from haloforge.run.folders.task_excerpts import EXCERPTS_FILE

TITLE_CHARACTERS = 120
MAX_SHARED_WORDS = 5
"""A title leaves out a longer stretch that similar prompts have too, because a row of the grid shows few words."""
CONTEXT_WORDS = 2
"""How many words stay at the end of such a stretch."""
MAX_PASSAGES = 4
"""The most parts of a prompt that a title joins."""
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
    tests_checksum: int | None
    """That of the tests in its excerpt; None without one."""


def name_group(held_out_set: str | None) -> str:
    return TRAINING_GROUP if held_out_set is None else f"{HELD_OUT_GROUP}: {held_out_set}"


def make_titles(prompts: Sequence[str]) -> list[str]:
    """Return a title for each prompt, with the words that tell it from the others.

    A title has the last passage in which its prompt differs from others, and earlier ones as long as two titles are
    equal without them.
    """
    texts = [" ".join(prompt.split()) for prompt in prompts]
    passages = {text: _group_forks(forks) for text, forks in _find_forks(sorted(set(texts))).items()}

    titles: dict[str, str] = {}
    unclear = list(passages)
    for count in range(1, MAX_PASSAGES + 1):
        titles |= {text: _join_passages(text, passages[text][-count:]) for text in unclear}
        uses = Counter(titles.values())
        unclear = [text for text, title in titles.items() if uses[title] > 1]
    return [titles[text][:TITLE_CHARACTERS] for text in texts]


def _find_forks(texts: Sequence[str]) -> dict[str, set[int]]:
    """Return for each of the sorted texts the positions of the words at which another one first differs from it."""
    forks: dict[str, set[int]] = {text: set() for text in texts}
    for order in (texts, texts[::-1]):
        # A text forks from the earlier ones where its neighbour does, as far as the two agree.
        positions: list[int] = []
        for neighbour, text in pairwise(order):
            shared = _count_shared_words(neighbour, text)
            positions = [*(position for position in positions if position < shared), shared]
            forks[text].update(positions)
    return forks


def _group_forks(forks: set[int]) -> list[range]:
    """Return the positions of the words of each passage: forks that lie close together, and the words before them."""
    passages: list[range] = []
    for fork in sorted(forks):
        if passages and fork - passages[-1].stop <= MAX_SHARED_WORDS:
            passages[-1] = range(passages[-1].start, fork + 1)
        else:
            passages.append(range(0 if fork <= MAX_SHARED_WORDS else fork - CONTEXT_WORDS, fork + 1))
    return passages


def _join_passages(text: str, passages: Sequence[range]) -> str:
    """The last passage runs to the end of the text."""
    if not passages:
        return text
    words = text.split(" ")
    parts = [words[passage.start : passage.stop] for passage in passages[:-1]]
    parts.append(words[passages[-1].start :])
    title = " … ".join(map(" ".join, parts))
    return f"… {title}" if passages[0].start else title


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
        tests = repr((row["cases"], row["case_count"], row["parts"])) if "cases" in row else None
        task = TaskRow(
            id=id_,
            title=make_titles([prompt])[0],
            group=group,
            held_out=held_out,
            kind=row.get("kind", ""),
            language=row.get("language", ""),
            has_checks=row.get("has_checks"),
            checksum=zlib.crc32(prompt.encode(errors="replace")),
            tests_checksum=zlib.crc32(tests.encode()) if tests else None,
        )

        self._numbers[id_, held_out] = len(self.rows)
        self._places.append(place)
        self.rows.append(task)
