"""Public sets from Python: `HumanEvalPlusLoader().load()` gives their tasks as prompts with tests."""

from __future__ import annotations

from itertools import islice
from typing import ClassVar

from haloforge.core.records import Task
from haloforge.data.prepare import tasks


class SetLoader:
    """The tasks of a set of `haloforge data prepare --list`."""

    name: ClassVar[str]

    def __init__(self, limit: int | None = None, split: str | None = None, input: str | None = None) -> None:
        """The arguments are the options of the same names of `haloforge data prepare`."""
        self._limit = limit
        self._split = split
        self._input = input

    def load(self) -> list[Task]:
        """Read the tasks, from the hub or its cache unless `input` names a file or folder. Raises BadInput."""
        return list(islice(tasks(self.name, self._split, self._input), self._limit))


class HumanEvalPlusLoader(SetLoader):
    name = "humaneval_plus"


class LiveCodeBenchLoader(SetLoader):
    name = "livecodebench"
