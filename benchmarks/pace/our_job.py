"""haloforge's side of a race: a job of one hour, whose checkpoints are kept until it has gone far enough."""

from __future__ import annotations

import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from benchmarks.pace.timeline import Checkpoint, add_to_timeline, read_timeline
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import count_samples
from haloforge.run.loop.resuming import find_average

POLL_S = 1.0


def train(flags: Sequence[str], folder: Path, is_far_enough: Callable[[Checkpoint], bool]) -> None:
    """Fill `folder` with the weights after each update of the job's first cycle, and with their timeline."""

    def is_done() -> bool:
        return any(map(is_far_enough, read_timeline(folder)))

    if is_done():
        return
    shutil.rmtree(folder, ignore_errors=True)  # a resumed job would not be timed from its first command
    folder.mkdir(parents=True)

    command = [sys.executable, "-m", "haloforge.raft", *flags, "--hours=1", "--cycles=1", f"--output={folder / 'run'}"]
    began = time.monotonic()
    with subprocess.Popen(command) as job:
        while job.poll() is None and not is_done():
            time.sleep(POLL_S)
            _keep_new_checkpoint(folder, minutes=(time.monotonic() - began) / 60)
        job.terminate()

    if not read_timeline(folder):
        raise SystemExit(f"haloforge ended with exit code {job.returncode} before its first checkpoint")


def _keep_new_checkpoint(folder: Path, minutes: float) -> None:
    """Copy the newest update's weights, because the run soon deletes them."""
    run = RunFolder.read(folder / "run")
    updates = run.read_updates([1])
    name = f"update-{len(updates)}"
    if not updates or not updates[-1]["report"] or (folder / name).exists():
        return

    weights = run.final(1) if run.final(1).exists() else find_average(run.update_adapter(1, len(updates)))
    shutil.copytree(weights, folder / name)
    add_to_timeline(folder, Checkpoint(name, minutes, count_samples(run.statistics, 1, updates)))
