"""Builds an assembled program and runs the task's checks on it, in one sandbox.

Outputs of stdin/stdout cases are compared outside the sandbox, so the program never sees the expected output. Test code
that shares the program's process is called by a generated harness (verifiers/harness.py).
"""

from __future__ import annotations

import shlex
import threading
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Literal

from haloforge.core import records as r
from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.core.records import Answer, Case, Checker, Task
from haloforge.judge import compare, sandbox
from haloforge.judge.kinds.program import checkers
from haloforge.judge.sandbox import MIB, Limits, Outcome, Sandbox
from haloforge.judge.verifiers.base import classify_ending, make_printable
from haloforge.judge.verifiers.builds import MEMORY_MB, Language, Unit, run_in_sandbox
from haloforge.judge.verifiers.builds.builder import Builder, BuildResult, check_toolchain
from haloforge.judge.verifiers.harness import HarnessProgram, HarnessReport, HarnessSecret
from haloforge.judge.verifiers.limits import (
    compute_wall_limit_s,
    retry_if_idle,
)
from haloforge.judge.verifiers.references import ReferenceVerifier
from haloforge.judge.verifiers.toolchain import find_tool_path
from haloforge.judge.verifiers.trial import Trial, assemble_answer, compare_output

RUN_OUTPUT_BYTES = 16 * MIB
FEW_CASES = 5
"""Up to this many cases, a separate syntax check is skipped: it would cost more than the runs that it can save."""
START_MARGIN = 2
"""A test framework's start-up allowance, as a multiple of the measured time, which varies with the features used."""


@dataclass
class ProgramTrial(Trial):
    secret: HarnessSecret = field(default_factory=HarnessSecret)
    harness: HarnessProgram | None = None
    linked: bool = False
    """Whether the build makes a program that can run, and not only an object file."""
    cpu_limit_s: float = 0.0
    """CPU seconds that each run may use."""
    start_s: float = 0.0
    """Extra CPU seconds per run, for the start-up of a test framework."""
    longest_case_s: float = 0.0
    """CPU seconds of the longest run."""
    reached: frozenset[int] = frozenset()
    """See `HarnessReport`."""
    must_reach: Sequence[int] = ()
    """The parts of the tests that ran with the reference solution."""
    stderr: bytes = b""
    """What the last run wrote there."""


