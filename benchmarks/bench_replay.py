"""CPU seconds of a whole job on equal work: this checkout beside another, in turns.

    git worktree add ../released a5ceab7a
    python -m benchmarks.bench_replay ../released FOLDER [--only go repairs library] [--rounds 3] [--scale 1]

Two jobs sample different answers, which changes their time by more than most gains. So a first job records its answers
in FOLDER, and the timed jobs must write the same ones again. All else is real: engine, verifiers, trainer and Ray.

The jobs run on one core, whose busy time is what counts, so keep other work off that core. The tasks come from
HALOFORGE_TEST_DATA. `go` needs Go, and `library` needs the package portion in this Python.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import psutil

from benchmarks.machine import machine
from benchmarks.replay import forced_answers
from benchmarks.side_by_side import one_core, ratio
from benchmarks.task_sets import KV_CACHE_GIB, LIBRARY, MODEL, WITHOUT_GENERAL_TASKS, Sizes, write_parts
from haloforge.core.files import RowFile
from haloforge.progress.time_sheet import PARTS
from haloforge.run.folders.run import STATISTICS_FILE

THIS_CHECKOUT = Path(__file__).parents[1]

Answers = dict[str, list[int]]


class Job(NamedTuple):
    sizes: Sizes
    flags: Sequence[str]
    """Release 0.6 understands them too."""


JOBS = {
    "go": Job(Sizes(32, 12, 24), ["--cycles=1", "--set=raft.references=false"]),
    "repairs": Job(Sizes(128, 32, 64), ["--cycles=1"]),
    # The first cycle is SFT on the references.
    "library": Job(Sizes(32, 12, 24), ["--cycles=2", f"--set=verifier.python_packages=[{LIBRARY}]"]),
}


class Timing(NamedTuple):
    cpu_s: float
    sheet: dict[str, float]
    """The run's own time sheet, in seconds on the clock."""
    tokens: int
    trained: int
    unrecorded: int
    """The answers that are no recorded one, nor the beginning of one. Any such makes the work unequal."""

    def __str__(self) -> str:
        parts = ", ".join(f"{part} {self.sheet[part]:.0f}" for part in PARTS if self.sheet.get(part, 0) >= 0.5)
        return f"{self.cpu_s:.0f} | {self.tokens:,} | {self.trained} | {self.unrecorded} | {parts}"


def run_job(checkout: Path, tasks: Path, flags: Sequence[str], output: Path, plugins: Sequence[Path] = ()) -> float:
    """Run a checkout's job on the parts in the folder `tasks`, and return the CPU seconds of its core."""
    has_general_tasks = (checkout / "haloforge/run/loop/forgetting.py").exists()  # 0.6 lacks those settings
    command = [
        *(sys.executable, "-P", "-m", "haloforge.raft", f"--tasks={tasks}/train.jsonl", f"--output={output}"),
        *(f"--set=evaluation.prompts.{part}={tasks}/{part}.jsonl" for part in ("validation", "test")),
        *("--no-cache", "--set=evaluation.samples=0", f"--set=generation.kv_cache_gib={KV_CACHE_GIB}", *flags),
        *(WITHOUT_GENERAL_TASKS if has_general_tasks else ()),
    ]
    search_path = filter(None, [*map(str, plugins), str(checkout), os.environ.get("PYTHONPATH")])
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(search_path)}

    shutil.rmtree(output, ignore_errors=True)
    busy_before = read_busy_seconds()
    # Ray's workers import from the working folder first, so that must not be a checkout.
    ended = subprocess.run(
        command, cwd=tasks, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    )
    if ended.returncode:
        raise SystemExit(f"the job of {checkout} failed:\n{ended.stdout[-4000:]}")
    return read_busy_seconds() - busy_before


def read_busy_seconds() -> float:
    """Read the busy time of this process's core. Ray does not wait for its workers, so `getrusage` misses them."""
    (core,) = os.sched_getaffinity(0)
    times = psutil.cpu_times(percpu=True)[core]
    return float(times.user + times.nice + times.system)


def read_answers(run: Path) -> Answers:
    """Return a run's answers by id. The validations within one cycle share their ids, and so one answer."""
    files = sorted(run.glob("cycle_*_samples*.jsonl"))
    return {row["id"]: row["token_ids"] for file in files for row in RowFile(file).read()}


def record(tasks: Path, flags: Sequence[str]) -> Answers:
    """Return the answers of a job of this checkout, which runs only the first time."""
    recorded = tasks / "recorded"
    if not recorded.exists():
        run_job(THIS_CHECKOUT, tasks, flags, tasks / "recording")
        (tasks / "recording").rename(recorded)
    return read_answers(recorded)


def replay(checkout: Path, tasks: Path, flags: Sequence[str], recorded: Answers) -> Timing:
    with tempfile.TemporaryDirectory() as scratch:
        plugin = Path(scratch, "plugin")
        run = Path(scratch, "run")
        forced_answers.install(plugin, recorded)
        cpu_s = run_job(checkout, tasks, flags, run, [plugin])

        # The other checkout's format may be one that `RunFolder` does not know.
        stored = json.loads((run / STATISTICS_FILE).read_text())
        answers = read_answers(run)
    return Timing(
        cpu_s,
        sheet=stored["run"]["seconds"],
        tokens=sum(map(len, answers.values())),
        trained=sum(cycle.get("kept", 0) for cycle in stored["cycles"]),
        unrecorded=count_unrecorded(answers, recorded),
    )


def count_unrecorded(answers: Answers, recorded: Answers) -> int:
    # An answer that a stop string has cut short gets an end token, so the last token does not count.
    return sum(tokens[:-1] != recorded.get(id_, [])[: len(tokens) - 1] for id_, tokens in answers.items())


def compare(name: str, options: argparse.Namespace) -> None:
    tasks = options.folder.resolve() / name
    flags = [f"--model={options.model}", *JOBS[name].flags]
    write_parts(name, Sizes(*(round(options.scale * size) for size in JOBS[name].sizes)), tasks)
    recorded = record(tasks, flags)

    checkouts = {"this": THIS_CHECKOUT, "other": options.other.resolve()}
    seconds: dict[str, list[float]] = {side: [] for side in checkouts}
    print(f"\n| {name} | CPU s | tokens | trained on | unrecorded | time sheet |\n|---|--:|--:|--:|--:|---|")
    for number in range(options.rounds):
        for side in list(checkouts)[:: -1 if number % 2 else 1]:
            timing = replay(checkouts[side], tasks, flags, recorded)
            seconds[side].append(timing.cpu_s)
            print(f"| {side} | {timing} |", flush=True)

    this_s = statistics.median(seconds["this"])
    print(
        f"this checkout takes {this_s:.0f} CPU s, and is {ratio(seconds['other'], seconds['this']):.2f} times as quick"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("other", type=Path, help="the folder of the other checkout")
    parser.add_argument("folder", type=Path, help="keeps the tasks and the recorded answers for the next time")
    parser.add_argument("--only", nargs="+", choices=JOBS, default=list(JOBS))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--scale", type=float, default=1.0, help="a factor on the numbers of tasks, in a new folder")
    parser.add_argument("--model", default=MODEL)
    options = parser.parse_args()

    with one_core():
        print(machine())
        for name in options.only:
            compare(name, options)


if __name__ == "__main__":
    main()
