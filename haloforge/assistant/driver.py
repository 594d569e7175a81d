"""The tool `start_run`: a dry run, or `raft train` in a detached process that outlives the MCP client.

A run locks its folder only after its checks and downloads. So that it can be seen and stopped before then, the driver
process holds DRIVER_LOCK from its start. DRIVER_LOG keeps the output of a run that ends before it opens its own log.
"""

from __future__ import annotations

import io
import logging
import os
import pickle
import signal
import subprocess
import sys
from contextlib import ExitStack, closing, redirect_stdout
from pathlib import Path
from typing import Any

from haloforge import config as schema
from haloforge.assistant.bounds import find_config_inside, require_bounded_run, resolve_run_folder
from haloforge.assistant.workers import Reply
from haloforge.config import RaftConfig, ResolvedConfig
from haloforge.core import leash, paths
from haloforge.core.errors import BadInput, RunStopped
from haloforge.core.files import FileLock, LockHeld, find_lock_holder, name_this_process
from haloforge.hardware.packages import RUN_PACKAGES, require_packages
from haloforge.jobs import raft
from haloforge.judge.api.verifiers import make_printable
from haloforge.progress.terminal import exit_on_error
from haloforge.run.folders.layouts import LOCK_FILE
from haloforge.run.reports.status import is_run_folder

DRIVER_LOCK = ".driver.lock"
DRIVER_LOG = "driver.log"
ONE_RUN_LOCK = "assistant-run.lock"
"""A lock in HALOFORGE_HOME that allows one run at a time, because a run plans to use all of the machine's memory."""
_STARTED = "started"
log = logging.getLogger("haloforge")

MAX_PLAN_CHARACTERS = 3000


def launch_driver(resolved: ResolvedConfig[RaftConfig]) -> None:
    """Start the driver process, and return as soon as it holds its locks. Raises RunStopped if it cannot start."""
    pipe = subprocess.PIPE
    driver = subprocess.Popen(
        [sys.executable, "-P", "-m", __name__],  # -P, so that no file of the working directory is imported
        stdin=pipe,
        stdout=pipe,
        stderr=subprocess.STDOUT,
        start_new_session=True,
        env=leash.make_free_environment(),  # the run outlives the server
    )
    assert driver.stdin is not None
    assert driver.stdout is not None

    with driver.stdin:
        pickle.dump(resolved, driver.stdin)
    with driver.stdout:
        last_line = driver.stdout.read().decode(errors="replace").strip().rpartition("\n")[2]
    if last_line != _STARTED:
        raise RunStopped(f"the run was not started: {last_line}")


def _drive(resolved: ResolvedConfig[RaftConfig]) -> None:
    """The driver process: take the locks, report the start to `launch_driver`, and run the job."""
    signal.signal(signal.SIGINT, signal.default_int_handler)
    folder = paths.resolve_output(resolved.config.output_dir)
    locks = {paths.home() / ONE_RUN_LOCK: str(folder), folder / DRIVER_LOCK: name_this_process()}
    with exit_on_error(quiet=True), ExitStack() as exit_stack:
        for lock, text in locks.items():
            lock.parent.mkdir(parents=True, exist_ok=True)
            try:
                exit_stack.enter_context(closing(FileLock(lock))).write(text)
            except LockHeld as other:
                sys.exit(f"another one is going on ({other}); wait for its end, or stop it")

        # Redirecting the output closes the pipe, which ends the read in `launch_driver`.
        with (folder / DRIVER_LOG).open("w") as file:
            print(_STARTED, flush=True)
            for stream in (sys.stdout, sys.stderr):
                os.dup2(file.fileno(), stream.fileno())
        raft.run_job(resolved, quiet=True)


def start_run(run: str, config: str, settings: dict[str, Any], dry_run: bool, allow_weak: bool) -> Reply:
    """Check the settings, then start the run or do a dry run. Raises HaloforgeError.

    A real run reads the model and the prompts only after this returns, so errors in those appear in its status.
    """
    folder = resolve_run_folder(run)
    _require_free(folder)
    name = paths.format_path(folder)

    overrides = schema.flatten(settings) | {"output_dir": str(folder)}
    if allow_weak:
        overrides["allow_weak"] = True
    config_file = str(find_config_inside(config)) if config else None
    resolved = raft.resolve_config(config_file, overrides)
    require_bounded_run(resolved, allow_weak)
    require_packages(*RUN_PACKAGES)

    if dry_run:
        return {"folder": name, "started": False, **_run_dry(resolved), "next": "to start: the same with dry_run false"}
    launch_driver(resolved)
    return {"folder": name, "started": True, "next": "ask `status` now and then; the run goes on without you"}


def _require_free(folder: Path) -> None:
    """Raise BadInput if the folder is in use, or holds unrelated files that the run could overwrite."""
    is_ours = is_run_folder(folder) or (folder / DRIVER_LOCK).exists()
    if folder.is_file() or (not is_ours and any(folder.glob("*"))):
        raise BadInput(f"{folder} holds something else than a run; name a new folder, such as runs/first")
    if holder := find_lock_holder(folder / LOCK_FILE):
        raise BadInput(f"{folder} is running already ({holder}); ask `status`")


def _run_dry(resolved: ResolvedConfig[RaftConfig]) -> Reply:
    plan = io.StringIO()
    warnings = io.StringIO()
    handler = logging.StreamHandler(warnings)
    log.addHandler(handler)
    try:
        with redirect_stdout(plan):
            raft.dry_run(resolved)
    finally:
        log.removeHandler(handler)

    texts = {"plan": plan.getvalue().replace(f"{Path.cwd()}/", ""), "warnings": warnings.getvalue()}
    return {name: make_printable(text, MAX_PLAN_CHARACTERS).splitlines() for name, text in texts.items()}


if __name__ == "__main__":
    sys.argv[0] = "haloforge"  # for the commands that it prints
    _drive(pickle.load(sys.stdin.buffer))
