"""Judges programs: finds an answer's language and code, and refuses the tasks that cannot be judged in it.

running.py then builds the program and runs its checks.
"""

from __future__ import annotations

import logging
import platform
import re
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache, partial
from typing import Any, NamedTuple

from haloforge.core import records as r
from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.escapes import quote_text
from haloforge.core.progress import log_progress
from haloforge.core.records import Answer, Task, VerifyResult
from haloforge.judge import compare
from haloforge.judge.answers.assemble import SOURCE_FILES, Program
from haloforge.judge.answers.assemble.gaps import place_answer
from haloforge.judge.answers.detect import languages_of, parse_language
from haloforge.judge.answers.extract import explain_no_code, extract_code
from haloforge.judge.kinds.program import checkers
from haloforge.judge.kinds.program.running import ProgramRunner, ProgramTrial
from haloforge.judge.kinds.project.verifier import ProjectVerifier
from haloforge.judge.languages.python.asked_libraries import list_asked_libraries, remove_libraries
from haloforge.judge.languages.python.build import make_python_row
from haloforge.judge.languages.python.libraries import Libraries
from haloforge.judge.tasks.writing import compute_content_digest
from haloforge.judge.verifiers import rewards
from haloforge.judge.verifiers.arguments import list_parameters
from haloforge.judge.verifiers.base import make_printable, refuse_answers
from haloforge.judge.verifiers.builds import Language, Probes, choosing
from haloforge.judge.verifiers.builds.own_languages import OwnLanguage, parse_languages, suggest_definition
from haloforge.judge.verifiers.builds.start_trial import StartTrial
from haloforge.judge.verifiers.harness import HarnessSecret, UnsupportedTests
from haloforge.judge.verifiers.once import OncePerKey
from haloforge.judge.verifiers.stub_trial import StubTrial, has_test_code
from haloforge.judge.verifiers.toolchain import find_tool_path, has_tool, read_versions
from haloforge.judge.verifiers.trial import assemble_answer

_log = logging.getLogger(__name__)

OTHER_REFERENCE_MULTIPLE = 2
"""The time limit is at least this multiple of another reference's time. It is the default of ICPC's package format."""
_IMPORT_STATEMENT = re.compile(r"^(?:#[ \t]*include|import|using|use|package)\b|\brequire\(", re.M)
_NONSENSE = (b"?!", b"-987654321\n")
_SIMILAR_LANGUAGE = {"c": "cpp", "cpp": "c"}


class _ReferenceRun(NamedTuple):
    cpu_s: float | None
    """CPU seconds of the reference solution's longest run; None if it does not pass."""
    fault: str = ""
    """Why its failure makes the task unusable, as a phrase that follows "which has"."""
    reached: Sequence[int] = ()
    """The parts of the tests that ran with it, and that every answer must reach."""


