"""The mode in which a task's answers are judged, and the verdict of one run of the tests.

The terms are defined in verifier.py.
"""

from __future__ import annotations

import json
import signal
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from haloforge.core import records as r
from haloforge.core.errors import SandboxFault
from haloforge.judge.kinds.python.operators import Doubt
from haloforge.judge.kinds.python.plan import Suite
from haloforge.judge.kinds.python.tests_side import NEEDS_ONE_PROCESS
from haloforge.judge.sandbox import Limits, Outcome
from haloforge.judge.verifiers.base import classify_ending

SPLIT = "split"
IN_PROCESS = "in_process"
ONE_PROCESS_ADVICE = "give the row a reference, or in_process: true"


@dataclass
class SuiteRun:
    """The result of running the tests on one answer."""

    status: str
    details: str = ""
    error: str | None = None
    passed: tuple[Any, ...] = ()
    """Names of the checks that passed."""
    reached: frozenset[int] = frozenset()
    """Marks of the checks that were executed and passed."""
    hidden: frozenset[int] = frozenset()
    """Marks of the checks that failed, even if the tests caught the error."""
    changed: frozenset[str] = frozenset()
    """Calls that changed their arguments."""
    ran: int = 0
    cpu_s: float = 0.0
    answers_cpu_s: float = 0.0
    """CPU seconds of the process that the answer ran in."""
    tests_cpu_s: float = 0.0
    """CPU seconds of the tests' own process; 0 where they share the answer's."""
    level: str = ""
    kinds: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """Label → kinds of the values that the answer's process sent."""
    needs_one_process: bool = False
    """Whether the tests did something that only works in one process with the answer. `details` says what."""
    printed: str = ""
    """What tests and answer printed to stdout, if the suite keeps that."""
    indifferent: frozenset[str] = frozenset()
    """In one process: the classes of the compared objects that equal anything."""
    patched: frozenset[str] = frozenset()
    """In one process: what was replaced in the libraries that the tests import."""
    stopped_sharing: bool = False
    """Whether containers that both sides held became plain copies, because they were too large (sharing.py)."""
    was_idle: bool = False
    """Whether the wall-clock limit was hit, rather than the CPU limit."""


@dataclass(frozen=True, slots=True)
class JudgingMode:
    """How answers to one task are judged."""

    suite: Suite | None
    """The tests, or None if answers cannot be judged at all or with the trust that the user wants."""
    trust: str = SPLIT
    why_not: str = ""
    """Why answers cannot be judged at all, or cannot be judged in two sandboxes."""
    kinds: Mapping[str, Sequence[str]] | None = field(default_factory=dict)
    """Label → the kinds of values that the reference returned in split mode. Empty if there is no reference; None in
    the mode that runs the reference itself."""
    required_marks: frozenset[int] = frozenset()
    """Marks that an answer has to reach in order to pass."""
    min_checks: int = 1
    """The smallest number of checks that have to pass."""
    hidden: frozenset[int] | None = frozenset()
    """Marks of the checks that may fail and be caught by the tests, as they are with the reference. None: all."""
    changed: frozenset[str] | None = None
    """Labels of the calls in which the reference changes its arguments; None if there is no reference."""
    wildcards: frozenset[str] | None = frozenset()
    """The classes whose objects may equal anything, as `mock.ANY` in tests that use it. None: all."""
    patched: frozenset[str] | None = frozenset()
    """What may be replaced in the tests' libraries, as it is with the reference. None: all."""
    reference_s: float | None = None
    tests_s: float = 0.0
    """CPU seconds that the tests' own process took with the reference."""


def judge_two_sandboxes(
    tested: Outcome, answered: Outcome, mode: JudgingMode, answers_limits: Limits, tests_limits: Limits
) -> SuiteRun:
    """Judge a run by how both processes ended. Raises SandboxFault if neither tests nor answer caused a failure."""
    if answered.ended_by:
        return SuiteRun(*classify_ending(answered, answers_limits))
    if tested.ended_by:
        status, details = classify_ending(tested, tests_limits)
        return SuiteRun(status, f"the tests failed while they used the answer's values: {details}")

    try:
        report = json.loads(tested.stdout)
    except ValueError:
        report = None
    if not isinstance(report, dict):
        status, ending = classify_ending(tested, tests_limits)
        if tested.signal not in (None, signal.SIGKILL):  # SIGKILL may mean that the host ran out of memory
            return SuiteRun(status, f"the tests failed while they used the answer's values: {ending}")
        raise SandboxFault(f"the tests' process ended without a report{ending and f': {ending}'}")

    if report["reason"] == "gone":
        ending = classify_ending(answered, answers_limits)[1] or "ended with exit code 0"
        run = SuiteRun(r.TESTS_FAILED, f"the answer's process ended before all tests had run: {ending}")
    elif report["failure"]:
        run = SuiteRun(r.TESTS_FAILED, report["failure"], needs_one_process=report["reason"] == NEEDS_ONE_PROCESS)
    else:
        run = _judge_report(report, mode)

    run = replace(_add_report(report, run), printed=report.get("printed", ""))
    return _apply_doubt(run, Doubt(*report["doubt"])) if report["doubt"] else run


