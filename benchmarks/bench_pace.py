"""Minutes from the typed command to 45% of the repairs' dev tasks: haloforge beside TRL's GRPOTrainer.

    taskset -c 0 python -m benchmarks.bench_pace train.jsonl dev.jsonl FOLDER

TRL gets the same reward, LoRA and temperature, with vLLM and a warm-up. It tries three learning rates for 15 minutes
each, and the best one goes on to 60. haloforge runs with its defaults. Both sides' checkpoints are scored afterwards.
The benchmark takes about two hours, and goes on after an interruption.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from statistics import fmean

from benchmarks.learning.studies import Study, print_table, read_greedy_scores
from benchmarks.machine import machine
from benchmarks.pace import our_job
from benchmarks.pace.timeline import Checkpoint, Point, find_arrival, read_timeline
from benchmarks.task_sets import MODEL
from haloforge.core.cpus import count_cpus
from haloforge.processes.tuning import THREAD_WAITING, preload_jemalloc

TARGET = 0.45
RATES = ("5e-5", "1e-4", "2e-4")
TRIAL_MINUTES = 15
TRL_MINUTES = 60
OUR_SAMPLES = 1000
VLLM_ON_CPU = {"VLLM_CPU_KVCACHE_SPACE": "1", "VLLM_CPU_OMP_THREADS_BIND": "nobind", "TORCHDYNAMO_DISABLE": "1"}


def describe_ratio(ours: Sequence[Point], theirs: Sequence[Point]) -> str:
    our_minutes = find_arrival(ours, TARGET)
    if our_minutes is None:
        return f"haloforge has not reached {TARGET:.0%} twice in a row"

    # TRL's checkpoints lie far apart, so it is credited with all the time since its last one that fell short.
    their_minutes = find_arrival(theirs, TARGET)
    short = [point.checkpoint.minutes for point in theirs if point.rate < TARGET]
    bound = max((minutes for minutes in short if their_minutes is None or minutes < their_minutes), default=0.0)

    span = f"more than {bound:.1f}" if their_minutes is None else f"{bound:.1f} to {their_minutes:.1f}"
    return f"haloforge {our_minutes:.1f} min, TRL {span}: at least {bound / our_minutes:.1f} times sooner"


class Race(Study):
    def __init__(self, training_tasks: Path, dev_tasks: Path, folder: Path) -> None:
        super().__init__(folder)
        self.training_tasks = training_tasks
        self.dev_tasks = dev_tasks

    def train_trl(self, rate: str, minutes: float) -> Path:
        folder = self.folder / f"trl-{rate}"
        if any(checkpoint.minutes >= minutes for checkpoint in read_timeline(folder)):
            return folder

        # TRL gets the settings of threads and allocator that haloforge's processes have.
        tuning = {"OMP_NUM_THREADS": str(count_cpus())} | THREAD_WAITING | preload_jemalloc() | VLLM_ON_CPU
        command = [sys.executable, "-m", "benchmarks.pace.trl_job", MODEL, str(self.training_tasks), str(folder)]
        subprocess.run([*command, f"--rate={rate}", f"--minutes={minutes}"], env=os.environ | tuning, check=True)
        return folder

    def score(self, name: str, model: str | Path) -> float:
        result = self.measure(name, "--model", model, "--tasks", self.dev_tasks, "--samples", "0")
        return fmean(read_greedy_scores(result).values())

    def score_checkpoint(self, folder: Path, checkpoint: Checkpoint) -> Point:
        return Point(checkpoint, self.score(f"{folder.name}-{checkpoint.name}", folder / checkpoint.name))

    def score_curve(self, folder: Path) -> list[Point]:
        return [self.score_checkpoint(folder, checkpoint) for checkpoint in read_timeline(folder)]

    def try_rates(self) -> dict[str, Point]:
        """Return where each rate stands after its trial."""
        folders = {rate: self.train_trl(rate, TRIAL_MINUTES) for rate in RATES}

        trials = {}
        for rate, folder in folders.items():
            last = next(saved for saved in read_timeline(folder) if saved.minutes >= TRIAL_MINUTES)
            trials[rate] = self.score_checkpoint(folder, last)
        return trials


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("train", type=Path)
    parser.add_argument("dev", type=Path)
    parser.add_argument("folder", type=Path)
    arguments = parser.parse_args()
    race = Race(arguments.train, arguments.dev, arguments.folder)

    trials = race.try_rates()
    best_rate = max(RATES, key=lambda rate: trials[rate].rate)
    theirs = race.score_curve(race.train_trl(best_rate, TRL_MINUTES))

    our_folder = race.folder / "haloforge"
    flags = [f"--model={MODEL}", f"--tasks={race.training_tasks}"]
    our_job.train(flags, our_folder, lambda checkpoint: checkpoint.samples >= OUR_SAMPLES)
    # TRL's checkpoints are about as many samples apart as every second update.
    ours = [race.score_checkpoint(our_folder, checkpoint) for checkpoint in read_timeline(our_folder)[1::2]]

    curves = {"haloforge": ours}
    for rate in RATES:
        curves[f"TRL at {rate}"] = theirs if rate == best_rate else [trials[rate]]
    rows = [["base model", "", "", f"{race.score('base', MODEL):.1%}"]]
    for name, curve in curves.items():
        rows += [[name, f"{saved.minutes:.1f}", f"{saved.samples:,}", f"{rate:.1%}"] for saved, rate in curve]

    print(machine())
    print_table(["trainer", "minutes", "samples", "dev tasks solved"], rows)
    print(f"\nTo {TARGET:.0%}: {describe_ratio(ours, theirs)}")


if __name__ == "__main__":
    main()
