"""Runs a task's tests on one answer: in two sandboxes, or in one process. runs.py reads the outcome.

The tests' sandbox may be reused, but never the answer's. A hostile program can leave more behind than files (stream
flags, attributes, the priority of process 1), and no clean-up could be sure to cover it all.
"""

from __future__ import annotations

import hmac
import json
import re
import secrets
import socket
import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from haloforge.core import records as r
from haloforge.core.errors import SandboxFault
from haloforge.core.records import Case, Task
from haloforge.judge import sandbox
from haloforge.judge.compare import find_rule, fit_rule
from haloforge.judge.kinds.python import plan as plans
from haloforge.judge.kinds.python.plan import PYTEST, Suite
from haloforge.judge.kinds.python.runs import (
    SPLIT,
    JudgingMode,
    SuiteRun,
    judge_one_process,
    judge_two_sandboxes,
)
from haloforge.judge.kinds.python.wire import parse_short_int
from haloforge.judge.languages.python.libraries import Libraries
from haloforge.judge.sandbox import MIB, Flavour, Limits
from haloforge.judge.sandbox.waiting import MAX_SLOWDOWN
from haloforge.judge.verifiers.base import IdleSandboxes
from haloforge.judge.verifiers.limits import compute_wall_limit_s
from haloforge.judge.verifiers.references import ReferenceVerifier
from haloforge.judge.verifiers.trial import compare_output

_PACKAGE = "haloforge.judge.kinds.python"
_ANSWERS_MODULES = (
    f"{_PACKAGE}.solution_side", "bisect", "copy", "dataclasses", "functools", "heapq", "math", "operator", "random",
    "re", "string", "typing",
)  # fmt: skip
_TESTS_MODULES = (f"{_PACKAGE}.suites", "copy", "math", "random", "re", "string", "typing")
_PYTEST_MODULES = (*_TESTS_MODULES, f"{_PACKAGE}.with_pytest")
_TESTS_MEMORY_MB = 512
_TESTS_SPARE_CPU_S = 1.0
_MAX_REPORT_BYTES = 32 << 20
_MAY_EXECUTE_TEXT = re.compile(r"(?<![.\w])(exec|eval|compile)\(|\b(subprocess|system|pickle|importlib|runpy)\b")
"""Words in tests that might execute text which an answer gives them."""


