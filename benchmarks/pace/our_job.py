"""haloforge's side of bench_pace: the default job of one hour, watched until it has saved enough checkpoints."""

from __future__ import annotations

import shutil
import subprocess
import sys
import time
from pathlib import Path

from benchmarks.pace.timeline import Checkpoint, add_to_timeline, read_timeline
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import get_checkpoint

POLL_S = 2.0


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
            _keep_new_checkpoints(folder, minutes=(time.monotonic() - began) / 60)
        job.terminate()

    if not read_timeline(folder):
        raise SystemExit(f"haloforge ended with exit code {job.returncode} before its first checkpoint")


def _keep_new_checkpoints(folder: Path, minutes: float) -> None:
    """Copy each checkpoint once the run has validated it, because the run deletes those that it cannot select."""
    run = RunFolder.read(folder / "run")
    kept = len(read_timeline(folder))
    for entry in run.statistics["checkpoints"][1 + kept :]:
        adapter = run.locate(get_checkpoint(entry))
        shutil.copytree(adapter, folder / adapter.name)
        add_to_timeline(folder, Checkpoint(adapter.name, minutes, entry["samples"]))
