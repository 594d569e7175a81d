"""haloforge's side of bench_pace: the default job of one hour, watched until it has saved enough checkpoints."""

from __future__ import annotations

import shutil
import subprocess
import sys
import time
from pathlib import Path

from benchmarks.pace.timeline import Checkpoint, add_to_timeline, read_timeline
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import count_samples
from haloforge.run.loop.resuming import find_average

POLL_S = 2.0
SAMPLES_BETWEEN_CHECKPOINTS = 250
"""That is every second update. TRL's checkpoints are about as many samples apart."""


def train(model: str, tasks: Path, folder: Path, checkpoints: int) -> None:
    """Fill `folder` with the job's first checkpoints and their timeline."""
    if len(read_timeline(folder)) >= checkpoints:
        return
    shutil.rmtree(folder, ignore_errors=True)  # a resumed job would not be timed from its first command
    folder.mkdir(parents=True)

    command = [sys.executable, "-m", "haloforge.raft", "--model", model, "--tasks", str(tasks), "--hours", "1"]
    began = time.monotonic()
    with subprocess.Popen([*command, "--output", str(folder / "run")]) as job:
        while job.poll() is None and len(read_timeline(folder)) < checkpoints:
            time.sleep(POLL_S)
            _keep_new_checkpoint(folder, minutes=(time.monotonic() - began) / 60)
        job.terminate()

    if not read_timeline(folder):
        raise SystemExit(f"haloforge ended with exit code {job.returncode} before its first checkpoint")


def _keep_new_checkpoint(folder: Path, minutes: float) -> None:
    """Copy the newest update's weights if they are due, because the run soon deletes them."""
    run = RunFolder.read(folder / "run")
    updates = run.read_updates([1])
    samples = count_samples(run.statistics, 1, updates)
    kept_at = max((checkpoint.samples for checkpoint in read_timeline(folder)), default=0)
    if samples - kept_at < SAMPLES_BETWEEN_CHECKPOINTS or not updates[-1]["report"]:
        return

    name = f"update-{len(updates)}"
    shutil.copytree(find_average(run.update_adapter(1, len(updates))), folder / name)
    add_to_timeline(folder, Checkpoint(name, minutes, samples))
