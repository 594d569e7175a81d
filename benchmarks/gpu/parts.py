"""The parts of bench_gpu. `python -m benchmarks.gpu.parts NAME FOLDER SECONDS` runs one, and prints its figures.

A part keeps its job in FOLDER/NAME, and that job's output in FOLDER/NAME.log.
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import NamedTuple

from benchmarks.bench_pace import TARGET
from benchmarks.gpu import card, figures
from benchmarks.gpu.inputs import DEMO, DEV_REPAIRS, FUNCTIONS, REPAIRS, SMALL_MODEL, WIDE_MODEL
from benchmarks.gpu.lost_updates import measure_lost_updates
from benchmarks.pace import our_job
from benchmarks.pace.scoring import score_until_arrival
from benchmarks.pace.timeline import Checkpoint
from benchmarks.pace.work import read_peer_work
from haloforge.config import recipe
from haloforge.engine.output import redirect_output
from haloforge.hardware.devices import GIB
from haloforge.readiness.machine_report import TIME_WAS_UP
from haloforge.readiness.on_device import Figures, show_one_gpu
from haloforge.rewards.rows import read_tasks

CLUSTER_SCRIPTS = Path(__file__).parents[2] / "cluster"
INPUTS = "inputs"
CARD = "card"
PEAK = "BF16 TFLOP/s"
STOP_S = 25.0
"""A job is interrupted this long before its part's time is up, so that it can save its figures."""
TRAINING_SHARE = 0.4
"""A side that has not drawn its samples stops after this share of its part's time, so that it can still be scored."""
MAX_SAMPLES = 2560
"""A side stops after this many samples, or after one cycle if that is shorter."""
SMALL_CARD_BYTES = 24 * GIB
PEERS_CARD_BYTES = 100 * GIB
"""The peers' settings at 7B are for a card on which nothing has to sleep or to recompute activations."""
WIDE_RATE = 5e-5
"""Each copy of a hidden unit takes its own step, so the default rate would act like a far higher one."""

RACING_TRL = ("--rate=1e-4", "--samples-per-step=64", "--samples-per-pass=32", "--checkpoint-minutes=0.1")
RACING_SCRIPT = ("--samples-per-round=256", "--samples-per-pass=4")
WIDE_TRL = ("--samples-per-step=256", "--samples-per-pass=8", "--whole-functions")
WIDE_SCRIPT = ("--samples-per-round=512", "--samples-per-pass=4", "--cache-gib=16")


@dataclass(frozen=True)
class Trial:
    """One run of a part."""

    inputs: Path
    folder: Path
    seconds: float
    deadline: float

    @property
    def run(self) -> Path:
        """The folder of haloforge's run."""
        return self.folder / "run"

    @property
    def peak_flops(self) -> float:
        return 1e12 * json.loads((self.folder.parent / f"{CARD}.json").read_text())["figures"][PEAK]

    @property
    def training_minutes(self) -> float:
        return TRAINING_SHARE * self.seconds / 60

    def run_job(self, *command: str | Path) -> Figures:
        """Run haloforge until it ends or the time is up, and describe its run. Raises CalledProcessError."""
        ending: Figures = {}
        # A Ray job uploads the current folder, so that must be a small one.
        with card.watch_card() as readings, subprocess.Popen(command, cwd=self.folder) as job:
            try:
                if job.wait(self.deadline - STOP_S - time.monotonic()):
                    raise subprocess.CalledProcessError(job.returncode, command)
            except subprocess.TimeoutExpired:
                job.send_signal(signal.SIGINT)
                ending = {"not finished": TIME_WAS_UP}
        return ending | self.describe_run(readings)

    def run_peer(self, job: str, model: str, tasks: str, *flags: str) -> Figures:
        """Run a module of benchmarks/pace, and describe its work."""
        cycle_samples = recipe.SAMPLES_PER_PROMPT * len(read_tasks(self.inputs / tasks))
        limits = (f"--minutes={self.training_minutes}", f"--samples={min(MAX_SAMPLES, cycle_samples)}")
        arguments = (self.inputs / model, self.inputs / tasks, self.folder, *limits)
        with card.watch_card() as readings:
            subprocess.run([sys.executable, "-m", f"benchmarks.pace.{job}", *arguments, *flags], check=True)
        return figures.describe_work(read_peer_work(self.folder), readings, self.inputs / model, self.peak_flops)

    def describe_run(self, readings: Sequence[card.Reading]) -> Figures:
        return figures.describe_run(self.run, readings, card.read_card().total_bytes, self.peak_flops)

    def score_race(self) -> Figures:
        scoring = score_until_arrival(str(self.inputs / SMALL_MODEL), self.inputs / DEV_REPAIRS, self.folder, TARGET)
        return figures.describe_curve(*asyncio.run(scoring), TARGET)


def measure_card(_trial: Trial) -> Figures:
    return {
        PEAK: float(f"{card.measure_matrix_flops() / 1e12:.3g}"),
        "memory, GB/s": round(card.measure_bandwidth() / 1e9),
    }


