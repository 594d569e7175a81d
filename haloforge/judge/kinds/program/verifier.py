"""Judges programs: builds each sample and runs the task's checks on it, in one sandbox per sample.

Outputs of stdin/stdout cases are compared outside the sandbox, so the sample never sees the expected output. Test code
that shares the program's process is called by a generated harness (harness.py).
"""

from __future__ import annotations

import logging
import platform
import re
import shlex
import threading
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import lru_cache, partial
from typing import Any, Literal, NamedTuple

from haloforge.core import records as r
from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.escapes import quote_text
from haloforge.core.records import Answer, Case, Checker, Task, VerifyResult
from haloforge.judge import compare, sandbox
from haloforge.judge.answers.assemble import SOURCE_FILES, Program
from haloforge.judge.answers.assemble.gaps import place_answer
from haloforge.judge.answers.detect import languages_of, parse_language
from haloforge.judge.answers.extract import explain_no_code, extract_code
from haloforge.judge.importers.sources.files import log_progress
from haloforge.judge.kinds.program import checkers
from haloforge.judge.kinds.project.verifier import ProjectVerifier
from haloforge.judge.languages.python.build import make_python_row
from haloforge.judge.sandbox import MIB, Limits, Outcome, Sandbox
from haloforge.judge.tasks.writing import compute_content_digest
from haloforge.judge.verifiers import rewards
from haloforge.judge.verifiers.base import Verifier, classify_ending, make_printable, refuse_answers
from haloforge.judge.verifiers.builds import MEMORY_MB, Language, Probes, Unit, choosing, run_in_sandbox
from haloforge.judge.verifiers.builds.builder import Builder, BuildResult, check_toolchain
from haloforge.judge.verifiers.harness import HarnessProgram, HarnessReport, HarnessSecret, UnsupportedTests
from haloforge.judge.verifiers.limits import (
    check_reference,
    compute_reference_limit,
    compute_wall_limit_s,
    retry_if_idle,
)
from haloforge.judge.verifiers.once import OncePerKey
from haloforge.judge.verifiers.reference_runs import run_reference_once
from haloforge.judge.verifiers.stub_trial import StubTrial, has_test_code
from haloforge.judge.verifiers.toolchain import find_tool_path, has_tool, read_versions
from haloforge.judge.verifiers.trial import Trial, assemble_answer, compare_output

_log = logging.getLogger(__name__)

RUN_OUTPUT_BYTES = 16 * MIB
FEW_CASES = 5
"""Up to this many cases, a separate syntax check is skipped: it would cost more than the runs that it can save."""
START_MARGIN = 2
"""A test framework's start-up allowance, as a multiple of the measured time, which varies with the features used."""
OTHER_REFERENCE_MULTIPLE = 2
"""The time limit is at least this multiple of another reference's time. It is the default of ICPC's package format."""
_IMPORT_STATEMENT = re.compile(r"^(?:#[ \t]*include|import|using|use|package)\b|\brequire\(", re.M)
_NONSENSE = (b"?!", b"-987654321\n")
_SIMILAR_LANGUAGE = {"c": "cpp", "cpp": "c"}


@dataclass
class _Trial(Trial):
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
    stderr: bytes = b""
    """What the last run wrote there."""


class _ReferenceRun(NamedTuple):
    cpu_s: float | None
    """CPU seconds of the reference solution's longest run; None if it does not pass."""
    fault: str = ""
    """Why its failure makes the task unusable, as a phrase that follows "which has"."""
    reached: Sequence[int] = ()
    """The parts of the tests that ran with it, and that every answer must reach."""