def _apply_doubt(run: SuiteRun, doubt: Doubt) -> SuiteRun:
    """Return the verdict on a run in which a check may have passed only on the answer's word."""
    if run.status != r.PASSED:
        return replace(run, passed=())
    if not doubt.may_be_right:
        return replace(run, status=r.TESTS_FAILED, details=doubt.why, passed=())
    return replace(run, status=r.UNKNOWN, details=f"{doubt.why}; {ONE_PROCESS_ADVICE}", passed=())


def judge_one_process(outcome: Outcome, report: dict[str, Any] | None, mode: JudgingMode, limits: Limits) -> SuiteRun:
    """Judge a run in which tests and answer shared a process. `report` is None if it sent none."""
    status, details = classify_ending(outcome, limits)
    if outcome.ended_by:
        return SuiteRun(status, details)
    if report is None:
        return SuiteRun(r.TESTS_FAILED, f"the program ended before all tests had run{details and f': {details}'}")

    run = _add_report(report, _judge_report(report, mode))
    if mode.suite and mode.suite.keeps_output:
        run = replace(run, printed=outcome.stdout.decode(errors="replace"))

    indifferent = frozenset(map(str, report.get("indifferent", ())))
    if mode.wildcards is not None and (cheats := indifferent - mode.wildcards):
        return replace(
            run, status=r.TESTS_FAILED, details=f"its object of class {min(cheats)} equals anything", passed=()
        )

    patched = frozenset(map(str, report.get("patched", ())))
    if mode.patched is not None and (patches := patched - mode.patched):
        return replace(run, status=r.TESTS_FAILED, details=f"it patches {min(patches)}, which the tests use", passed=())
    return replace(run, indifferent=indifferent, patched=patched)


def _judge_report(report: dict[str, Any], mode: JudgingMode) -> SuiteRun:
    """Return the verdict that follows from the tests' report."""
    if "load_error" in report:
        if report.get("syntax"):
            return SuiteRun(r.COMPILE_ERROR, "does not compile", report["load_error"])
        return SuiteRun(r.TESTS_FAILED, "the answer fails when it is imported, before any test", report["load_error"])

    if report.get("lacking"):
        return SuiteRun(r.UNKNOWN, f"its tests lack {report['lacking']}")

    failed = report["failed"]
    passed = report["passed"]
    missing = mode.required_marks - {*report.get("reached", ())}
    if not failed and mode.hidden is not None and {*report.get("hidden", ())} - mode.hidden:
        failed = [["tests", "a check failed, but the tests caught its error and went on"]]

    if failed:
        name, error = failed[0]
        return SuiteRun(r.MEMORY_LIMIT if report.get("out_of_memory") else r.TESTS_FAILED, str(name), str(error))
    if missing:
        reached = f"{len(mode.required_marks - missing)} of {len(mode.required_marks)}"
        return SuiteRun(r.TESTS_FAILED, f"only {reached} checks were reached")
    if len(passed) < mode.min_checks:
        return SuiteRun(r.TESTS_FAILED, f"only {len(passed)} of {mode.min_checks} checks were reached")
    if mode.suite and mode.suite.steady and not report.get("reached"):  # for example, all checks are in empty loops
        return SuiteRun(r.TESTS_FAILED, "none of the tests' checks was reached")
    return SuiteRun(r.PASSED, f"{len(passed)} of {len(passed)} checks")


def _add_report(report: dict[str, Any], run: SuiteRun) -> SuiteRun:
    return replace(
        run, passed=tuple(report["passed"]), ran=report["ran"], kinds=report.get("kinds", {}),
        reached=frozenset(report.get("reached", ())), hidden=frozenset(report.get("hidden", ())),
        changed=frozenset(report.get("changed", ())), stopped_sharing=bool(report.get("stopped_sharing")),
    )  # fmt: skip
