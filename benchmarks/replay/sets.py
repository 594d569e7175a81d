"""The sets of bench_replay. Each gives a job its tasks and flags in a way that release 0.6 understands too."""

from __future__ import annotations

import os
import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from benchmarks.learning import mbxp
from benchmarks.learning.studies import read_public_set, run_command
from haloforge.data.files import write_rows
from haloforge.judge.importers.foreign_rows import read_all_rows
from haloforge.judge.tasks.values import Row

PARTS = ("train", "validation", "test")


@dataclass(frozen=True)
class TaskSet:
    read: Callable[[Path], list[Row]]
    """Returns the tasks. It gets a folder for its own files."""
    sizes: Sequence[int]
    """The number of tasks in each of PARTS."""
    flags: Sequence[str]

    def write(self, folder: Path, scale: float) -> None:
        """Draw the tasks of each part, and write them to PART.jsonl."""
        rows = self.read(folder / "source")
        random.Random(0).shuffle(rows)
        for part, size in zip(PARTS, self.sizes, strict=True):
            write_rows(folder / f"{part}.jsonl", [rows.pop() for _ in range(round(scale * size))], folder)


def read_go(folder: Path) -> list[Row]:
    mbxp.main("go", folder)
    return read_all_rows(folder / "train.jsonl")


def read_repairs(folder: Path) -> list[Row]:
    file = folder / "train.jsonl"
    published = Path(os.environ["HALOFORGE_TEST_DATA"], "tracer")
    run_command("data", "prepare", "--dataset", "repairs", "--split", "train", "--input", published, "--output", file)
    return read_all_rows(file)


def read_library(_folder: Path) -> list[Row]:
    return read_public_set("portion_train")


SETS = {
    "go": TaskSet(read_go, (32, 12, 24), ["--cycles=1", "--set=raft.references=false"]),
    "repairs": TaskSet(read_repairs, (128, 32, 64), ["--cycles=1"]),
    # The first cycle is SFT on the references. Release 0.6 has no --python.
    "library": TaskSet(read_library, (32, 12, 24), ["--cycles=2", "--set=verifier.python_packages=[portion]"]),
}