class ProgramVerifier(Verifier):
    """Builds a program, runs it and compares its output. Subclasses define the languages and the rewards."""

    rows: Mapping[str, Language] = {}
    """Language → how it is built and run."""
    python_packages: tuple[str, ...] = ()
    """What Python programs may import besides the standard library."""

    def __init__(
        self,
        max_workers: int = 8,
        *,
        warnings: Literal["ignore", "penalise"] = "ignore",
        run_after_compile: bool = False,
        check_only: bool = False,
        reference_multiple: float = r.REFERENCE_MULTIPLE,
        reference_floor_s: float = r.REFERENCE_FLOOR_S,
        **common: Any,
    ) -> None:
        """
        Args:
            warnings: "ignore", or "penalise": a program that is only built earns less if the compiler warns.
            run_after_compile: a program without checks is also run once, with empty input.
            check_only: nothing is built or run: only types are checked. Such a verdict is not eligible for training.
            reference_multiple: for a task with a reference solution but no time limit, the CPU limit is this multiple
                of the reference's longest run.
            reference_floor_s: the lower bound of that limit.
            common: see Verifier.
        """
        super().__init__(max_workers, **common)
        check_reference(reference_multiple, reference_floor_s)
        if warnings not in ("ignore", "penalise"):
            raise BadInput(f"warnings is {warnings!r}; expected ignore or penalise")
        if check_only and run_after_compile:
            raise BadInput("check_only runs nothing, so run_after_compile has no effect; leave one of them out")

        self.warn = warnings == "penalise"
        self.run_after_compile = run_after_compile
        self.check_only = check_only
        self.builder = Builder(self.compile_cpu_s, warn=self.warn, allow_weak=self.allow_weak)
        self.reference_multiple = reference_multiple
        self.reference_floor_s = reference_floor_s

        self._projects = ProjectVerifier(self)
        self._lock = threading.RLock()
        self._reference_runs: OncePerKey[_ReferenceRun] = OncePerKey()
        self._stub_trial = StubTrial(self, self._judge_stub)
        self._accepts_nonsense: OncePerKey[bool] = OncePerKey()
        self._startup_times: dict[str, float] = {}
        """A framework's idle tests → the CPU seconds that are allowed for its start."""
        self._needs_no_answer: dict[tuple[str, str], bool] = {}
        """(language, digest of a task) → whether its tests build without an answer."""

    def take_packages(self, python_packages: Sequence[str]) -> None:
        """Let Python programs import these packages. For subclasses that judge Python."""
        self.python_packages = tuple(python_packages)
        self.rows = {**self.rows, **make_python_row(self.python_packages)}

    def judge(self, answer: Answer) -> VerifyResult:
        if answer.task.place and answer.task.language in self.rows:
            return self._projects.judge(answer)
        return self._stub_trial.confirm(answer.task, self._tried_in_all_forms(answer).result(self.reward))

    def _judge_stub(self, stub: Answer) -> VerifyResult:
        """Return a verdict with the run's stderr, which tells a crash of the tests from a failed check."""
        trial = self._tried(stub)
        return replace(trial.result(self.reward), error=make_printable(trial.stderr))

    def _tried_in_all_forms(self, answer: Answer) -> _Trial:
        """Try an answer, and again if a guess about its language or its need of the prompt's code broke the build."""
        trial = self._tried(answer)
        if trial.status == r.COMPILE_ERROR and choosing.is_guessed(answer):
            trial = self._try_similar_language(trial, answer)
        elif trial.status == r.COMPILE_ERROR:
            trial = self._try_without_prompt(trial, answer)

        trial.details = _hide_secret(trial.details, trial.secret.name)
        trial.error = _hide_secret(trial.error, trial.secret.name) if trial.error else None
        return trial

    def _try_similar_language(self, first: _Trial, answer: Answer) -> _Trial:
        """Retry C as C++ or the reverse. They look alike, so a language guessed from the code may be wrong."""
        language = first.metadata["language"] or "cpp"
        if (other_language := _SIMILAR_LANGUAGE.get(language)) in self.rows:
            second = self._tried(replace(answer, task=replace(answer.task, language=other_language)))
            if second.status != r.COMPILE_ERROR:
                second.cpu_s += first.cpu_s
                return second
            first.cpu_s += second.cpu_s
        first.details += f"; judged as {language}, which was a guess: give the prompt a language"
        return first

    def _try_without_prompt(self, first: _Trial, answer: Answer) -> _Trial:
        """If an answer has its own imports, retry it without the prompt's code, which may have broken the build."""
        if answer.as_it_stands or not answer.task.tests or not _IMPORT_STATEMENT.search(answer.text):
            return first
        without_prompt = replace(answer, task=replace(first.task, text=""))
        program = assemble_answer(without_prompt, first.program.language)
        if program.code.split() == first.program.code.split():
            return first

        second = self._tried(without_prompt)
        chosen = first if second.status in (r.COMPILE_ERROR, r.NO_CODE, r.UNKNOWN) else second
        chosen.cpu_s = first.cpu_s + second.cpu_s
        return chosen

    def _tried(self, answer: Answer) -> _Trial:
        """Assemble, build and test an answer, and return the finished trial."""
        answer, foreign_language = choosing.apply_tests_language(answer, self.rows)
        task, _ = self._find_answers_file(answer.task)
        answer = replace(answer, task=task)
        program = assemble_answer(answer)
        language = choosing.choose_row(program.language, answer, self.rows)
        if language and language.name != program.language:
            program = assemble_answer(answer, language.name)

        cases = self.cases(task)
        total = len(cases) if cases else len(program.checks)
        trial = _Trial(task, program, cases or (), total=total)
        trial.metadata["language"] = program.language

        if not program.code.strip():
            trial.end(r.NO_CODE, explain_no_code(answer.text))
        elif foreign_language:
            trial.end(
                r.NO_CODE, f"the answer's code is in {foreign_language}, but the task asks for {program.language}"
            )
        elif reason := choosing.explain_unjudged_choice(language, answer, self.rows):
            trial.end(r.NO_CODE, f"the answer's code is in {program.language}, {reason}")
        elif language is None:
            known_languages = ", ".join(self.rows)
            trial.end(r.UNKNOWN, f"verifier {self.name} cannot judge {program.language}; it knows {known_languages}")
        elif cases is None:
            trial.end(r.UNKNOWN, "the task has no test cases, so there is nothing to run the program on")
        elif reason := self.refusal(task, language):
            trial.end(r.UNKNOWN, f"verifier {self.name} cannot judge this task, which has {reason}")
        elif reason := self.builder.explain_refused_flags(self.box, language, task):
            trial.end(r.UNKNOWN, f"the row has {reason}")
        else:
            self._set_limit(trial)
            try:
                self._build_and_run(language, trial)
                if self._deserves_second_run(language, trial):
                    # A test harness deletes its files, so it cannot just run again.
                    trial.end("", "")
                    del trial.metadata["ended_by"]
                    self._build_and_run(language, trial)
            except UnsupportedTests as e:
                trial.end(r.UNKNOWN, str(e))
        return trial

    def _find_answers_file(self, task: Task) -> tuple[Task, str]:
        """Return the task as `Language.find_answers_file` completes it, and why its tests are unusable, or ""."""
        language = self.rows.get(languages_of([task])[0]) if task.tests_kind == "append_main" else None
        if not language or not language.find_answers_file or not all(map(has_tool, language.tools)):
            return task, ""

        probes = Probes(
            lacks=partial(self.builder.lacks, self.box, language, task),
            builds_without_answer=partial(self._builds_without_answer, language),
        )
        try:
            return language.find_answers_file(task, probes), ""
        except UnsupportedTests as e:
            return task, str(e)

    def _builds_without_answer(self, language: Language, task: Task) -> bool:
        """Whether the task's tests build with an answer that defines nothing. Each task is tried once."""
        key = (language.name, compute_content_digest(task))
        if key not in self._needs_no_answer:
            empty_answer = Answer("typedef int no_answer;\n", task, as_it_stands=True)
            trial = _Trial(task, assemble_answer(empty_answer, language.name), cpu_limit_s=self.cpu_s)
            with suppress(UnsupportedTests):  # reported when an answer is tried
                self._build_and_run(language, trial)
            self._needs_no_answer[key] = trial.status not in ("", r.COMPILE_ERROR)
        return self._needs_no_answer[key]

    def _deserves_second_run(self, language: Language, trial: _Trial) -> bool:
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
                idle_trial = _Trial(task, minimal_program, cpu_limit_s=r.REFERENCE_CPU_S)
                self._build_and_run(language, idle_trial)
                self._startup_times[idle_tests] = START_MARGIN * idle_trial.longest_case_s
        return (
            trial.metadata.get("ended_by") == sandbox.WALL_LIMIT
            or self._startup_times.get(idle_tests, 0.0) > trial.start_s
        )

    def _set_limit(self, trial: _Trial) -> None:
        """Set the CPU seconds per run: the task's limit, else one by its reference solution, else the default."""
        task = trial.task
        trial.cpu_limit_s = task.time_limit_s or self.cpu_s
        if task.time_limit_s or not task.reference or not task.has_checks:
            return

        reference_s = self._try_reference(task).cpu_s
        if reference_s is not None:
            other_s = self._time_other_references(task, trial.program.language)
            floor_s = max(self.reference_floor_s, OTHER_REFERENCE_MULTIPLE * other_s)
            trial.cpu_limit_s, limit_metadata = compute_reference_limit(reference_s, self.reference_multiple, floor_s)
            trial.metadata |= limit_metadata

    def _time_other_references(self, task: Task, language: str | None) -> float:
        """Return the CPU seconds of the slowest other reference in this language, or 0 if none passes.

        Other languages do not count: the time that Python needs would let a slow algorithm pass in C++.
        """
        references = [text for text in task.other_references if extract_code(text).language == language]
        runs = [self._try_reference(replace(task, reference=text)) for text in references]
        return max((run.cpu_s or 0.0 for run in runs), default=0.0)

    def _try_reference(self, task: Task) -> _ReferenceRun:
        """Return how the task's reference solution fares. It runs once on each machine."""

        def look_up() -> _ReferenceRun:
            return _ReferenceRun(*run_reference_once(self, (task,), partial(self._run_reference, task)))

        key = (task.id, task.reference, task.tests, task.tests_output, task.cases, task.cflags)
        return self._reference_runs.get(key, look_up)

    def _run_reference(self, task: Task) -> tuple[_ReferenceRun, bool]:
        """Judge the task's reference solution. Return how it fares, and whether it passes."""
        assert task.reference
        reference_task = replace(task, reference=None, time_limit_s=task.time_limit_s or r.REFERENCE_CPU_S)
        trial = self._tried_in_all_forms(Answer(task.reference, reference_task))
        if trial.status == r.PASSED:
            return _ReferenceRun(trial.longest_case_s, reached=sorted(trial.reached)), True

        if trial.status == r.COMPILE_ERROR and trial.harness:
            untested = replace(reference_task, language=trial.program.language, tests="", tests_kind="compile_only")
            if self._tried(Answer(task.reference, untested)).status == r.COMPILED:
                fault = f"tests that cannot be built with its reference solution: {trial.error or trial.details}"
                return _ReferenceRun(None, fault), False

        failure = ": ".join(filter(None, (trial.status, trial.details, trial.error)))
        if _casts_doubt_on_tests(task, trial.status):
            return _ReferenceRun(None, f"a reference solution that fails its own tests ({failure})"), False
        _log.info("prompt %s: a reference solution does not pass (%s), so it sets no time limit", task.id, failure)
        return _ReferenceRun(None), False

    def _explain_failing_reference(self, task: Task, language: Language) -> str:
        """Return why the task's tests are of no use, if its reference solution shows that; else ""."""
        if not task.reference or not task.has_checks or not all(map(has_tool, language.tools)):
            return ""
        return self._try_reference(task).fault

    def check(self, prompts: Sequence[Task]) -> None:
        refuse_answers(self.name, prompts)
        prompts = self._projects.check(prompts, self.rows)

        task_checkers = {checker for checker in map(self.checker, prompts) if checker}
        with ThreadPoolExecutor(self.max_workers) as pool:  # build the checkers in parallel; `refusal` reuses them
            list(pool.map(lambda checker: checkers.explain_refusal(checker, self.box, self.mounts), task_checkers))

        to_try = [task for task in prompts if task.reference or has_test_code(task) or self.checker(task)]
        with ThreadPoolExecutor(self.max_workers) as pool:  # likewise, run references and stubs
            list(log_progress(pool.map(self._explain_unfit, to_try), "tried the tests of", "tasks"))

        for task in prompts:
            if reason := self._explain_unfit(task):
                raise BadInput(reason)

    def _explain_unfit(self, task: Task) -> str:
        """Return why answers to the task could not be judged, or ""."""
        rows = {name: self.rows[name] for name in languages_of([task]) if name in self.rows}
        flag_errors = [self.builder.explain_refused_flags(self.box, row, task) for row in rows.values()]
        if flag_errors and all(flag_errors):  # if the language is open, one compiler that accepts them is enough
            return f"prompt {quote_text(task.id)} has {flag_errors[-1]}"

        for language, row in rows.items():
            reason = self.refusal(task, row) or self._explain_untestable(task, language, row)
            if not reason and all(map(has_tool, row.tools)):
                reason = self._stub_trial.explain_unusable(task, language)
            if reason:
                return f"verifier {self.name} cannot judge prompt {quote_text(task.id)}, which has {reason}"

        if self.cases(task) is None:
            return f"verifier {self.name} needs test cases, and prompt {quote_text(task.id)} has none; give it tests"
        return ""

    def _explain_untestable(self, task: Task, language: str, row: Language) -> str:
        """Return why the task's tests cannot run in this language on this machine, or ""."""
        must_run = task.has_checks or self.cases(task)
        if must_run and row.here().run is None:
            cause = f", because {row.run[0]} is not installed" if row.run else ""
            return f"{task.tests_kind} tests in {language}; this machine can only build such programs{cause}"

        if task.tests_kind not in ("files", "append_main", "append_cfg_test"):
            return ""
        files = tuple(task.files.items())
        return _explain_no_harness(row, task.tests_kind, files, task.code_path or "", task.cmd or "", task.tests)

    def prepare(self, languages: Sequence[str] = ()) -> str:
        level = super().prepare(languages)
        for language in languages:
            row = self.rows[parse_language(language) or language]
            if row.ready:
                row.ready()
        return level

    def shown(self) -> tuple[str, ...]:
        return (*self.mounts, *self.builder.headers.mounts())

    def refusal(self, task: Task, language: Language) -> str:
        """Return why the task cannot be judged in this language, as a phrase that follows "which has"; "" if it can."""
        if task.tests_kind not in ("stdio", "compile_only", *language.kinds):
            return f"tests_kind {task.tests_kind} in {language.name}"
        has_no_compiler = language.only_parsed and task.names_language
        if task.cflags and (has_no_compiler or task.tests_kind in language.ignores_cflags):
            return f"cflags, which no compiler gets with tests_kind {task.tests_kind} in {language.name}: remove them"

        cases = tuple(self.cases(task) or ())
        if self.check_only and (task.has_checks or cases):
            return "tests, but check_only runs none: leave check_only out, or remove the tests"
        task, reason = self._find_answers_file(task)
        reason = reason or self.builder.explain_lacking(self.box, language, task)
        reason = reason or self._explain_failing_reference(task, language)
        if reason:
            return reason

        if task.checker and not cases:
            return "a checker, but no stdin/stdout test cases for it to check"
        if not task.checker:
            rule = self.rule(task)
            for case in cases:
                if reason := compare.explain_unusable(case.expected_stdout, rule):
                    return f"test cases whose {reason}"
        checker = self.checker(task)
        reason = checkers.explain_refusal(checker, self.box, self.mounts) if checker else ""
        if reason:
            return f"a checker {reason}"
        key = (checker, cases, task.validator_flags)
        if checker and cases and self._accepts_nonsense.get(key, partial(self._try_nonsense, task)):
            return "tests that cannot fail: every case accepts an output that means nothing"
        return ""

    def _try_nonsense(self, task: Task) -> bool:
        """Whether the task's checker accepts meaningless outputs in every case."""
        checker = self.checker(task)
        assert checker
        return all(
            checkers.run_checker(checker, case, output, task.validator_flags, self.box, self.mounts).accepted
            for output in _NONSENSE
            for case in self.cases(task) or ()
        )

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

    def reward(self, status: str, passed: int, total: int) -> float | None:
        return rewards.gcc(status, passed, total)

    def required_tools(self, language: str) -> tuple[str, ...]:
        """See Verifier.required_tools. Raises MissingTool, and BadInput for a language that has no row."""
        name = parse_language(language) or language
        if name not in self.rows:
            raise BadInput(f"verifier {self.name} cannot judge {language}; it knows {', '.join(self.rows)}")
        return tuple(find_tool_path(tool) for tool in self.rows[name].tools)

    def fingerprint(self) -> dict[str, Any] | None:
        if self.mounts or self.python_packages or not type(self).__module__.startswith("haloforge."):
            return None  # mounts, packages and a custom subclass can all change unnoticed
        rows = [row.here() for row in self.rows.values()]
        tools: list[str] = []
        for row in rows:
            tools += row.tools
            if row.run:
                tools.append(row.run[0])
        tools += ["mold", "python3"]  # the linker, and the interpreter of checkers
        return {"level": self.level, "machine": platform.machine(), "tools": read_versions(tools)}

    def _build_and_run(self, language: Language, trial: _Trial, again: bool = False) -> None:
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

    def _builds_alone(self, language: Language, unit: Unit, trial: _Trial) -> bool:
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

    def cleanup(self) -> None:
        self.builder.close()
        self._projects.close()
        super().cleanup()

    def _after_build(self, test_sandbox: Sandbox, language: Language, warnings: bytes, trial: _Trial) -> None:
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
            trial.run_cases(partial(self._run_case, test_sandbox, language, trial))

    def _record_build_failure(self, built: BuildResult, failed_run: Outcome, trial: _Trial) -> None:
        if failed_run.ended_by == sandbox.VIOLATION:
            trial.end(r.VIOLATION, "the build did something that the sandbox forbids")
        elif failed_run.ended_by:
            trial.end(r.COMPILE_ERROR, f"the compiler {classify_ending(failed_run, self.builder.limits)[1]}")
            trial.metadata["ended_by"] = failed_run.ended_by
        else:
            trial.end(r.COMPILE_ERROR, "does not compile")
        trial.error = built.error or None

    def _run_harness(self, test_sandbox: Sandbox, language: Language, harness: HarnessProgram, trial: _Trial) -> None:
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

    def _check_beyond_proof(self, test_sandbox: Sandbox, harness: HarnessProgram, stdout: bytes, trial: _Trial) -> None:
        """Fail a trial whose tests have passed, if they skipped a part, or printed other than the task states."""
        task = trial.task
        status = details = ""
        if task.reference and not trial.reached.issuperset(self._try_reference(task).reached):
            status = r.TESTS_FAILED
            details = "a check in a callback or loop of the tests was not reached, which the reference reaches"
        elif task.tests_output is not None:
            printed = trial.secret.remove_proof(stdout, trial.passed).removesuffix(harness.last_line)
            status, details = self._compared(test_sandbox, Case("", task.tests_output), printed, trial)

        if status:
            trial.end(status, details)
            trial.passed = 0

    def _run_case(self, test_sandbox: Sandbox, language: Language, trial: _Trial, case: Case) -> tuple[str, str]:
        stdin = case.stdin.encode("utf-8", "surrogateescape")
        status, details, stdout = self._run(test_sandbox, language, stdin, trial)
        return (status, details) if status else self._compared(test_sandbox, case, stdout, trial)

    def _compared(self, test_sandbox: Sandbox, case: Case, stdout: bytes, trial: _Trial) -> tuple[str, str]:
        """Check an output. Return its failure status ("" if it is right) and details."""
        task = trial.task
        checker = self.checker(trial.task)
        if not checker:
            return compare_output(case, stdout, self.rule(task))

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

    def _run(self, test_sandbox: Sandbox, language: Language, stdin: bytes, trial: _Trial) -> tuple[str, str, bytes]:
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


