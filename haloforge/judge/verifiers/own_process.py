"""Runs a user's verifier or reward in the main thread of a process of its own.

There the code may use signal alarms, child processes, asyncio and print. If it hangs or crashes, only that process is
lost: it is killed with its children, the verdict names the task, and the next call starts a new process.
"""

from __future__ import annotations

import logging
import sys
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput, HaloforgeError
from haloforge.core.records import Answer, VerifyResult
from haloforge.judge.kinds.reward.verifier import RewardVerifier
from haloforge.judge.verifiers import custom
from haloforge.judge.verifiers.base import Verifier, explain_error, make_json_values, make_lost_verdict, verdict
from haloforge.judge.verifiers.registry import get_verifier
from haloforge.judge.workers.pool import START_TIMEOUT_S, WorkerPool
from haloforge.judge.workers.process import ProcessFailed, ProcessTimedOut
from haloforge.judge.workers.serving import answer_requests

_log = logging.getLogger("haloforge")

CALL_TIMEOUT_S = 600.0
"""The default of `call_timeout_s`."""
TIMEOUTS_PER_CALL = 20
"""A verifier's `timeout` is for one program, and a call may run several."""
CLEANUP_S = 5.0


class VerifierProcesses:
    """Has a worker for each thread that calls at the same time."""

    def __init__(self, kind: str, arguments: Mapping[str, Any], name: str) -> None:
        """Raises BadInput for an invalid time limit.

        Args:
            name: the verifier's name in error verdicts.
        """
        self._name = name
        self._timeout_s = _choose_timeout(arguments)
        start = (_Judging.start, kind, {**arguments, "max_workers": 1}, sys.path, custom.installed_code)
        self._pool = WorkerPool(__name__, start, start_timeout_s=max(START_TIMEOUT_S, self._timeout_s))

    def judge(self, answers: Sequence[Answer]) -> list[VerifyResult]:
        """Return the verdicts on one task's answers. A HaloforgeError of the verifier is re-raised here."""
        try:
            worker = self._pool.take()
            results: list[VerifyResult] = self._pool.call(worker, (_Judging.judge, list(answers)), self._timeout_s)
        except ProcessFailed as e:
            remedy = "; if it needs longer, raise its argument call_timeout_s" if isinstance(e, ProcessTimedOut) else ""
            return [make_lost_verdict(f"verifier {self._name} failed", answers[0].task, f"{e}{remedy}")] * len(answers)

        self._pool.give_back(worker)
        return results

    def close(self) -> None:
        failures = set()
        for worker in self._pool.take_idle():
            try:
                failures.add(worker.call((_Judging.clean_up,), CLEANUP_S))
                worker.finish(CLEANUP_S)
            except (ProcessFailed, HaloforgeError) as e:
                failures.add(str(e))
        self._pool.close()

        for failure in sorted(failures - {""}):
            _log.warning("the cleanup of verifier %s failed in a worker process: %s", self._name, failure)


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


# ── in the worker ───────────────────────────────────────────────────────────────────────────────────────────────


class _Judging:
    """A request is one of these methods, and its arguments."""

    def start(
        self, kind: str, arguments: Mapping[str, Any], import_path: list[str], code: Mapping[str, tuple[Path, str]]
    ) -> None:
        sys.path[:] = import_path
        custom.installed_code.update(code)
        self._verifier = get_verifier(kind, **arguments)

    def judge(self, answers: Sequence[Answer]) -> list[VerifyResult] | ProcessFailed:
        try:
            if isinstance(self._verifier, RewardVerifier):
                results = self._verifier.score(answers)
            else:
                results = [verdict(self._verifier, answer) for answer in answers]
        except HaloforgeError:
            raise
        except Exception as e:
            return ProcessFailed(explain_error(e))
        return [replace(result, metadata=make_json_values(result.metadata)) for result in results]

    def clean_up(self) -> str:
        return _try_cleanup(self._verifier)


def serve(descriptor: int) -> None:
    judging = _Judging()
    answer_requests(descriptor, lambda method, *arguments: method(judging, *arguments), "reward")