def run_demo(trial: Trial) -> Figures:
    job = ("python", "-m", "haloforge.raft", f"--config={trial.inputs / DEMO}", f"--output={trial.run}")
    subprocess.run([CLUSTER_SCRIPTS / "head.sh"], check=True)
    try:
        return trial.run_job(CLUSTER_SCRIPTS / "submit.sh", *job)
    finally:
        subprocess.run([CLUSTER_SCRIPTS / "stop.sh"], check=True)


def race_repairs(trial: Trial) -> Figures:
    def is_far_enough(checkpoint: Checkpoint) -> bool:
        return checkpoint.samples >= MAX_SAMPLES or checkpoint.minutes >= trial.training_minutes

    flags = [f"--model={trial.inputs / SMALL_MODEL}", f"--tasks={trial.inputs / REPAIRS}"]
    with card.watch_card() as readings:
        our_job.train(flags, trial.folder, is_far_enough)
    return trial.describe_run(readings) | trial.score_race()


def run_wide_cycle(trial: Trial) -> Figures:
    flags = (f"--model={trial.inputs / WIDE_MODEL}", f"--tasks={trial.inputs / FUNCTIONS}", f"--lr={WIDE_RATE}")
    return trial.run_job(sys.executable, "-m", "haloforge.raft", *flags, "--cycles=1", f"--output={trial.run}")


def run_wide_cycle_on_small_card(trial: Trial) -> Figures:
    if card.read_card().total_bytes <= SMALL_CARD_BYTES:
        return {"not tried": "the card has no more than 24 GB, so the part before is the same"}
    with card.leave_free(SMALL_CARD_BYTES):
        return run_wide_cycle(trial)


def race_peer(job: str, flags: Sequence[str], trial: Trial) -> Figures:
    return trial.run_peer(job, SMALL_MODEL, REPAIRS, *flags) | trial.score_race()


def run_wide_peer(job: str, flags: Sequence[str], trial: Trial) -> Figures:
    if card.read_card().free_bytes < PEERS_CARD_BYTES:
        return {"not tried": f"the peers' settings need {PEERS_CARD_BYTES // GIB} GiB"}
    return trial.run_peer(job, WIDE_MODEL, FUNCTIONS, *flags, f"--rate={WIDE_RATE}")


def measure_rounding(trial: Trial) -> Figures:
    return asyncio.run(measure_lost_updates(trial.inputs / SMALL_MODEL, trial.inputs / FUNCTIONS, trial.folder))


class Part(NamedTuple):
    title: str
    inputs: tuple[str, ...]
    measure: Callable[[Trial], Figures]


_FOR_RACE = (SMALL_MODEL, REPAIRS, DEV_REPAIRS)
_FOR_WIDE = (WIDE_MODEL, FUNCTIONS)
PARTS = {
    CARD: Part("The card's peak rates", (), measure_card),
    "demo": Part("The demo as a Ray job", (DEMO,), run_demo),
    "repairs": Part("Repairs: haloforge", _FOR_RACE, race_repairs),
    "7b": Part("Functions at 7B: haloforge", _FOR_WIDE, run_wide_cycle),
    "7b-24gb": Part("Functions at 7B in 24 GB: haloforge", _FOR_WIDE, run_wide_cycle_on_small_card),
    "trl-7b": Part("Functions at 7B: TRL's GRPO", _FOR_WIDE, partial(run_wide_peer, "trl_job", WIDE_TRL)),
    "trl-repairs": Part("Repairs: TRL's GRPO", _FOR_RACE, partial(race_peer, "trl_job", RACING_TRL)),
    "script-repairs": Part("Repairs: the tuned script", _FOR_RACE, partial(race_peer, "script_job", RACING_SCRIPT)),
    "script-7b": Part(
        "Functions at 7B: the tuned script", _FOR_WIDE, partial(run_wide_peer, "script_job", WIDE_SCRIPT)
    ),
    "rounding": Part("How much of an update the engine serves", (SMALL_MODEL, FUNCTIONS), measure_rounding),
}
"""By name, in the order in which they run."""


def main(name: str, results: Path, seconds: float) -> None:
    trial = Trial(results / INPUTS, results / name, seconds, deadline=time.monotonic() + seconds)
    show_one_gpu()
    # No part may find the verdicts or the demo's base model that an earlier command has stored.
    os.environ |= {"HALOFORGE_HOME": str(trial.folder / "home"), "HF_HUB_OFFLINE": "1", "PYTHONUNBUFFERED": "1"}

    log = results / f"{name}.log"
    try:
        with redirect_output(log):
            measured = PARTS[name].measure(trial)
    except BaseException:
        print(log.read_text(errors="replace"))  # the report shows its end
        raise
    print(json.dumps(measured), flush=True)
    os._exit(0)  # a GPU's threads may abort an orderly exit, as in haloforge.readiness.on_device


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]), float(sys.argv[3]))
