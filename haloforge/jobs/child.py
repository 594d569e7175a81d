"""Calls a function in a child process, and returns its result or raises its error.

A job starts Ray, runs an event loop, and sets signal handlers and environment variables. In a process of its own, none
of that touches the caller: a notebook keeps its event loop, a second call starts clean, and an interrupted call leaves
no actor behind.
"""

from __future__ import annotations

import pickle
import subprocess
import sys
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import IO, Any, TextIO, cast

from haloforge.core.errors import HaloforgeError, RunStopped, find_first_error
from haloforge.core.files import stop_on_write_error
from haloforge.core.usage_reports import turn_off_usage_reports
from haloforge.hardware.packages import explain_import_error
from haloforge.processes.children import start_child
from haloforge.progress.terminal import exit_on_error, is_debug_on

CALL_FILE = "call"
OUTCOME_FILE = "outcome"
STOP_S = 30.0
"""An interrupted child has this long to end cleanly before it is killed."""
LAST_OUTPUT_S = 2.0
"""How long the child's last output is waited for. Processes that it started may keep its pipes open."""


def call_in_child[Result](
    function: Callable[..., Result], *arguments: Any, quiet: bool, run: Callable[[list[str]], int] | None = None
) -> Result:
    """Return `function(*arguments)`. The child prints to this process's sys.stdout and sys.stderr.

    Args:
        run: runs the child's command and returns its exit code, if the caller wants to watch or restart it.
    """
    with TemporaryDirectory(prefix="haloforge-call-") as folder:
        with stop_on_write_error(Path(folder, CALL_FILE)):
            Path(folder, CALL_FILE).write_bytes(pickle.dumps((partial(function, *arguments), quiet, is_debug_on())))
        command = [sys.executable, "-P", "-c", f"from {__name__} import serve_call; serve_call({folder!r})"]
        exit_code = (run or _run)(command)
        if not Path(folder, OUTCOME_FILE).exists():
            cause = f"was killed by signal {-exit_code}" if exit_code < 0 else f"ended with exit code {exit_code}"
            raise RunStopped(f"haloforge's process {cause}; its output has the cause, and what it had done is saved")
        outcome = pickle.loads(Path(folder, OUTCOME_FILE).read_bytes())
    if isinstance(outcome, HaloforgeError):
        raise outcome
    return cast(Result, outcome)


def _run(command: list[str]) -> int:
    # A stream that the caller has replaced, as notebooks do, gets the child's output through a pipe.
    stdout = None if sys.stdout is sys.__stdout__ else subprocess.PIPE
    stderr = None if sys.stderr is sys.__stderr__ else subprocess.PIPE
    child = start_child(command, _find_callers_ray(), stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr)
    streams = [(pipe, target) for pipe, target in ((child.stdout, sys.stdout), (child.stderr, sys.stderr)) if pipe]
    relays = [threading.Thread(target=_relay, args=pair, daemon=True) for pair in streams]

    try:
        for relay in relays:
            relay.start()
        return child.wait()
    finally:
        child.terminate()
        try:
            child.wait(STOP_S)
        except subprocess.TimeoutExpired:
            child.kill()
        for relay in relays:
            relay.join(LAST_OUTPUT_S)


def _relay(pipe: IO[bytes], target: TextIO) -> None:
    with pipe:
        for line in pipe:
            print(line.decode(errors="replace"), end="", file=target, flush=True)


def _find_callers_ray() -> dict[str, str]:
    """If this process is connected to Ray, return the environment that makes the child join the same cluster."""
    ray = sys.modules.get("ray")
    return {"RAY_ADDRESS": ray.get_runtime_context().gcs_address} if ray and ray.is_initialized() else {}


def serve_call(folder: str) -> None:
    """Run the pickled call in the child, and pickle its outcome. Any error but a HaloforgeError ends in a traceback."""
    turn_off_usage_reports()
    call, quiet, debug = pickle.loads(Path(folder, CALL_FILE).read_bytes())
    with exit_on_error(debug, quiet):
        try:
            outcome = call()
        except ModuleNotFoundError as e:
            outcome = explain_import_error(e)
        except (HaloforgeError, ExceptionGroup) as e:
            outcome = find_first_error(e)
            if not isinstance(outcome, HaloforgeError):
                raise
    Path(folder, OUTCOME_FILE).write_bytes(pickle.dumps(outcome))
