"""Seconds from the command to the last held-out figure: haloforge, and a script of vLLM and TRL (peer_job.py).

    python -m benchmarks.bench_job FOLDER [--tasks 64] [--held-out 48] [--runs 0 1 2]

FOLDER has train.jsonl and test.jsonl. Both sides measure the start, train on the references if there are any, run one
cycle of RAFT with default lengths, and measure after each stage. haloforge also validates on 16 further tasks. Each run
gives the script another set-up, which tunes it on the whole job.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from benchmarks.machine import machine
from benchmarks.peer_job import KV_CACHE_GIB, SETUPS
from haloforge.processes.tuning import KEPT_MEMORY, preload_jemalloc
from haloforge.run.folders.run import RunFolder

VALIDATION_TASKS = 16


def draw_tasks(source: Path, into: Path, tasks: int, held_out: int) -> bool:
    """Write random parts of the sets, and return whether the training tasks have references."""
    train, test = (
        random.Random(0).sample((source / name).read_text().splitlines(keepends=True), count)
        for name, count in (("train.jsonl", tasks + VALIDATION_TASKS), ("test.jsonl", held_out))
    )
    for name, lines in {"train": train[:tasks], "validation": train[tasks:], "test": test}.items():
        (into / f"{name}.jsonl").write_text("".join(lines))
    return any(json.loads(line).get("reference") for line in train)


def time_module(log: Path, *command: str, **variables: str) -> float:
    began = time.monotonic()
    with log.open("w") as output:
        ended = subprocess.run(
            [sys.executable, "-m", *command], stdout=output, stderr=output, env=os.environ | variables
        )
    if ended.returncode:
        sys.exit(log.read_text()[-4000:])
    return time.monotonic() - began


def compare(options: argparse.Namespace, place: Path, number: int) -> None:
    has_references = draw_tasks(options.folder, place, options.tasks, options.held_out)
    sets = ["test", "validation"] if has_references else ["test"]
    ours = time_module(
        place / "haloforge.log",
        *("haloforge.raft", f"--model={options.model}", f"--tasks={place}/train.jsonl", f"--output={place}/run"),
        *(f"--cycles={1 + has_references}", "--no-cache", f"--set=generation.kv_cache_gib={KV_CACHE_GIB}"),
        *(() if has_references else ("--set=evaluation.validation_share=0",)),
        *(f"--set=evaluation.prompts.{name}={place}/{name}.jsonl" for name in sets),
    )
    folder = RunFolder.read(place / "run")
    run, cycles = folder.statistics["run"], folder.statistics["cycles"]
    solved = [round(cycle["eval"]["test"]["greedy"] * options.held_out) for cycle in cycles if "eval" in cycle]
    print(f"haloforge: {ours:.0f} s, trained on {[cycle['kept'] for cycle in cycles[1:]]}, solved {solved}")
    print(", ".join(f"{part} {seconds:.0f}" for part, seconds in run["seconds"].items()), flush=True)

    command = ("benchmarks.peer_job", run["base"], run["identity"]["generation"]["dtype"], str(place), str(number))
    theirs = time_module(log := place / "script.log", *command, **KEPT_MEMORY | preload_jemalloc())
    print(f"the script with {SETUPS[number]}: {theirs:.0f} s, which is {theirs / ours:.2f} × haloforge")
    print(*(line for line in log.read_text().splitlines() if line.startswith('{"step"')), sep="\n", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--model", default="ibm-granite/granite-4.0-350m")
    parser.add_argument("--tasks", type=int, default=64)
    parser.add_argument("--held-out", type=int, default=48)
    parser.add_argument("--runs", type=int, nargs="+", choices=range(len(SETUPS)), default=range(len(SETUPS)))
    parser.add_argument("--keep", type=Path, help="a new folder for the runs and their logs")
    options = parser.parse_args()
    print(machine())
    with tempfile.TemporaryDirectory() as scratch:
        for number in options.runs:
            (place := Path(options.keep or scratch, str(number)).absolute()).mkdir(parents=True)
            compare(options, place, number)


if __name__ == "__main__":
    main()
