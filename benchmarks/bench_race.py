"""Minutes from the typed command to a fixed accuracy: haloforge beside a tuned script of vLLM and TRL.

    taskset -c 0 python -m benchmarks.bench_race {repairs,library} FOLDER [--sides …] [--seeds 0 1 2]

Both train granite-4.0-350m with the same recipe and number format: by RAFT on the repairs, and by SFT on the library's
references. haloforge also validates, but has no test set and no general tasks, because the script has none.
Checkpoints are scored afterwards on dev tasks that neither side sees. A repeated command goes on where it stopped.

The tasks come from HALOFORGE_TEST_DATA, and `library` needs the package portion in this Python.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from benchmarks.learning.studies import print_table
from benchmarks.machine import machine
from benchmarks.pace import our_job
from benchmarks.pace.scoring import score_checkpoints
from benchmarks.pace.timeline import Checkpoint, Point, find_arrival, read_timeline
from benchmarks.task_sets import KV_CACHE_GIB, LIBRARY, MODEL, WITHOUT_GENERAL_TASKS, Sizes, write_parts
from haloforge.benchmark.local import find_start_point
from haloforge.config import RaftConfig
from haloforge.processes.tuning import KEPT_MEMORY, preload_jemalloc


class Course(NamedTuple):
    sizes: Sizes
    minutes: float
    """Each side trains until its first checkpoint after this time."""
    target: float
    """The share of the dev tasks to reach."""
    packages: tuple[str, ...] = ()


COURSES = {
    "repairs": Course(Sizes(1000, 40, 100), minutes=4, target=0.4),
    "library": Course(Sizes(376, 24, 80), minutes=5, target=0.1, packages=(LIBRARY,)),
}
SCRIPTS = {
    "script": (),
    "script-large-rounds": ("--samples-per-round=256",),
    "script-small-passes": ("--samples-per-pass=1",),
    "script-large-passes": ("--samples-per-pass=4",),
}
"""The script's set-ups, with their flags. A side of any other name is haloforge."""


def train(side: str, seed: int, course: Course, tasks: Path, folder: Path) -> None:
    def is_far_enough(checkpoint: Checkpoint) -> bool:
        return checkpoint.minutes >= course.minutes

    if side not in SCRIPTS:
        flags = [
            *(f"--model={MODEL}", f"--tasks={tasks}/train.jsonl", f"--set=seed={seed}", "--no-cache"),
            *(f"--set=evaluation.prompts.validation={tasks}/validation.jsonl", "--set=evaluation.holdout=0"),
            f"--set=generation.kv_cache_gib={KV_CACHE_GIB}",
            *(f"--set=verifier.python_packages=[{','.join(course.packages)}]", *WITHOUT_GENERAL_TASKS),
        ]
        our_job.train(flags, folder, is_far_enough)
    elif not any(map(is_far_enough, read_timeline(folder))):
        shutil.rmtree(folder, ignore_errors=True)
        command = [sys.executable, "-m", "benchmarks.pace.script_job", find_start_point(MODEL).base_dir]
        command += [f"{tasks}/train.jsonl", str(folder), f"--minutes={course.minutes}", f"--seed={seed}"]
        # The script gets the allocator that haloforge's processes have.
        subprocess.run([*command, *SCRIPTS[side]], env=os.environ | KEPT_MEMORY | preload_jemalloc(), check=True)


def score(runs: Sequence[Path], course: Course, tasks: Path) -> tuple[float, list[list[Point]]]:
    """Return the base model's score, and each run's curve."""
    adapters = [run / checkpoint.name for run in runs for checkpoint in read_timeline(run)]
    config = RaftConfig().with_values({"verifier.python_packages": list(course.packages)})
    model_dir = find_start_point(MODEL).base_dir
    base_rate, *rates = asyncio.run(
        score_checkpoints(model_dir, tasks / "test.jsonl", [tasks / "base", *adapters], config)
    )

    rate_of = dict(zip(adapters, rates, strict=True))
    curves = [[Point(saved, rate_of[run / saved.name]) for saved in read_timeline(run)] for run in runs]
    return base_rate, curves


def describe_curve(curve: Sequence[Point], target: float) -> list[str]:
    arrival = find_arrival(curve, target)
    points = ", ".join(f"{point.rate:.0%} at {point.checkpoint.minutes:.1f}" for point in curve)
    return [points, "not reached" if arrival is None else f"{arrival:.1f}"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("course", choices=COURSES)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--sides", nargs="+", default=["haloforge", "script"], help=f"also: {', '.join(SCRIPTS)}")
    parser.add_argument("--seeds", type=int, nargs="+", default=[0, 1, 2])
    parser.add_argument("--slowness", type=float, default=1.0, help="a factor on the minutes of training")
    parser.add_argument("--no-scores", action="store_true", help="only train, such as one side on each core")
    options = parser.parse_args()

    course = COURSES[options.course]
    course = course._replace(minutes=options.slowness * course.minutes)
    tasks = options.folder.resolve() / options.course
    write_parts(options.course, course.sizes, tasks)
    for seed in options.seeds:
        for side in options.sides:
            train(side, seed, course, tasks, tasks / f"{side}-{seed}")
    if options.no_scores:
        return

    runs = [tasks / f"{side}-{seed}" for side in options.sides for seed in options.seeds]
    base_rate, curves = score(runs, course, tasks)
    rows = [[run.name, *describe_curve(curve, course.target)] for run, curve in zip(runs, curves, strict=True)]
    print(f"{machine()}\nthe base model solves {base_rate:.0%}")
    print_table(["side and seed", "dev tasks solved, at minutes", f"minutes to {course.target:.0%}"], rows)


if __name__ == "__main__":
    main()