def _casts_doubt_on_tests(task: Task, status: str) -> bool:
    """Whether a reference solution with this status suggests that right answers would fail too.

    A public set is graded on all its tasks, whatever its own solutions do.
    """
    is_in_slow_language = status == r.TIMEOUT and task.time_limit_s and not task.names_language
    was_not_tried = status in (r.UNKNOWN, r.NO_CODE)
    return not (task.graded_as or task.reference in task.other_references or is_in_slow_language or was_not_tried)


def _hide_secret(text: str, secret: str) -> str:
    """Remove the harness's random name from `text`, including its upper-case form, which prefixes test names."""
    return text.replace(secret.upper(), "").replace(secret, "driver")


@lru_cache(maxsize=256)  # a file of answers repeats the same project many times
def _explain_no_harness(
    language: Language, kind: str, files: tuple[tuple[str, str], ...], path: str, cmd: str, tests: str
) -> str:
    """Return the reason why the harness cannot call these tests, whatever the answer is; "" if it can."""
    project_files, path = place_answer("", dict(files), path, language.name)
    task = Task("", "", language.name, tests=tests, tests_kind=kind)
    main = SOURCE_FILES[language.name]
    program = Program(language.name, kind, "", tests, project_files, main, (), cmd=cmd, code_path=path, task=task)
    try:
        if language.drive:
            language.drive(program, HarnessSecret())
    except UnsupportedTests as e:
        return f"a project of an unsupported form: {e}" if kind == "files" else f"tests of an unsupported form: {e}"
    except MissingTool:  # reported when the tools are checked
        pass
    return ""
