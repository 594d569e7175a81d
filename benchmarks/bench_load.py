"""Time, memory and longest silence of each interface, at a usual size and at ten times that.

    python -m benchmarks.bench_load FOLDER [--only NAME …] [--factors 1 10] [--against CHECKOUT]

FOLDER keeps the inputs. They come from HALOFORGE_TEST_DATA, benchmarks/learning and the package index, and the dry runs
need granite's tokenizer from the hub. Everything runs on one core, and the times include each command's start.
"""

from __future__ import annotations

import argparse
import os
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from benchmarks.learning.recorded_teacher import serve_in_background
from benchmarks.load.inputs import STUDIES, Inputs
from benchmarks.load.jobs import JOBS, Job
from benchmarks.machine import machine
from benchmarks.side_by_side import one_core

THIS_CHECKOUT = Path(__file__).parents[1]


class Cost(NamedTuple):
    seconds: float
    peak_mb: float
    """Of the largest process."""
    silent_s: float
    """The longest time without a line of output."""

    def __str__(self) -> str:
        return f"{self.seconds:.1f} | {self.peak_mb:,.0f} | {self.silent_s:.0f}"


def measure(command: str, checkout: Path) -> Cost:
    """Run Python with these arguments in an empty folder, on a checkout's haloforge."""
    environment = {**os.environ, "PYTHONPATH": str(checkout), "PYTHONUNBUFFERED": "1"}
    times = [time.monotonic()]
    lines = []
    with (
        tempfile.TemporaryDirectory() as folder,
        subprocess.Popen(
            [sys.executable, *shlex.split(command)],
            cwd=folder,
            env=environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        ) as process,
    ):
        assert process.stdout is not None
        for line in process.stdout:
            times.append(time.monotonic())
            lines.append(line)
        _, status, usage = os.wait4(process.pid, 0)
        times.append(time.monotonic())

    if status:
        raise SystemExit(f"python {command} failed in {checkout}:\n{''.join(lines[-15:])}")
    silent_s = max(later - earlier for earlier, later in pairwise(times))
    return Cost(times[-1] - times[0], usage.ru_maxrss / 1024, silent_s)


@contextmanager
def open_command(job: Job, inputs: Inputs, size: int) -> Iterator[str]:
    """Yield the job's command, while the server that it needs is running."""
    command = job.make_command(inputs, size)
    if not job.teacher:
        yield command
        return
    with serve_in_background(STUDIES / f"{job.teacher}.jsonl") as url:
        yield command.replace("{url}", url)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--only", nargs="+", choices=JOBS, default=list(JOBS))
    parser.add_argument("--factors", type=float, nargs="+", default=[1, 10], help="on each job's usual size")
    parser.add_argument("--against", type=Path, help="another checkout of haloforge, which has these commands")
    options = parser.parse_args()
    inputs = Inputs(options.folder.resolve())

    print(machine())
    other_heading = " the other's seconds | MB | silent s | times as quick |" if options.against else ""
    print(f"| job | size | seconds | MB | silent s |{other_heading}")
    print("|---|" + "--:|" * (8 if options.against else 4))
    for name in options.only:
        for factor in options.factors:
            size = round(factor * JOBS[name].usual_size)
            with open_command(JOBS[name], inputs, size) as command, one_core():
                ours = measure(command, THIS_CHECKOUT)
                row = f"| {name} | {size:,} {JOBS[name].unit} | {ours} |"
                if options.against:
                    theirs = measure(command, options.against.resolve())
                    row += f" {theirs} | {theirs.seconds / ours.seconds:.1f} |"
            print(row, flush=True)


if __name__ == "__main__":
    main()
