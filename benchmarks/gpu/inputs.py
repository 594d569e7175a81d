"""Makes the models and tasks that the parts need. Nothing else in bench_gpu uses the network."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.learning.studies import run_command
from benchmarks.task_sets import MODEL
from haloforge.benchmark.local import find_start_point
from haloforge.config.reading import shipped_configs
from haloforge.data.files import write_rows
from haloforge.data.general import TASKS_FILE
from haloforge.judge.importers.foreign_rows import read_all_rows

DEMO = "demo.yaml"
SMALL_MODEL = "granite"
WIDE_MODEL = "granite-7b"
REPAIRS = "repairs.jsonl"
DEV_REPAIRS = "dev_repairs.jsonl"
FUNCTIONS = "functions.jsonl"


def prepare(folder: Path, names: Iterable[str]) -> None:
    """Make those of the named inputs that the folder lacks."""
    folder.mkdir(parents=True, exist_ok=True)
    for name in names:
        if (folder / name).exists():
            continue
        print(f"set-up: making {folder / name}", flush=True)
        with TemporaryDirectory(dir=folder) as scratch:  # an interruption must leave no half-written input
            _MAKERS[name](Path(scratch, name), folder)
            Path(scratch, name).rename(folder / name)


def _copy_demo(output: Path, _inputs: Path) -> None:
    shutil.copyfile(shipped_configs() / DEMO, output)


def _link_small_model(output: Path, _inputs: Path) -> None:
    start = find_start_point(MODEL)
    start.fetch_weights()
    output.symlink_to(start.base_dir)


def _write_wide_model(output: Path, inputs: Path) -> None:
    from benchmarks.gpu.widening import widen

    prepare(inputs, [SMALL_MODEL])
    widen(inputs / SMALL_MODEL, output)


def _write_repairs(split: str, output: Path, _inputs: Path) -> None:
    test_data = os.environ.get("HALOFORGE_TEST_DATA")
    source = [f"--input={test_data}/tracer"] if test_data else []
    run_command("data", "prepare", "--dataset=repairs", f"--split={split}", *source, f"--output={output}")


def _write_functions(output: Path, _inputs: Path) -> None:
    """Write the built-in Python tasks without their references, with which a run would begin by SFT."""
    rows = read_all_rows(TASKS_FILE)
    for row in rows:
        del row["reference"]
    write_rows(output, rows, output.parent)


_MAKERS: dict[str, Callable[[Path, Path], None]] = {
    DEMO: _copy_demo,
    SMALL_MODEL: _link_small_model,
    WIDE_MODEL: _write_wide_model,
    REPAIRS: partial(_write_repairs, "train"),
    DEV_REPAIRS: partial(_write_repairs, "dev"),
    FUNCTIONS: _write_functions,
}
"""Each gets the path to write, and the folder of the other inputs."""
