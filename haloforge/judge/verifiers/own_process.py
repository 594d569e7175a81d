"""Runs a user's verifier or reward in the main thread of a process of its own.

There the code may use signal alarms, child processes, asyncio and print. If it hangs or crashes, only that process is
lost: it is killed with its children, the verdict names the task, and the next call starts a new process.
"""

from __future__ import annotations

import atexit
import logging
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from multiprocessing.connection import Connection, Pipe
from pathlib import Path
from typing import Any

import haloforge
from haloforge.core import leash
from haloforge.core.errors import BadInput, HaloforgeError
from haloforge.core.records import Answer, VerifyResult
from haloforge.judge.kinds.reward.verifier import RewardVerifier
from haloforge.judge.provenance.watching import Watcher, announce
from haloforge.judge.sandbox.waiting import wait_for_reply
from haloforge.judge.verifiers import custom
from haloforge.judge.verifiers.base import Verifier, explain_error, make_json_values, make_lost_verdict, verdict
from haloforge.judge.verifiers.registry import get_verifier

_log = logging.getLogger("haloforge")

CALL_TIMEOUT_S = 600.0
"""The default of `call_timeout_s`, and the time that a process has to import the user's code."""
TIMEOUTS_PER_CALL = 20
"""A verifier's `timeout` is for one program, and a call may run several."""
CLEANUP_S = 5.0
_START = "import sys; sys.path.insert(0, sys.argv[1]); from {module} import serve; serve(int(sys.argv[2]))"


@dataclass(frozen=True)
class _Setup:
    """What a new process needs to build the verifier that its parent has."""

    kind: str
    arguments: Mapping[str, Any]
    import_path: list[str]
    installed_code: Mapping[str, tuple[Path, str]]


class VerifierProcesses:
    """A pool with one process per concurrently calling thread. Processes are started on first use."""

    def __init__(self, kind: str, arguments: Mapping[str, Any], name: str) -> None:
        """Raises BadInput for an invalid time limit.

        Args:
            name: the verifier's name in error verdicts.
        """
        self._kind = kind
        self._arguments = {**arguments, "max_workers": 1}
        self._name = name
        self._timeout_s = _choose_timeout(arguments)
        self._idle: list[ChildProcess] = []
        self._running: set[ChildProcess] = set()

    def judge(self, answers: Sequence[Answer]) -> list[VerifyResult]:
        """Return the verdicts on one task's answers. A HaloforgeError of the verifier is re-raised here."""
        process = self._take()
        try:
            if not process.is_ready:
                setup = _Setup(self._kind, self._arguments, sys.path, custom.installed_code)
                process.call(setup, max(CALL_TIMEOUT_S, self._timeout_s))
                process.is_ready = True
            results: list[VerifyResult] = process.call(list(answers), self._timeout_s)
        except ProcessFailed as e:
            self._kill(process)
            remedy = "; if it needs longer, raise its argument call_timeout_s" if isinstance(e, ProcessTimedOut) else ""
            return [make_lost_verdict(f"verifier {self._name} failed", answers[0].task, f"{e}{remedy}")] * len(answers)
        except BaseException:
            self._kill(process)
            raise

        self._idle.append(process)
        return results

    def close(self) -> None:
        failures = set()
        while self._idle:
            failures.add(self._idle.pop().finish())
        for failure in sorted(failures - {""}):
            _log.warning("the cleanup of verifier %s failed in a worker process: %s", self._name, failure)

        for process in list(self._running):
            self._kill(process)

    def _take(self) -> ChildProcess:
        with suppress(IndexError):  # checking for emptiness first would race with other threads
            return self._idle.pop()
        process = ChildProcess(__name__)
        self._running.add(process)
        return process

    def _kill(self, process: ChildProcess) -> None:
        self._running.discard(process)
        process.kill()


def clean_up_or_warn(verifier: Verifier) -> None:
    """Call the `cleanup` of a user's verifier in this process, and warn if it raises or takes long.

    It is not interrupted: it runs in the caller's thread, to which resources such as SQLite connections are bound.
    """
    subject = f"the cleanup of verifier {type(verifier).__name__}"
    reminder = threading.Timer(CLEANUP_S, _log.warning, ["still waiting for %s after %g s", subject, CLEANUP_S])
    with suppress(RuntimeError):  # Python may refuse new threads while it exits
        reminder.start()
    try:
        failure = _try_cleanup(verifier)
    finally:
        reminder.cancel()
    if failure:
        _log.warning("%s failed: %s", subject, failure)


def _try_cleanup(verifier: Verifier) -> str:
    """Call the verifier's `cleanup`. Return its error, or "" if it has none."""
    try:
        verifier.cleanup()
    except Exception as e:
        return explain_error(e)
    return ""


def _choose_timeout(arguments: Mapping[str, Any]) -> float:
    per_program = arguments.get("timeout")
    default = TIMEOUTS_PER_CALL * per_program if isinstance(per_program, int | float) else CALL_TIMEOUT_S
    seconds = arguments.get("call_timeout_s", default)
    if not isinstance(seconds, int | float) or not 0 < seconds < 1e6:
        raise BadInput(f"the verifier's call_timeout_s is {seconds!r}; expected a number above 0 and below 1e6")
    return seconds


class ProcessFailed(Exception):
    """The process hangs, or is gone."""


class ProcessTimedOut(ProcessFailed):
    """The process hangs."""