class SuiteRunner:
    """Opens its sandboxes through `verifier`."""

    def __init__(self, verifier: ReferenceVerifier, libraries: Libraries) -> None:
        self._verifier = verifier
        self.libraries = libraries
        self.idle_sandboxes = IdleSandboxes()

    def run(self, code: str, task: Task, mode: JudgingMode, cpu_s: float) -> SuiteRun:
        """Run the tests on an answer, and again in each way that could show a pass to be undeserved."""
        assert mode.suite
        suite = plans.mark_reassigned(mode.suite, code)
        mode = replace(mode, suite=suite)
        run = self.run_once(code, task, mode, cpu_s)

        suite_with_helpers = plans.add_answer_helpers(suite, code) if run.status == r.PASSED else None
        if suite_with_helpers:
            rerun = self.run_once(code, task, replace(mode, suite=suite_with_helpers), cpu_s)
            run = replace(rerun, cpu_s=run.cpu_s + rerun.cpu_s)

        if run.status == r.PASSED and mode.changed is not None and run.changed - mode.changed:
            # `f(items) == sorted(items)` also holds if f empties the list. So the tests must pass on copied arguments.
            rerun = self.run_once(code, task, mode, cpu_s, sorted(run.changed - mode.changed))
            still_changed = rerun.changed - mode.changed
            if rerun.status == r.PASSED and still_changed:
                details = f"it changes the arguments of {min(still_changed)}, which the reference solution leaves alone"
                rerun = replace(rerun, status=r.TESTS_FAILED, details=details)
            run = replace(rerun, cpu_s=run.cpu_s + rerun.cpu_s)
        return run

    def run_once(self, code: str, task: Task, mode: JudgingMode, cpu_s: float, copied: Sequence[str] = ()) -> SuiteRun:
        """Run the tests in the mode's way, and compare their output if the task states one."""
        if mode.trust == SPLIT:
            run = self._run_split(code, task, mode, cpu_s, copied)
        else:
            run = self._run_in_process(code, task, mode, cpu_s)
        if task.tests_output is None or run.status != r.PASSED:
            return run

        case = Case("", task.tests_output)
        status, details = compare_output(case, run.printed.encode(), fit_rule(find_rule(task), [case]))
        return replace(run, status=status, details=details) if status else replace(run, details="the expected output")

    def find_flavours(self, kind: str | None) -> tuple[Flavour, Flavour]:
        """Return the flavours of the answer's and the tests' sandboxes. Raises MissingTool if a library is absent."""
        answers = self.libraries.make_flavour(_ANSWERS_MODULES)
        if kind == PYTEST:
            return answers, self.libraries.make_flavour(_PYTEST_MODULES, with_pytest=True)
        return answers, self.libraries.make_flavour(_TESTS_MODULES)

    def _run_split(
        self, code: str, task: Task, mode: JudgingMode, cpu_s: float, copied: Sequence[str] = ()
    ) -> SuiteRun:
        """Run tests and answer in separate sandboxes. For `copied`, see tests_side.RemoteSolution."""
        suite = mode.suite
        assert suite
        answers_flavour, tests_flavour = self.find_flavours(suite.kind)
        limits = self._limits(cpu_s, task)
        tests_cpu_s = max(cpu_s, self._verifier.reference_multiple * mode.tests_s) + _TESTS_SPARE_CPU_S

        tests_limits = replace(
            limits, cpu_s=tests_cpu_s, wall_s=limits.wall_s + tests_cpu_s, processes=64,
            memory_bytes=max(_TESTS_MEMORY_MB * MIB, limits.memory_bytes), output_bytes=_MAX_REPORT_BYTES,
        )  # fmt: skip
        answers_limits = replace(limits, wall_s=tests_limits.wall_s)

        # Each side sleeps while the other works or waits for a CPU. So `finish_with` applies the idle limit to both
        # together, and the sandboxes' own clocks must not end them before.
        longest_s = MAX_SLOWDOWN * (cpu_s + tests_cpu_s) + tests_limits.wall_s

        tests_socket, answers_socket = socket.socketpair()
        names = {"modules": suite.modules, "path": suite.code_path, "class_names": suite.class_names}
        may_run_answers_text = any(map(_MAY_EXECUTE_TEXT.search, (task.tests, *task.files.values())))
        with (
            tests_socket,
            answers_socket,
            self._verifier.box(
                suite.beside, replace(answers_limits, wall_s=2 * longest_s), flavour=answers_flavour
            ) as answers_box,
            self.idle_sandboxes.borrow(
                self._verifier.level, self._verifier.shown(), tests_flavour, once=may_run_answers_text
            ) as tests_box,
        ):
            answers_box.begin(
                f"{_PACKAGE}.solution_side:main", json.dumps({"code": code, **names}).encode(), channel=answers_socket
            )
            request = {"suite": suite.spec(), "files": suite.files, "expected": mode.kinds, "copied": copied}
            tests_box.begin(
                f"{_PACKAGE}.suites:split",
                json.dumps(request).encode(),
                replace(tests_limits, wall_s=2 * longest_s),
                channel=tests_socket,
            )
            tested, answered = tests_box.finish_with(answers_box, tests_limits.wall_s, longest_s)
            if tested.ended_by == sandbox.VIOLATION and not tests_box.lives:
                raise SandboxFault("the sandbox of the tests died; the answer cannot have caused this")
            run = judge_two_sandboxes(tested, answered, mode, answers_limits, tests_limits)
        return replace(
            run, cpu_s=tested.cpu_s + answered.cpu_s, answers_cpu_s=answered.cpu_s, tests_cpu_s=tested.cpu_s,
            level=answers_box.level, was_idle=sandbox.WALL_LIMIT in (tested.ended_by, answered.ended_by),
        )  # fmt: skip

    def _run_in_process(self, code: str, task: Task, mode: JudgingMode, cpu_s: float) -> SuiteRun:
        """Run answer and tests in one process, which is only tamper-evident."""
        suite = mode.suite
        assert suite
        limits = self._limits(cpu_s, task)
        nonce = secrets.token_hex(16)
        host_socket, sandbox_socket = socket.socketpair()
        _, flavour = self.find_flavours(suite.kind)
        argument = {
            "nonce": nonce,
            "code": code,
            "modules": suite.modules,
            "path": suite.code_path,
            "libraries": suite.libraries,
        }
        files = {**suite.beside, **suite.files}
        with host_socket, sandbox_socket, self._verifier.box(files, limits, flavour=flavour) as shared_box:
            shared_box.begin(f"{_PACKAGE}.suites:in_process", json.dumps(argument).encode(), channel=sandbox_socket)
            report = _exchange_suite(host_socket, nonce, suite, MAX_SLOWDOWN * limits.wall_s)
            outcome = shared_box.finish()
        run = judge_one_process(outcome, report, mode, limits)
        return replace(
            run, cpu_s=outcome.cpu_s, answers_cpu_s=outcome.cpu_s, level=shared_box.level,
            was_idle=outcome.ended_by == sandbox.WALL_LIMIT,
        )  # fmt: skip

    def _limits(self, cpu_s: float, task: Task) -> Limits:
        memory_mb = task.memory_mb or self._verifier.memory_mb
        return Limits(cpu_s=cpu_s, wall_s=compute_wall_limit_s(cpu_s), memory_bytes=memory_mb * MIB)


def _exchange_suite(channel: socket.socket, nonce: str, suite: Suite, wall_s: float) -> dict[str, Any] | None:
    """Send the suite to a process once it has loaded the answer. Return its report, or None if it sends none."""
    channel.settimeout(0.1)
    deadline = time.monotonic() + wall_s
    lines = _lines(channel, deadline)
    try:
        loaded = json.loads(next(lines))
        if loaded != {"loaded": hmac.new(nonce.encode(), b"loaded", "sha256").hexdigest()}:
            return None
        channel.settimeout(wall_s)
        channel.sendall(json.dumps(suite.spec()).encode() + b"\n")
        channel.settimeout(0.1)
        report = json.loads(next(lines), parse_int=parse_short_int)  # the answer may have written it
    except (StopIteration, ValueError, RecursionError, OSError):
        return None

    if not isinstance(report, dict) or report.get("nonce") != nonce:
        return None
    is_well_formed = all(isinstance(report.get(name), list) for name in ("failed", "passed"))
    return report if is_well_formed else None


def _lines(channel: socket.socket, deadline: float) -> Iterator[bytes]:
    data = b""
    while len(data) < _MAX_REPORT_BYTES and time.monotonic() < deadline:
        line, newline, rest = data.partition(b"\n")
        if newline:
            yield line
            data = rest
            continue
        try:
            chunk = channel.recv(1 << 16)
        except TimeoutError:
            continue
        if not chunk:
            return
        data += chunk
