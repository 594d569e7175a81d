"""Python answers with tests: tests and answer run in separate sandboxes, and only plain data passes between them.

How a task is judged follows from the task alone. If it has a reference solution, that runs first. If it passes in two
sandboxes ("split"), answers are judged that way too, and otherwise in one process; the verdict's `trust` says which.
Tasks without a reference are judged split, until their tests hand over an object of their own or derive a class from
the answer's. In either case, tests that affect the answer through files or mocks get one process (shared_state.py).

Terms of this package, besides the fields of plan.Suite and of the classes in runs.py:

    plan       finding out from the task alone how its tests are run (plan/)
    suite      the task's tests, ready to run: the result of the plan
    mode       how answers to one task are judged: the suite, and what the reference solution showed
    run        the result of running the tests on one answer
    mark       the number of a check in the tests, reported by code inserted after the check (marks.py)
    label      a value's name in messages, which is the expression that produced it: `Stack().pop()`

The tests' sandbox may be reused, but never the answer's. A hostile program can leave more behind than files (stream
flags, attributes, the priority of process 1), and no clean-up could be sure to cover it all.
"""

from __future__ import annotations

import hmac
import json
import os
import platform
import re
import secrets
import socket
import sys
import threading
import time
import weakref
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import cache
from importlib.metadata import PackageNotFoundError, version
from typing import Any

from haloforge.core import records as r
from haloforge.core.errors import BadInput, SandboxFault
from haloforge.core.records import Answer, Case, Task, VerifyResult
from haloforge.judge import sandbox
from haloforge.judge.answers.assemble import Program
from haloforge.judge.answers.detect import parse_language
from haloforge.judge.answers.extract import explain_no_code
from haloforge.judge.compare import find_rule
from haloforge.judge.importers.sources.files import log_progress
from haloforge.judge.kinds import get_kind
from haloforge.judge.kinds.project.verifier import ProjectVerifier
from haloforge.judge.kinds.python import plan as plans
from haloforge.judge.kinds.python.plan import PYTEST, Suite, UnusableTests
from haloforge.judge.kinds.python.runs import (
    IN_PROCESS,
    ONE_PROCESS_ADVICE,
    SPLIT,
    JudgingMode,
    SuiteRun,
    judge_one_process,
    judge_two_sandboxes,
)
from haloforge.judge.kinds.python.shared_state import explain_shared_state
from haloforge.judge.kinds.python.wire import parse_short_int
from haloforge.judge.languages.python.assemble import grading
from haloforge.judge.profiles import get_profile
from haloforge.judge.sandbox import MIB, Flavour, Limits
from haloforge.judge.sandbox.waiting import MAX_SLOWDOWN
from haloforge.judge.tasks.bad_rows import EarlyNotice
from haloforge.judge.verifiers import rewards
from haloforge.judge.verifiers.base import IdleSandboxes, Verifier, format_reasons, make_printable, refuse_answers
from haloforge.judge.verifiers.limits import check_reference, compute_reference_limit, compute_wall_limit_s
from haloforge.judge.verifiers.reference_runs import run_reference_once
from haloforge.judge.verifiers.stub_trial import StubTrial
from haloforge.judge.verifiers.trial import assemble_answer, compare_output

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