class ChildProcess:
    """The parent's end of a process that runs the function `serve` of `module`."""

    def __init__(self, module: str) -> None:
        self.is_ready = False
        self._connection, childs_end = Pipe()
        root = Path(haloforge.__file__).parents[1]
        with closing(childs_end):
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-c", _START.format(module=module), str(root), str(childs_end.fileno())],
                stdin=subprocess.PIPE,  # see `_end_with_parent`
                stdout=2,  # standard output may be for verdicts
                pass_fds=[childs_end.fileno()],
                start_new_session=True,
                env={**os.environ, leash.hold_children(): "1"},  # for descendants that leave the session
            )

    def call(self, message: object, timeout_s: float) -> Any:
        try:
            self._connection.send(message)
            if not wait_for_reply([self._connection.fileno()], self._process.pid, timeout_s):
                raise ProcessTimedOut(f"it did not return within {timeout_s:g} s")
            reply = self._receive()
        except (EOFError, OSError) as e:
            raise ProcessFailed(f"its process ended with exit code {self.kill()}") from e

        if isinstance(reply, Exception):
            raise reply
        return reply

    def finish(self) -> str:
        """Give the verifier time for its `cleanup`, then end the process. Return why the cleanup failed, or ""."""
        try:
            self._connection.send(None)
            if not self._connection.poll(CLEANUP_S):
                return f"it did not return within {CLEANUP_S:g} s"
            failure: str = self._receive()
            with suppress(subprocess.TimeoutExpired):  # the user's code may have exit handlers too
                self._process.wait(CLEANUP_S)
            with suppress(EOFError, OSError):
                if self._connection.poll():
                    self._receive()  # the files that they have written
            return failure
        except (EOFError, OSError):
            return f"it ended with exit code {self.kill()}"
        finally:
            self.kill()

    def kill(self, grace_s: float = 0.1) -> int:
        """Kill the process and its descendants, and return its exit code."""
        assert self._process.stdin is not None
        if not self._process.stdin.closed:
            with suppress(subprocess.TimeoutExpired):  # let a process that is already exiting keep its exit code
                self._process.wait(grace_s)
            with suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGKILL)
            self._process.stdin.close()
            self._connection.close()
        return self._process.wait()

    def _receive(self) -> Any:
        reply, accesses = self._connection.recv()
        announce(accesses)
        return reply


# ── in the child ────────────────────────────────────────────────────────────────────────────────────────────────


class ParentLink:
    """The child's end of the connection. Each reply also says which files the user's code has opened meanwhile."""

    def __init__(self, connection: Connection, part: str) -> None:
        self._connection = connection
        self._watcher = Watcher(part)
        self._owes_reply = False
        atexit.register(self._report_exit)  # registered before the user's exit handlers, so it runs after them

    def recv(self) -> Any:
        message = self._connection.recv()
        self._watcher.begin()
        self._owes_reply = True
        return message

    def send(self, reply: object) -> None:
        self._connection.send((reply, self._watcher.take()))
        self._owes_reply = False

    def _report_exit(self) -> None:
        if not self._owes_reply:  # the parent would take this for the reply, and not notice the crash
            with suppress(OSError):  # it may be gone
                self.send(None)


def connect_to_parent(descriptor: int, part: str = "tools") -> ParentLink:
    """Set this process up to run a user's code, and return its end of the connection.

    Args:
        part: what the code is in a measurement's record: "tools" or "reward".
    """
    _end_with_parent(descriptor)
    sys.stdout = sys.stderr  # stderr is flushed at once, so no output is lost if the process is killed

    # If a child process of the reward function kept the connection open, the parent would not notice a crash.
    os.set_inheritable(descriptor, False)
    connection = Connection(descriptor)
    os.register_at_fork(after_in_child=connection.close)
    return ParentLink(connection, part)


def serve(descriptor: int) -> None:
    """Build the verifier, then answer calls until the parent has no more."""
    connection = connect_to_parent(descriptor, "reward")
    setup: _Setup = connection.recv()
    sys.path[:] = setup.import_path
    custom.installed_code.update(setup.installed_code)
    try:
        verifier = get_verifier(setup.kind, **setup.arguments)
    except HaloforgeError as e:
        return connection.send(e)
    connection.send(None)

    with suppress(EOFError):
        for answers in iter(connection.recv, None):
            connection.send(_judge(verifier, answers))

    failure = _try_cleanup(verifier)
    with suppress(OSError):  # the parent may be gone
        connection.send(failure)


def _judge(verifier: Verifier, answers: Sequence[Answer]) -> list[VerifyResult] | Exception:
    try:
        if isinstance(verifier, RewardVerifier):
            results = verifier.score(answers)
        else:
            results = [verdict(verifier, answer) for answer in answers]
    except HaloforgeError as e:
        return e
    except Exception as e:
        return ProcessFailed(explain_error(e))
    return [replace(result, metadata=make_json_values(result.metadata)) for result in results]


def _end_with_parent(descriptor: int) -> None:
    """Fork a guard that kills this process and its children when the parent ends, which closes standard input.

    A thread would not work: a reward function that is stuck in a regular expression holds the GIL.
    """
    if os.fork() == 0:
        os.close(descriptor)
        os.read(0, 1)
        os.killpg(0, signal.SIGKILL)

    with open(os.devnull) as devnull:
        os.dup2(devnull.fileno(), 0)