class ProgramRunner(ReferenceVerifier):
    """The part of `ProgramVerifier` that takes a trial from its program to its status."""

    def __init__(
        self,
        max_workers: int = 8,
        *,
        warnings: Literal["ignore", "penalise"] = "ignore",
        run_after_compile: bool = False,
        check_only: bool = False,
        **common: Any,
    ) -> None:
        """
        Args:
            warnings: "ignore", or "penalise": a program that is only built earns less if the compiler warns.
            run_after_compile: a program without checks is also run once, with empty input.
            check_only: nothing is built or run: only types are checked. Such a verdict is not eligible for training.
            common: see ReferenceVerifier.
        """
        super().__init__(max_workers, **common)
        if warnings not in ("ignore", "penalise"):
            raise BadInput(f"warnings is {warnings!r}; expected ignore or penalise")
        if check_only and run_after_compile:
            raise BadInput("check_only runs nothing, so run_after_compile has no effect; leave one of them out")

        self.warn = warnings == "penalise"
        self.run_after_compile = run_after_compile
        self.check_only = check_only
        self.builder = Builder(self.compile_cpu_s, warn=self.warn, allow_weak=self.allow_weak)

        self._lock = threading.RLock()
        self._startup_times: dict[str, float] = {}
        """A framework's idle tests → the CPU seconds that are allowed for its start."""

    def rule(self, task: Task) -> compare.CompareRule:
        """Return how outputs are compared where no checker decides."""
        return compare.find_rule(task)

    def checker(self, task: Task) -> Checker | None:
        """Return the checker that decides about outputs; None if they are only compared."""
        if task.checker:
            return task.checker
        has_outputs = self.cases(task) or task.tests_output is not None
        return checkers.REGEX_CHECKER if has_outputs and self.rule(task).kind == "regex" else None

    def cases(self, task: Task) -> Sequence[Case] | None:
        """Return the stdin/stdout cases of a task; None if it has none and this verifier cannot judge without."""
        return task.cases

    def shown(self) -> tuple[str, ...]:
        return (*self.mounts, *self.builder.headers.mounts())

    def cleanup(self) -> None:
        self.builder.close()
        super().cleanup()

    def _run_trial(self, language: Language, trial: ProgramTrial) -> None:
        """Build and test the trial's program. Raises UnsupportedTests."""
        self._build_and_run(language, trial)
        if self._deserves_second_run(language, trial):
            # A test harness deletes its files, so it cannot just run again.
            trial.end("", "")
            del trial.metadata["ended_by"]
            self._build_and_run(language, trial)

    def _deserves_second_run(self, language: Language, trial: ProgramTrial) -> bool:
        """Whether tests may have timed out because the machine was busy, or because of their framework's start.

        The start-up time is measured only at the first timeout, so answers that are fast enough do not pay for it.
        """
        if not trial.harness or trial.status != r.TIMEOUT:
            return False

        idle_tests = trial.harness.idle_tests
        with self._lock:
            if idle_tests and idle_tests not in self._startup_times:
                task = Task("idle", "", language.name, tests=idle_tests, tests_kind=trial.task.tests_kind)
                minimal_program = assemble_answer(Answer(language.smallest, task))
                idle_trial = ProgramTrial(task, minimal_program, cpu_limit_s=r.REFERENCE_CPU_S)
                self._build_and_run(language, idle_trial)
                self._startup_times[idle_tests] = START_MARGIN * idle_trial.longest_case_s
        return (
            trial.metadata.get("ended_by") == sandbox.WALL_LIMIT
            or self._startup_times.get(idle_tests, 0.0) > trial.start_s
        )

    def _build_and_run(self, language: Language, trial: ProgramTrial, again: bool = False) -> None:
        program = trial.program
        task = trial.task
        harness = None
        trial.trust = "build"
        if program.tests_kind in language.kinds and language.drive and language.run:
            harness = language.drive(program, trial.secret)
            trial.harness = harness
            trial.total = harness.total
            trial.trust = "in_process"
            trial.start_s = self._startup_times.get(harness.idle_tests, 0.0)

        files = harness.files if harness else program.files
        trial.linked = bool(harness) or language.has_entry(files.get(program.main, ""))
        unit = Unit(
            main=harness.main if harness else program.main,
            files=files,
            link=trial.linked,
            check_only=self.check_only,
            warn=self.warn,
            cflags=tuple(shlex.split(task.cflags or "")),
            entry=trial.secret.name if harness else "",
            by_output=bool(trial.cases),
            checks_by_running=bool(harness) or 0 < len(trial.cases) <= FEW_CASES,
        )

        if harness:
            # A separate source file shows its warnings in the one build.
            needs_own_build = language.asks_for_warnings(unit.cflags) and not harness.source_file
            if needs_own_build and not self._builds_alone(language, unit, trial):
                return
            unit = replace(unit, source_file=harness.source_file, framework=harness.framework)

        with self.builder.build(self.box, language, unit, harness.commands if harness else ()) as (test_sandbox, built):
            trial.level = test_sandbox.level
            trial.cpu_s = trial.cpu_s + built.cpu_s
            trial.metadata["compiler"] = language.tools[0]
            if built.failed_run:
                self._record_build_failure(built, built.failed_run, trial)
            else:
                run_language = replace(language, run=built.run) if built.run and language.run else language
                self._after_build(test_sandbox, run_language, built.warnings, trial)

        # The syntax check was skipped, and a run reports a syntax error. Do the check now, to confirm it.
        if unit.checks_by_running and language.syntax_error and language.syntax_error in trial.details:
            with self.builder.build(self.box, language, replace(unit, checks_by_running=False)) as (_, built):
                trial.cpu_s += built.cpu_s
                if built.failed_run:
                    trial.trust = "build"
                    self._record_build_failure(built, built.failed_run, trial)

        if harness and built.failed_run and language.check_linking:
            language.check_linking(
                program, built.failed_run.stderr, partial(self.builder.lacks, self.box, language, task)
            )

        # A compile error may be the toolchain's fault. If so, check the toolchain and retry once.
        if trial.status == r.COMPILE_ERROR and built.blames_the_toolchain and not again:
            check_toolchain(language, self.box, self.builder.limits)
            trial.end("", "")  # the toolchain works now, so the failure may have been transient
            self._build_and_run(language, trial, again=True)

    def _builds_alone(self, language: Language, unit: Unit, trial: ProgramTrial) -> bool:
        """Build the answer and its tests without the harness, whose warnings must not count. Failure ends the trial."""
        program = trial.program
        has_main = language.has_entry(program.files[program.main])
        without_harness = replace(unit, main=program.main, files=program.files, link=has_main, entry="")
        with self.builder.build(self.box, language, without_harness) as (opened, built):
            trial.level = opened.level
            trial.cpu_s += built.cpu_s
        if built.failed_run:
            trial.trust = "build"
            self._record_build_failure(built, built.failed_run, trial)
        return not built.failed_run

    def _after_build(self, test_sandbox: Sandbox, language: Language, warnings: bytes, trial: ProgramTrial) -> None:
        trial.take_warnings(warnings)
        if self.check_only:
            trial.metadata["check_only"] = True
            trial.end(r.COMPILED, "passes the type check; neither built nor run, because of check_only")
        elif not trial.task.has_checks and not trial.cases:
            trial.end(r.COMPILED, "built, with warnings" if warnings else "built")
            if self.run_after_compile and trial.linked and language.run:
                status, details, _ = self._run(test_sandbox, language, b"", trial)
                if status:
                    trial.end(status, details)
                else:
                    trial.details = "built, and ran without an error"
                    trial.metadata["ran"] = True
            elif language.only_parsed:
                trial.metadata["check_only"] = True
                trial.end(r.COMPILED, "parses; names and types are not checked, because the program was not run")
        elif language.run is None:
            trial.end(r.UNKNOWN, f"built, but not tested: this machine cannot run {language.name} programs")
        elif trial.harness:
            self._run_harness(test_sandbox, language, trial.harness, trial)
        elif not trial.linked:
            trial.end(r.RUNTIME_ERROR, "the program has no main function, so no test case could be run")
        else:
            trial.trust = "output"
            if not trial.task.checker:  # a checker replaces the rule, and may have flags of its own
                trial.rule = compare.fit_rule(self.rule(trial.task), trial.cases)
            trial.run_cases(partial(self._run_case, test_sandbox, language, trial))

    def _record_build_failure(self, built: BuildResult, failed_run: Outcome, trial: ProgramTrial) -> None:
        if failed_run.ended_by == sandbox.VIOLATION:
            trial.end(r.VIOLATION, "the build did something that the sandbox forbids")
        elif failed_run.ended_by:
            trial.end(r.COMPILE_ERROR, f"the compiler {classify_ending(failed_run, self.builder.limits)[1]}")
            trial.metadata["ended_by"] = failed_run.ended_by
        else:
            trial.end(r.COMPILE_ERROR, "does not compile")
        trial.error = built.error or None

    def _run_harness(
        self, test_sandbox: Sandbox, language: Language, harness: HarnessProgram, trial: ProgramTrial
    ) -> None:
        """Run the tests. Only the harness's proof counts as passed; all else is `tests_failed`, except for limits."""
        if harness.harness_files:
            test_sandbox.run([find_tool_path("rm"), "-f", "--", *harness.harness_files])
        status, details, stdout = self._run(test_sandbox, language, trial.secret.nonce.encode(), trial)
        if harness.read_report:
            report = harness.read_report(stdout)
        else:
            report = HarnessReport(trial.secret.count_passed(stdout, harness.total), harness.total)
        trial.passed = report.passed or 0
        trial.total = report.total
        trial.reached = report.reached

        if status and status != r.RUNTIME_ERROR:
            trial.end(status, details)
        elif report.passed == report.total and not status:
            trial.end(r.PASSED, f"{report.passed} of {report.total} tests")
            self._check_beyond_proof(test_sandbox, harness, stdout, trial)
        elif report.passed is not None:
            later_failure = f", but the program then failed: {details}" if report.passed == report.total else ""
            trial.end(r.TESTS_FAILED, f"{report.passed} of {report.total} tests passed{later_failure}")
        else:
            trial.end(r.TESTS_FAILED, details or "the program ended before all tests had run")

        if report.failed_test and trial.status != r.PASSED:
            trial.details += f"; first failure: {make_printable(report.failed_test, 120)}"
            trial.error = make_printable(report.message) or None

    def _check_beyond_proof(
        self, test_sandbox: Sandbox, harness: HarnessProgram, stdout: bytes, trial: ProgramTrial
    ) -> None:
        """Fail a trial whose tests have passed, if they skipped a part, or printed other than the task states."""
        task = trial.task
        status = details = ""
        if not trial.reached.issuperset(trial.must_reach):
            status = r.TESTS_FAILED
            details = "a check in a callback or loop of the tests was not reached, which the reference reaches"
        elif task.tests_output is not None:
            printed = trial.secret.remove_proof(stdout, trial.passed).removesuffix(harness.last_line)
            case = Case("", task.tests_output)
            trial.rule = compare.fit_rule(self.rule(task), [case])
            status, details = self._compared(test_sandbox, case, printed, trial)

        if status:
            trial.end(status, details)
            trial.passed = 0

    def _run_case(self, test_sandbox: Sandbox, language: Language, trial: ProgramTrial, case: Case) -> tuple[str, str]:
        stdin = case.stdin.encode("utf-8", "surrogateescape")
        status, details, stdout = self._run(test_sandbox, language, stdin, trial)
        return (status, details) if status else self._compared(test_sandbox, case, stdout, trial)

    def _compared(self, test_sandbox: Sandbox, case: Case, stdout: bytes, trial: ProgramTrial) -> tuple[str, str]:
        """Check an output. Return its failure status ("" if it is right) and details."""
        task = trial.task
        checker = self.checker(trial.task)
        if not checker:
            return compare_output(case, stdout, trial.rule)

        open_sandbox = partial(self.box, beside=test_sandbox)
        answer = checkers.run_checker(checker, case, stdout, task.validator_flags, open_sandbox, self.mounts)
        trial.cpu_s += answer.cpu_s

        if answer.accepted is None:
            return r.UNKNOWN, f"the checker gave no verdict: {answer.message}"
        if answer.score is not None and not answer.accepted and not trial.status:
            trial.metadata["checker_score"] = answer.score
        if answer.accepted:
            return "", ""
        if answer.message:
            return r.WRONG_ANSWER, f"rejected by the checker: {answer.message}"

        # The checker gave no reason, so show both outputs.
        printed = quote_text(make_printable(stdout, 60))
        expected = quote_text(make_printable(case.expected_stdout, 60))
        details = "rejected by the checker, which gave no message; " if task.checker else ""
        expected = f"the reference output is {expected}" if task.checker else f"expected {expected}"
        return r.WRONG_ANSWER, f"{details}printed {printed}, {expected}"

    def _run(
        self, test_sandbox: Sandbox, language: Language, stdin: bytes, trial: ProgramTrial
    ) -> tuple[str, str, bytes]:
        """Run the program once. Return its failure status ("" on success), details and stdout."""
        cpu_s = trial.cpu_limit_s
        memory_mb = max(trial.task.memory_mb or self.memory_mb, language.least_memory_mb)
        limits = Limits(
            cpu_s=cpu_s + trial.start_s,
            wall_s=compute_wall_limit_s(cpu_s + trial.start_s),
            memory_bytes=(memory_mb + language.runtime_memory_mb) * MIB,
            reserved_bytes=language.reserved_bytes,
            output_bytes=RUN_OUTPUT_BYTES,
            processes=language.processes,
        )
        argv = [word.replace(MEMORY_MB, str(memory_mb)) for word in language.run or ()]

        def attempt() -> Outcome:
            run_outcome = run_in_sandbox(test_sandbox, argv, stdin, limits)
            if len(run_outcome.stdout) >= limits.output_bytes and run_outcome.ended_by != sandbox.VIOLATION:
                # Go and mono survive the signal for too much output, and may carry on.
                run_outcome = replace(run_outcome, ended_by=sandbox.OUTPUT_LIMIT)
            trial.cpu_s += run_outcome.cpu_s
            trial.longest_case_s = max(trial.longest_case_s, run_outcome.cpu_s)
            if run_outcome.ended_by in (sandbox.CPU_LIMIT, sandbox.WALL_LIMIT):
                trial.metadata["timeout_s"] = trial.metadata.get("timeout_s", 0.0) + run_outcome.wall_s
            return run_outcome

        outcome = attempt() if trial.harness else retry_if_idle(attempt)
        status, details = classify_ending(outcome, replace(limits, cpu_s=cpu_s, memory_bytes=memory_mb * MIB))
        trial.stderr = outcome.stderr
        if outcome.ended_by and (not trial.status or outcome.ended_by == sandbox.WALL_LIMIT):
            trial.metadata["ended_by"] = outcome.ended_by
        return status, details, outcome.stdout