class PythonTests(Verifier):
    """Judges Python answers by the task's tests. This class finds out the kind of the tests; subclasses fix it."""

    name = "python"
    kind: str | None = None

    def __init__(
        self,
        max_workers: int = 8,
        *,
        trust: str = "auto",
        python_packages: Sequence[str] = (),
        reference_multiple: float = r.REFERENCE_MULTIPLE,
        reference_floor_s: float = r.REFERENCE_FLOOR_S,
        **common: Any,
    ) -> None:
        """Create the verifier.

        Args:
            trust: what happens to a task that needs one process for tests and answer. "auto" judges it that way, and
                "split" refuses it.
            python_packages: pip names of the packages that answers and tests may import besides the standard library.
            reference_multiple: a task with a reference and no time limit allows this many times the reference's CPU
                seconds, as for compiled languages.
            reference_floor_s: the minimum of that limit.
            common: see Verifier.
        """
        super().__init__(max_workers, **common)
        check_reference(reference_multiple, reference_floor_s)
        if trust not in ("auto", SPLIT):
            raise BadInput(f"verifier {self.name}: trust is {trust!r}; expected auto or split")

        self.trust = trust
        self.python_packages = tuple(python_packages)
        self.reference_multiple = reference_multiple
        self.reference_floor_s = reference_floor_s

        self._idle_sandboxes = IdleSandboxes()
        weakref.finalize(self, self._idle_sandboxes.close)
        self._projects = ProjectVerifier(self)
        self._stub_trial = StubTrial(self, self._judge_by_tests)
        self._has_checked_packages = False
        """Whether `prepare` has seen that sandboxes can import the packages."""
        self._has_given_notice = False
        """Whether a bad task was already reported early. The full search for bad tasks checks the same ones again."""
        self._modes: dict[tuple[Any, ...], JudgingMode] = {}
        self._locks: dict[tuple[Any, ...], threading.Lock] = {}
        self._lock = threading.Lock()

    # -- verdicts --

    def judge(self, answer: Answer) -> VerifyResult:
        return self._stub_trial.confirm(answer.task, self._judge_by_tests(answer))

    def _judge_by_tests(self, answer: Answer) -> VerifyResult:
        task = answer.task
        if task.place and task.language == "python":
            return self._projects.judge(answer)
        if task.tests_kind not in ("python", "files"):
            return self._result(
                SuiteRun(r.UNKNOWN, f"verifier {self.name} judges Python tests, but this task has none")
            )

        program = assemble_answer(answer, "python")
        if not program.code.strip():
            return self._result(SuiteRun(r.NO_CODE, explain_no_code(answer.text)), program)
        mode = self.mode(task)
        if mode.suite is None:
            return self._result(SuiteRun(r.UNKNOWN, mode.why_not), program)

        cpu_s = task.time_limit_s or self.cpu_s
        limit_metadata: dict[str, Any] = {}
        if task.time_limit_s is None and mode.reference_s is not None:
            cpu_s, limit_metadata = compute_reference_limit(
                mode.reference_s, self.reference_multiple, self.reference_floor_s
            )
        run = self._run(program.code, task, mode, cpu_s)
        if run.needs_one_process and not mode.kinds:  # with a reference that passes split, the answer is to blame
            if self.trust == SPLIT:
                return self._result(SuiteRun(r.UNKNOWN, f"{run.details}, and verifier.trust is split"), program)
            mode = replace(mode, trust=IN_PROCESS, why_not=run.details)
            run = self._run(program.code, task, mode, cpu_s)
        if run.was_idle:  # either the program or a busy machine is to blame, so run it once more
            rerun = self._run(program.code, task, mode, cpu_s)
            run = replace(rerun, cpu_s=run.cpu_s + rerun.cpu_s)

        assert mode.suite
        metadata = {"language": "python", "tests": mode.suite.kind, **limit_metadata}
        if run.was_idle:
            metadata["ended_by"] = sandbox.WALL_LIMIT
        if run.stopped_sharing:
            metadata["stopped_sharing"] = True
        if mode.trust == IN_PROCESS:
            metadata["not_split"] = mode.why_not
        return self._result(run, program, mode, metadata)

    def _result(
        self,
        run: SuiteRun,
        program: Program | None = None,
        mode: JudgingMode | None = None,
        metadata: dict[str, Any] | None = None,
    ) -> VerifyResult:
        suite = mode.suite if mode else None
        passed = len(run.passed)
        total = max(passed, run.ran)
        if mode and suite and run.status != r.PASSED:
            total = max(total, mode.min_checks, suite.sites, passed + 1)

        reward = rewards.pytest if suite and suite.kind == PYTEST else rewards.tests
        trust = mode.trust if mode and suite else ""
        return VerifyResult(
            success=run.status == r.PASSED,
            reward=reward(run.status, passed, total),
            details=make_printable(run.details, 300),
            error=make_printable(run.error) if run.error else None,
            metadata=metadata or {"language": "python"},
            status=run.status,
            passed=passed,
            total=total,
            cpu_s=run.cpu_s,
            level=run.level,
            trust=trust,
            code=program.code if program else "",
        )

    # -- how a task is judged --

    def mode(self, task: Task) -> JudgingMode:
        """Return how answers to `task` are judged, determined once per task. Raises SandboxFault, MissingTool."""
        key = (
            task.id, task.text, task.tests, task.reference, tuple(task.files.items()), task.cmd, task.entry_point,
            task.in_process, task.origin.solution, task.tests_output, task.compare,
        )  # fmt: skip
        with self._lock:
            lock = self._locks.setdefault(key, threading.Lock())
        with lock:
            if key not in self._modes:
                solution = task.origin.solution if get_profile(task.graded_as).is_checked else ""
                mode = self._choose_mode(replace(task, reference=task.reference or solution or None))
                if solution and not mode.suite:  # the dataset's own solution may be faulty, so try without it
                    mode = self._choose_mode(task)
                if mode.suite and mode.trust == IN_PROCESS and self.trust == SPLIT:
                    mode = replace(mode, suite=None)
                self._modes[key] = mode
            return self._modes[key]

    def _choose_mode(self, task: Task) -> JudgingMode:
        """Plan the task's suite, and run its reference, if any, to choose between two sandboxes and one process."""
        reference = assemble_answer(Answer(task.reference, task), "python").code if task.reference else None
        program = assemble_answer(Answer("", task, True), "python")
        entries = self._list_mounted_packages()
        modules = frozenset(name.partition(".")[0] for name in entries if not name.endswith("-info"))
        try:
            suite = plans.plan_suite(task, program.tests, program.names, reference, self.kind, modules)
            if task.tests_kind != "files":
                _check_entry_point(task, program.tests, reference)
        except UnusableTests as e:
            return JudgingMode(None, why_not=str(e))

        trial = JudgingMode(suite, required_marks=suite.certain, wildcards=_list_wildcards(task))
        if suite.keeps_output:  # the output is a check
            trial = replace(trial, min_checks=0)
        why_not = "its row has in_process: true" if task.in_process else explain_shared_state(task, suite, reference)
        if reference is None:
            if not why_not and grading.makes_own_nodes(task):
                why_not = "its tests make nodes of their own classes, which are no plain data"
            return replace(trial, trust=IN_PROCESS, why_not=why_not) if why_not else trial

        # The reference defines what right answers may do.
        trial = replace(trial, kinds=None, hidden=None, wildcards=None)
        if not why_not:
            run = self._run_reference(reference, task, trial)
            if run.status == r.PASSED:
                return self._calibrate_mode(task, trial, run)
            why_not = f"its reference fails when the tests run in a separate sandbox ({_describe_failure(run)})"

        # Two sandboxes do not work for this task, so try one process.
        trial = replace(trial, trust=IN_PROCESS, why_not=why_not)
        run = self._run_reference(reference, task, trial)
        if run.status == r.PASSED:
            return self._calibrate_mode(task, trial, run)

        why_not = f"its reference fails its own tests: {_describe_failure(run)}"
        if "ModuleNotFoundError" in why_not:
            why_not += "; list the missing package in verifier.python_packages"
        return JudgingMode(None, why_not=why_not)

    def _run_reference(self, code: str, task: Task, mode: JudgingMode) -> SuiteRun:
        assert mode.suite
        mode = replace(mode, suite=plans.mark_reassigned(mode.suite, code))
        set_fields = ("reached", "hidden", "changed", "indifferent")

        def record() -> tuple[dict[str, Any], bool]:
            run = self._run_once(code, task, mode, task.time_limit_s or r.REFERENCE_CPU_S)
            lists = {name: list(getattr(run, name)) for name in set_fields}
            return vars(run) | lists | {"printed": ""}, run.status == r.PASSED

        fields = dict(run_reference_once(self, (task, mode.trust), record))
        for name in set_fields:
            fields[name] = frozenset(fields[name])
        fields["passed"] = tuple(fields["passed"])
        return SuiteRun(**fields)

    def _calibrate_mode(self, task: Task, mode: JudgingMode, run: SuiteRun) -> JudgingMode:
        """Return `mode` with the expectations that follow from the reference's passing run."""
        assert mode.suite
        needed = mode.suite.steady & run.reached
        wildcards = _list_wildcards(task)
        return replace(
            mode,
            kinds=run.kinds,
            wildcards=wildcards if run.indifferent <= wildcards else None,
            required_marks=needed,
            hidden=run.hidden,
            changed=run.changed,
            min_checks=max(mode.min_checks, len(needed) if mode.suite.sites else len(run.passed)),
            reference_s=run.answers_cpu_s,
            tests_s=run.tests_cpu_s,
        )

    def check(self, prompts: Sequence[Task]) -> None:
        refuse_answers(self.name, prompts)
        prompts = self._projects.check(prompts, ("python",))
        for task in prompts:
            if task.tests_kind not in ("python", "files"):
                raise BadInput(
                    f"verifier {self.name} needs Python tests, and prompt {task.id!r} has none; give it tests"
                )
            if task.cflags:
                raise BadInput(f"prompt {task.id!r} has cflags, but Python has no compiler to get them: remove them")

        self.prepare()
        to_plan = [task for task in prompts if task.in_process or not plans.is_plainly_usable(task, self.kind)]
        modes = self._find_modes(to_plan)
        bad = {task.id: mode.why_not for task, mode in zip(to_plan, modes, strict=True) if mode.suite is None}
        bad |= self._stub_trial.find_unusable([task for task in prompts if task.id not in bad], "python")
        if bad:
            raise BadInput(f"verifier {self.name} cannot judge {format_reasons(bad)}")

    def untrusted(self, prompts: Sequence[Task]) -> list[str]:
        if self.trust != SPLIT:
            return super().untrusted(prompts)
        self.prepare()
        modes = iter(self._find_modes([task for task in prompts if not task.place]))

        reasons = []
        for task in prompts:
            if task.place:
                reasons.append(get_kind(task).why_not_split)
                continue
            mode = next(modes)
            needs_one_process = mode.suite is None and mode.trust == IN_PROCESS
            reasons.append(mode.why_not if needs_one_process else "")
        return reasons

    def _find_modes(self, tasks: Sequence[Task]) -> list[JudgingMode]:
        """Return each task's mode. Only references run in parallel: threads would slow the in-process work down."""
        with_reference = [task for task in tasks if task.reference]
        notice = EarlyNotice(len(with_reference))
        with ThreadPoolExecutor(self.max_workers) as pool:
            modes = log_progress(pool.map(self.mode, with_reference), "ran the references of", "tasks")
            for task, mode in zip(with_reference, modes, strict=True):
                is_news = mode.suite is None and not self._has_given_notice
                self._has_given_notice |= notice.count(f"prompt {task.id!r}: {mode.why_not}" if is_news else "")
        return [self.mode(task) for task in tasks]

    def prepare(self, languages: Sequence[str] = ()) -> str:
        """See Verifier.prepare; also imports the listed packages in a sandbox, to see that they are there."""
        level = super().prepare(languages)
        flavours = _flavours(self.kind == PYTEST, self.python_packages)
        if self.python_packages and not self._has_checked_packages:
            for flavour in flavours:
                with self.box({}, Limits(), flavour=flavour):
                    pass  # starting the sandbox imports the packages
        self._has_checked_packages = True
        return level

    def required_tools(self, language: str) -> tuple[str, ...]:
        if parse_language(language) != "python":
            raise BadInput(f"verifier {self.name} cannot judge {language}; it knows python")
        return ()

    def fingerprint(self) -> dict[str, Any] | None:
        if self.mounts or not type(self).__module__.startswith("haloforge."):
            return None
        return {
            "level": self.level,
            "machine": platform.machine(),
            "python": sys.version,
            "pytest": pytest_version(),
            "packages": [name for name in self._list_mounted_packages() if name.endswith(".dist-info")],
        }

    def cleanup(self) -> None:
        self._idle_sandboxes.close()
        self._projects.close()
        super().cleanup()

    # -- runs --

    def _run(self, code: str, task: Task, mode: JudgingMode, cpu_s: float) -> SuiteRun:
        assert mode.suite
        suite = plans.mark_reassigned(mode.suite, code)
        mode = replace(mode, suite=suite)
        run = self._run_once(code, task, mode, cpu_s)

        suite_with_helpers = plans.add_answer_helpers(suite, code) if run.status == r.PASSED else None
        if suite_with_helpers:
            rerun = self._run_once(code, task, replace(mode, suite=suite_with_helpers), cpu_s)
            run = replace(rerun, cpu_s=run.cpu_s + rerun.cpu_s)

        if run.status == r.PASSED and mode.changed is not None and run.changed - mode.changed:
            # `f(items) == sorted(items)` also holds if f empties the list. So the tests must pass on copied arguments.
            rerun = self._run_once(code, task, mode, cpu_s, sorted(run.changed - mode.changed))
            still_changed = rerun.changed - mode.changed
            if rerun.status == r.PASSED and still_changed:
                details = f"it changes the arguments of {min(still_changed)}, which the reference solution leaves alone"
                rerun = replace(rerun, status=r.TESTS_FAILED, details=details)
            run = replace(rerun, cpu_s=run.cpu_s + rerun.cpu_s)
        return run

    def _run_once(self, code: str, task: Task, mode: JudgingMode, cpu_s: float, copied: Sequence[str] = ()) -> SuiteRun:
        """Run the tests in the mode's way, and compare their output if the task states one."""
        if mode.trust == SPLIT:
            run = self._run_split(code, task, mode, cpu_s, copied)
        else:
            run = self._run_in_process(code, task, mode, cpu_s)
        if task.tests_output is None or run.status != r.PASSED:
            return run

        status, details = compare_output(Case("", task.tests_output), run.printed.encode(), find_rule(task))
        return replace(run, status=status, details=details) if status else replace(run, details="the expected output")

    def _list_mounted_packages(self) -> list[str]:
        """Return the entries of site-packages that the answer's sandbox sees."""
        answers_flavour, _ = _flavours(False, self.python_packages)
        return [os.path.basename(path) for path in answers_flavour.packages]

    def _run_split(
        self, code: str, task: Task, mode: JudgingMode, cpu_s: float, copied: Sequence[str] = ()
    ) -> SuiteRun:
        """Run tests and answer in separate sandboxes. For `copied`, see tests_side.RemoteSolution."""
        suite = mode.suite
        assert suite
        answers_flavour, tests_flavour = _flavours(suite.kind == PYTEST, self.python_packages)
        limits = self._limits(cpu_s, task)
        tests_cpu_s = max(cpu_s, self.reference_multiple * mode.tests_s) + _TESTS_SPARE_CPU_S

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
            self.box(
                suite.beside, replace(answers_limits, wall_s=2 * longest_s), flavour=answers_flavour
            ) as answers_box,
            self._idle_sandboxes.borrow(
                self.level, self.shown(), tests_flavour, once=may_run_answers_text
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
        _, flavour = _flavours(suite.kind == PYTEST, self.python_packages)
        argument = {"nonce": nonce, "code": code, "modules": suite.modules, "path": suite.code_path}
        files = {**suite.beside, **suite.files}
        with host_socket, sandbox_socket, self.box(files, limits, flavour=flavour) as shared_box:
            shared_box.begin(f"{_PACKAGE}.suites:in_process", json.dumps(argument).encode(), channel=sandbox_socket)
            report = _exchange_suite(host_socket, nonce, suite, MAX_SLOWDOWN * limits.wall_s)
            outcome = shared_box.finish()
        run = judge_one_process(outcome, report, mode, limits)
        return replace(
            run, cpu_s=outcome.cpu_s, answers_cpu_s=outcome.cpu_s, level=shared_box.level,
            was_idle=outcome.ended_by == sandbox.WALL_LIMIT,
        )  # fmt: skip

    def _limits(self, cpu_s: float, task: Task) -> Limits:
        memory_mb = task.memory_mb or self.memory_mb
        return Limits(cpu_s=cpu_s, wall_s=compute_wall_limit_s(cpu_s), memory_bytes=memory_mb * MIB)


def _check_entry_point(task: Task, tests: str, reference: str | None) -> None:
    """Raises UnusableTests if no code of the task mentions the function that answers must define."""
    name = task.entry_point
    searched_text = reference or f"{task.text}\n{tests}"
    if name and not re.search(rf"\b{re.escape(name)}\b", searched_text):
        where = "not in its reference" if reference else "in neither its text nor its tests"
        raise UnusableTests(f"its entry_point is {name!r}, which is {where}")


def _list_wildcards(task: Task) -> frozenset[str]:
    """Return the classes that may equal anything: `mock.ANY` if the tests use it, and any that the user vouches for."""
    texts = "\n".join([task.tests, *task.files.values()])
    wildcards = {"_ANY"} if re.search(r"\bANY\b", texts) else set()
    if task.in_process:
        wildcards.update(re.findall(r"\b[A-Z]\w*", f"{task.text}\n{texts}"))
    return frozenset(wildcards)


def _describe_failure(run: SuiteRun) -> str:
    details = run.details.removesuffix(f"; {ONE_PROCESS_ADVICE}")
    return f"{details}: {run.error}" if run.error else details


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


@cache
def _flavours(with_pytest: bool, packages: tuple[str, ...]) -> tuple[Flavour, Flavour]:
    """Return the flavours of the answer's and the tests' sandboxes. Raises MissingTool if a package is absent."""
    shown = sandbox.packages(packages)
    preloaded = sandbox.modules(packages)  # imported first, because `wire` checks whether numpy is loaded
    answers = Flavour((*preloaded, *_ANSWERS_MODULES), shown)
    if not with_pytest:
        return answers, Flavour((*preloaded, *_TESTS_MODULES), shown)
    return answers, Flavour((*preloaded, *_PYTEST_MODULES), sandbox.packages(("pytest", *packages)))


@cache
def pytest_version() -> str:
    try:
        return version("pytest")
    except PackageNotFoundError:
        return ""


class AutoTests(PythonTests):
    """The delegate of `auto`, whose name its messages show."""

    name = "auto"


class AssertsVerifier(PythonTests):
    """`asserts`: test code as statements: asserts, `check(…)`, functions `test…` that nothing calls."""

    name = "asserts"
    kind = plans.ASSERTS


class HumanEvalVerifier(AssertsVerifier):
    """`humaneval`: rows {prompt, test, entry_point}: `check(entry_point)`."""

    name = "humaneval"


class MBPPVerifier(AssertsVerifier):
    """`mbpp`: rows {test_list, test_setup_code}."""

    name = "mbpp"


class UnittestVerifier(PythonTests):
    """`unittest`: TestCase classes."""

    name = "unittest"
    kind = plans.UNITTEST


class PytestVerifier(PythonTests):
    """`pytest`: a real pytest; partial credit for the share of tests passed."""

    name = "pytest"
    kind = PYTEST
