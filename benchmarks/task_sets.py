"""The sets of tasks on which whole jobs are timed, and the flags that such jobs share."""

from __future__ import annotations

import os
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from benchmarks.learning import mbxp
from benchmarks.learning.studies import read_public_set, run_command
from haloforge.data.files import write_rows
from haloforge.hardware.budgets import MAX_ENGINE_GPU_SHARE, compute_free_share
from haloforge.hardware.formats import choose_engine_dtype
from haloforge.hardware.measuring import measure_hardware
from haloforge.judge.importers.foreign_rows import read_all_rows
from haloforge.judge.tasks.values import Row

MODEL = "ibm-granite/granite-4.0-350m"
KV_CACHE_GIB = 2
"""With this, two jobs fit into 24 GB."""
LIBRARY = "portion"
WITHOUT_GENERAL_TASKS = ("--set=replay.own_answers=false", "--set=evaluation.forgetting=false")
"""Neither release 0.6 nor a script does this work."""


class Sizes(NamedTuple):
    """The number of tasks in each part."""

    train: int
    validation: int
    test: int


def choose_dtype() -> Any:
    """Return the number format that haloforge takes by default on this machine."""
    return choose_engine_dtype("auto", measure_hardware().device)


def choose_engine_share() -> float:
    """Return the share of the GPU that an engine may ask for now. A CPU's engine ignores it."""
    gpus = measure_hardware().gpus
    return compute_free_share(gpus[0]) if gpus else MAX_ENGINE_GPU_SHARE


def write_parts(name: str, sizes: Sizes, folder: Path) -> None:
    """Draw the tasks of each part from a set, and write them to PART.jsonl, unless the folder has them."""
    if (folder / "test.jsonl").exists():
        return

    rows = READERS[name](folder / "source")
    random.Random(0).shuffle(rows)
    for part, size in sizes._asdict().items():
        write_rows(folder / f"{part}.jsonl", [rows.pop() for _ in range(size)], folder)


def read_go(folder: Path) -> list[Row]:
    mbxp.main("go", folder)
    return read_all_rows(folder / "train.jsonl")


def read_repairs(folder: Path) -> list[Row]:
    file = folder / "train.jsonl"
    if not file.exists():
        published = Path(os.environ["HALOFORGE_TEST_DATA"], "tracer")
        run_command("data", "prepare", "--dataset=repairs", "--split=train", "--input", published, "--output", file)
    return read_all_rows(file)


def read_library(_folder: Path) -> list[Row]:
    return read_public_set(f"{LIBRARY}_train")


READERS: dict[str, Callable[[Path], list[Row]]] = {"go": read_go, "repairs": read_repairs, "library": read_library}
"""Each gets a folder for its own files."""
