"""Starts a sampler, several trainers and a judge, replaces those that fail, and ends them all by the deadline.

A second run on the same folder keeps the trained arms and their answers, and goes on with the others.
"""

from __future__ import annotations

import contextlib
import logging
import os
import shutil
import signal
import sys
import time
from collections.abc import Sequence

from benchmarks.learning.forgetting.arms import Arm
from benchmarks.learning.forgetting.folder import POLL_S, Folder
from benchmarks.learning.forgetting.requests import (
    DRIFT_REQUEST,
    list_measurements,
    make_pool_requests,
    submit_measurements,
)
from haloforge.processes.children import start_child

log = logging.getLogger(__name__)

MAX_STARTS = 3
CLOSING_S = 3
VARIABLES = {
    "HF_HUB_OFFLINE": "1",
    "OMP_NUM_THREADS": "1",
    "TOKENIZERS_PARALLELISM": "false",
    "PYTHONUNBUFFERED": "1",
    "VLLM_LOGGING_LEVEL": "INFO",
}


class Worker:
    """A process that is started again after a failure, then with `--cautious`."""

    def __init__(self, folder: Folder, name: str, arguments: Sequence[str]) -> None:
        self._name = name
        self._log_file = folder.logs / f"{name}.log"
        self._command = [sys.executable, "-m", __package__, "work", *arguments]
        self._starts = 0
        self._start()

    def _start(self, *options: str) -> None:
        with self._log_file.open("ab") as output:
            self._process = start_child([*self._command, *options], VARIABLES, stdout=output, stderr=output)
        self._starts += 1

    def keep_alive(self) -> bool:
        """Replace the process if it has failed. Return False once it has finished, or failed too often."""
        exit_code = self._process.poll()
        if exit_code and self._starts < MAX_STARTS:
            ending = self._log_file.read_text(errors="replace")[-1500:]
            log.warning("%s ended with %d, and starts again. Its log ends:\n%s", self._name, exit_code, ending)
            self._start("--cautious")
            return True
        return exit_code is None

    def kill(self) -> None:
        if self._process.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()


def run(folder: Folder, arms: Sequence[Arm], model: str, python: str, minutes: float, trainer_count: int) -> None:
    deadline = time.time() + 60 * minutes - CLOSING_S
    submit_first_requests(folder, arms)

    common = [str(folder.path), f"--model={model}", f"--python={python}", f"--deadline={deadline}"]
    sampler = Worker(folder, "sampler", ["sampler", *common])
    training = ["trainer", *common, "--arms", *(arm.name for arm in arms)]
    trainers = [Worker(folder, f"trainer{number + 1}", training) for number in range(trainer_count)]
    judge = Worker(folder, "judge", ["judge", *common])

    try:
        while time.time() < deadline:
            judge.keep_alive()
            are_training = [trainer.keep_alive() for trainer in trainers]
            if not sampler.keep_alive():
                log.error("the sampler has failed %d times: see %s", MAX_STARTS, folder.logs)
                break
            if not any(are_training) and not any(folder.requests.glob("*.json")):
                break
            time.sleep(POLL_S)

        for worker in (sampler, *trainers):
            worker.kill()
        shutil.rmtree(folder.claims, ignore_errors=True)  # tells the judge that no more answers come
        while time.time() < deadline and judge.keep_alive():
            time.sleep(POLL_S)
    finally:
        for worker in (sampler, *trainers, judge):
            worker.kill()
    log_outcome(folder, arms)


def submit_first_requests(folder: Folder, arms: Sequence[Arm]) -> None:
    """Ask for all that needs no further training, and leave claims only on the arms that are trained."""
    pools = make_pool_requests(folder)
    for stale in (folder.claims, folder.requests):
        shutil.rmtree(stale, ignore_errors=True)
    for needed in (folder.claims, folder.requests, folder.logs):
        needed.mkdir(parents=True, exist_ok=True)

    DRIFT_REQUEST.submit(folder)
    for arm in arms:
        if arm.pool in pools:
            pools[arm.pool].submit(folder)
        if not arm.epochs or (folder.adapters / arm.name).exists():
            (folder.claims / arm.name).mkdir()
            submit_measurements(folder, arm)


def log_outcome(folder: Folder, arms: Sequence[Arm]) -> None:
    for arm in arms:
        answered = [request.is_answered(folder) for _, request in list_measurements(arm)]
        is_missing = arm.epochs and not (folder.records / f"{arm.name}.json").exists()
        state = "not trained" if is_missing else f"{sum(answered)} of {len(answered)} sets answered"
        log.info("%s: %s", arm.name, state)
