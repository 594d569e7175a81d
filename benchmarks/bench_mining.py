"""What a mined task costs, and what a verdict on it takes beyond its tests.

python -m benchmarks.bench_mining [PROJECT] [--limit N]     without a project, jinja2 is fetched
"""

from __future__ import annotations

import argparse
import os
import random
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from benchmarks.machine import machine
from benchmarks.real_projects import fetch_project
from haloforge.core.records import Task
from haloforge.judge.kinds.project.stored import read_project
from haloforge.judge.tasks.prompts import read_prompts
from haloforge.judge.verifiers import get_verifier

FEW_TASKS = 50
_REPORTS_MEMORY = (
    "import atexit, resource, runpy; "
    "atexit.register(lambda: print(resource.getrusage(resource.RUSAGE_SELF).ru_maxrss)); "
    "runpy.run_module('haloforge', run_name='__main__')"
)


def mine(project: Path, file: Path, limit: int) -> tuple[float, int]:
    """CPU seconds of the command with its sandboxes, and its own peak memory in MB."""
    before = sum(os.times()[2:4])
    words = ["data", "mine", str(project), f"--output={file}", f"--limit={limit}", "--max-workers=1"]
    said = subprocess.run([sys.executable, "-c", _REPORTS_MEMORY, *words], capture_output=True, text=True)
    if said.returncode:
        sys.exit(said.stderr)
    return sum(os.times()[2:4]) - before, int(said.stdout.split()[-1]) // 1024


def time_verdicts(tasks: list[Task]) -> list[tuple[float, float]]:
    """For the reference of each task: seconds of its verdict, and of its tests in the recorded run."""
    verifier, times = get_verifier("auto", max_workers=1), []
    verifier.verify(tasks[0].reference or "", tasks[0])  # imports the project
    for task in tasks:
        assert task.place is not None
        began = time.perf_counter()
        verdict = verifier.verify(task.reference or "", task)
        took = time.perf_counter() - began
        assert verdict.success, (task.id, verdict)
        part, (start, end) = read_project(task.place.project).find_part(task.place.path), task.place.lines
        times.append((took, sum(part.seconds[n] for n in part.find_tests(task.place.path, range(start, end + 1)))))
    verifier.cleanup()
    return times


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("project", nargs="?", type=Path)
    parser.add_argument("--limit", type=int, default=1000)
    parser.add_argument("--verdicts", type=int, default=100)
    asked = parser.parse_args()
    print(machine())
    with tempfile.TemporaryDirectory() as scratch:
        project, file = asked.project or fetch_project("jinja2==3.1.6", Path(scratch)), Path(scratch, "tasks.jsonl")
        first_s, few_mb = mine(project, Path(scratch, "few.jsonl"), FEW_TASKS)
        cpu_s, all_mb = mine(project, file, asked.limit)
        tasks = read_prompts(file)
        print(f"{project.name}: {len(tasks)} tasks in {cpu_s:.0f} s of CPU, {cpu_s / len(tasks):.2f} s each")
        print(f"the first {FEW_TASKS}, with the recorded run: {first_s:.0f} s")
        print(f"peak memory: {few_mb} MB for {FEW_TASKS} tasks, {all_mb} MB for all")
        print(f"a row: {file.stat().st_size / len(tasks) / 1000:.1f} KB")
        times = time_verdicts(random.Random(0).sample(tasks, min(len(tasks), asked.verdicts)))
    more = sorted(verdict - tests for verdict, tests in times)
    print(
        f"{len(times)} passing verdicts, median {statistics.median(verdict for verdict, _ in times):.3f} s; beyond "
        f"their tests: median {statistics.median(more):.3f} s, mean {statistics.mean(more):.3f} s, "
        f"90th percentile {more[len(more) * 9 // 10]:.3f} s"
    )


if __name__ == "__main__":
    main()