class ProgramVerifier(ProgramRunner):
    """Builds a program, runs it and compares its output. Subclasses define the languages and the rewards."""

    rows: Mapping[str, Language] = {}
    """Language → how it is built and run."""
    libraries = Libraries()
    """What Python programs may import besides the standard library."""
    own_languages: Mapping[str, OwnLanguage] = {}
    """The user's own languages, which are among the rows too."""

    def __init__(self, max_workers: int = 8, **common: Any) -> None:
        """
        Args:
            common: see ProgramRunner.
        """
        super().__init__(max_workers, **common)
        self._projects = ProjectVerifier(self)
        self._reference_runs: OncePerKey[_ReferenceRun] = OncePerKey()
        self._stub_trial = StubTrial(self, self._judge_stub)
        self._accepts_nonsense: OncePerKey[bool] = OncePerKey()
        self._started: OncePerKey[None] = OncePerKey()
        self._needs_no_answer: dict[tuple[str, str], bool] = {}
        """(language, digest of a task) → whether its tests build without an answer."""

    def take_libraries(self, libraries: Libraries) -> None:
        """Let Python programs import these. For subclasses that judge Python."""
        self.libraries = libraries
        self.rows = {**self.rows, **make_python_row(libraries)}

    def take_languages(self, languages: Mapping[str, Any] | None) -> None:
        """Also judge the languages of the setting `languages`. For subclasses that judge any language."""
        self.own_languages = parse_languages(languages)
        self.rows = {**self.rows, **{name: language.row for name, language in self.own_languages.items()}}

    def judge(self, answer: Answer) -> VerifyResult:
        if answer.task.place and answer.task.language in self.rows:
            return self._projects.judge(answer)
        result = self._stub_trial.confirm(answer.task, self._tried_in_all_forms(answer).result(self.reward))
        if result.status == r.PASSED and (unused := self._find_unused_libraries(result, answer.task)):
            return replace(result, metadata={**result.metadata, r.UNUSED_LIBRARY: ", ".join(unused)})
        return result

    def _find_unused_libraries(self, result: VerifyResult, task: Task) -> list[str]:
        """Return the Python libraries that the task asks for, if a right answer also passes without them."""
        if result.metadata.get("language") != "python":
            return []
        asked = list_asked_libraries(task, self.libraries.list_modules())
        if not asked:
            return []

        answer = Answer(remove_libraries(result.code, asked), replace(task, language="python"), as_it_stands=True)
        return asked if self._tried(answer).status == r.PASSED else []

    def _judge_stub(self, stub: Answer) -> VerifyResult:
        """Return a verdict with the run's stderr, which tells a crash of the tests from a failed check."""
        trial = self._tried(stub)
        return replace(trial.result(self.reward), error=make_printable(trial.stderr))

    def _tried_in_all_forms(self, answer: Answer) -> ProgramTrial:
        """Try an answer, and again if a guess about its language or its need of the prompt's code broke the build."""
        trial = self._tried(answer)
        if trial.status == r.COMPILE_ERROR and choosing.is_guessed(answer):
            trial = self._try_similar_language(trial, answer)
        elif trial.status == r.COMPILE_ERROR:
            trial = self._try_without_prompt(trial, answer)

        trial.details = _hide_secret(trial.details, trial.secret.name)
        trial.error = _hide_secret(trial.error, trial.secret.name) if trial.error else None
        return trial

    def _try_similar_language(self, first: ProgramTrial, answer: Answer) -> ProgramTrial:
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

    def _try_without_prompt(self, first: ProgramTrial, answer: Answer) -> ProgramTrial:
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

    def _tried(self, answer: Answer) -> ProgramTrial:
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
        trial = ProgramTrial(task, program, cases or (), total=total)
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
            self._apply_reference(trial)
            try:
                self._run_trial(language, trial)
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
            trial = ProgramTrial(task, assemble_answer(empty_answer, language.name), cpu_limit_s=self.cpu_s)
            with suppress(UnsupportedTests):  # reported when an answer is tried
                self._build_and_run(language, trial)
            self._needs_no_answer[key] = trial.status not in ("", r.COMPILE_ERROR)
        return self._needs_no_answer[key]

    def _apply_reference(self, trial: ProgramTrial) -> None:
        """Set what follows from the task's reference solution: the time limit, and the checks that must be reached."""
        task = trial.task
        reference = self._try_reference(task) if task.reference and task.has_checks else _ReferenceRun(None)
        trial.must_reach = reference.reached

        is_derived = reference.cpu_s is not None and not task.time_limit_s
        other_s = self._time_other_references(task, trial.program.language) if is_derived else 0.0
        trial.cpu_limit_s, derivation = self.choose_time_limit(
            task.time_limit_s, reference.cpu_s, OTHER_REFERENCE_MULTIPLE * other_s
        )
        trial.metadata |= derivation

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
            return _ReferenceRun(*self.run_reference((task,), partial(self._run_reference, task), task.time_limit_s))

        key = (task.id, task.reference, task.tests, task.tests_output, task.cases, task.cflags)
        return self._reference_runs.get(key, look_up)

    def _run_reference(self, task: Task, cpu_s: float) -> tuple[_ReferenceRun, bool]:
        """Judge the task's reference solution. Return how it fares, and whether it passes."""
        assert task.reference
        reference_task = replace(task, reference=None, time_limit_s=cpu_s)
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
        if not task.reference or not task.has_checks:
            return ""
        own_language = self.own_languages.get(language.name)
        is_installed = own_language.is_installed if own_language else all(map(has_tool, language.tools))
        return self._try_reference(task).fault if is_installed else ""

    def check(self, prompts: Sequence[Task]) -> None:
        refuse_answers(self.name, prompts)
        prompts = self._projects.check(prompts, self.rows)
        for name in self.own_languages.keys() & languages_of(prompts):
            self._try_language(self.own_languages[name], prompts)

        task_checkers = {checker for checker in map(self.checker, prompts) if checker}
        with ThreadPoolExecutor(self.max_workers) as pool:  # build the checkers in parallel; `refusal` reuses them
            list(pool.map(lambda checker: checkers.explain_refusal(checker, self.box, self.mounts), task_checkers))

        to_try = [task for task in prompts if task.reference or has_test_code(task) or self.checker(task)]
        with ThreadPoolExecutor(self.max_workers) as pool:  # likewise, run references and stubs
            list(log_progress(pool.map(self._explain_unfit, to_try), "tried the tests of", "tasks"))

        for task in log_progress(prompts, "checked", "tasks"):
            if reason := self._explain_unfit(task):
                raise BadInput(reason)

    def _try_tools(self, language: OwnLanguage) -> None:
        """Raise MissingTool if the tools are here, but cannot start. References would get the blame otherwise."""
        if language.is_installed:
            self._started.get((language.name, "tools"), self._make_start_trial(language).require_start)

    def _try_language(self, language: OwnLanguage, tasks: Sequence[Task]) -> None:
        """Like `_try_tools`, but also raise if the tools start and then fail whatever the program is."""
        self._try_tools(language)
        tasks = [task for task in tasks if language.name in languages_of([task]) and self.cases(task)]
        if language.is_installed and tasks:
            example = next((task for task in tasks if task.reference), tasks[0])
            self._started.get((language.name, "case"), partial(self._try_first_case, language, example))

    def _try_first_case(self, language: OwnLanguage, task: Task) -> None:
        case, *_ = self.cases(task) or ()
        try:
            self._make_start_trial(language).require_start(case.stdin.encode("utf-8", "surrogateescape"))
        except MissingTool:
            # An interpreter with one message for all errors looks broken too. A reference can show that it is not.
            has_passing_reference = task.reference and self._try_reference(task).cpu_s is not None
            if not has_passing_reference:
                raise

    def _make_start_trial(self, language: OwnLanguage) -> StartTrial:
        return StartTrial(language, self.box, self.builder.limits)

    def _explain_unfit(self, task: Task) -> str:
        """Return why answers to the task could not be judged, or ""."""
        rows = {name: self.rows[name] for name in languages_of([task]) if name in self.rows}
        flag_errors = [self.builder.explain_refused_flags(self.box, row, task) for row in rows.values()]
        if flag_errors and all(flag_errors):  # if the language is open, one compiler that accepts them is enough
            return f"prompt {quote_text(task.id)} has {flag_errors[-1]}"

        for language, row in rows.items():
            reason = self.refusal(task, row) or self._explain_untestable(task, language, row)
            if not reason and has_test_code(task) and all(map(has_tool, row.tools)):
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
            if row.name in self.own_languages:
                self._try_tools(self.own_languages[row.name])
        return level

    def refusal(self, task: Task, language: Language) -> str:
        """Return why the task cannot be judged in this language, as a phrase that follows "which has"; "" if it can."""
        has_cases = task.tests_kind == "stdio" or (not task.has_checks and self.cases(task))
        if language.name in self.own_languages and not has_cases:
            return (
                f"{f'tests_kind {task.tests_kind}' if task.has_checks else 'no tests'}, but a task in {language.name} "
                'needs cases of input and output: "tests": [{"input": "4", "output": "8"}]'
            )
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

    def reward(self, status: str, passed: int, total: int) -> float | None:
        return rewards.gcc(status, passed, total)

    def required_tools(self, language: str) -> tuple[str, ...]:
        """See Verifier.required_tools. Raises MissingTool, and BadInput for a language that has no row."""
        name = parse_language(language) or language
        if name not in self.rows:
            can_be_added = not parse_language(language) and "languages" in list_parameters(type(self))
            hint = f". {suggest_definition(name)}" if can_be_added else ""
            raise BadInput(f"verifier {self.name} cannot judge {language}; it knows {', '.join(self.rows)}{hint}")
        if name in self.own_languages:
            self.own_languages[name].require_files()
        return tuple(find_tool_path(tool) for tool in self.rows[name].tools)

    def fingerprint(self) -> dict[str, Any] | None:
        if self.mounts or self.libraries.packages or not type(self).__module__.startswith("haloforge."):
            return None  # mounts, packages and a custom subclass can all change unnoticed
        # A user's tools are never run outside a sandbox. Their files are stamped instead (verifiers/installed.py).
        rows = [row.here() for name, row in self.rows.items() if name not in self.own_languages]
        tools: list[str] = []
        for row in rows:
            tools += row.tools
            if row.run:
                tools.append(row.run[0])
        tools += ["mold", "python3"]  # the linker, and the interpreter of checkers
        return {"level": self.level, "machine": platform.machine(), "tools": read_versions(tools)}

    def cleanup(self) -> None:
        self._projects.close()
        super().cleanup()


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
