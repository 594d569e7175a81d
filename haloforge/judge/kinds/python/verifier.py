"""Python answers with tests: tests and answer run in separate sandboxes, and only plain data passes between them.

modes.py decides how a task's answers are judged, and running.py runs its tests on one of them.

Terms of this package, besides the fields of plan.Suite and of the classes in runs.py:

    plan       finding out from the task alone how its tests are run (plan/)
    suite      the task's tests, ready to run: the result of the plan
    mode       how answers to one task are judged: the suite, and what the reference solution showed
    run        the result of running the tests on one answer
    mark       the number of a check in the tests, reported by code inserted after the check (marks.py)
    label      a value's name in messages, which is the expression that produced it: `Stack().pop()`
"""

from __future__ import annotations

import os
import platform
import sys
import weakref
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import cache
from importlib.metadata import PackageNotFoundError, version
from typing import Any

from haloforge.core import records as r
from haloforge.core.errors import BadInput
from haloforge.core.progress import log_progress
from haloforge.core.records import Answer, Task, VerifyResult
from haloforge.judge import sandbox
from haloforge.judge.answers.assemble import Program
from haloforge.judge.answers.detect import parse_language
from haloforge.judge.answers.extract import explain_no_code
from haloforge.judge.kinds import get_kind
from haloforge.judge.kinds.project.verifier import ProjectVerifier
from haloforge.judge.kinds.python import plan as plans
from haloforge.judge.kinds.python.modes import ModeFinder
from haloforge.judge.kinds.python.plan import PYTEST
from haloforge.judge.kinds.python.running import SuiteRunner
from haloforge.judge.kinds.python.runs import IN_PROCESS, SPLIT, JudgingMode, SuiteRun
from haloforge.judge.languages.python.asked_libraries import list_asked_libraries, remove_libraries
from haloforge.judge.languages.python.libraries import Libraries
from haloforge.judge.sandbox import Limits
from haloforge.judge.tasks.bad_rows import EarlyNotice
from haloforge.judge.verifiers import rewards
from haloforge.judge.verifiers.base import format_reasons, make_printable, refuse_answers
from haloforge.judge.verifiers.references import ReferenceVerifier
from haloforge.judge.verifiers.stub_trial import StubTrial
from haloforge.judge.verifiers.trial import assemble_answer


class PythonTests(ReferenceVerifier):
    """Judges Python answers by the task's tests. This class finds out the kind of the tests; subclasses fix it."""

    name = "python"
    kind: str | None = None

    def __init__(
        self,
        max_workers: int = 8,
        *,
        trust: str = "auto",
        python_packages: Sequence[str] = (),
        python: str | None = None,
        **common: Any,
    ) -> None:
        """Create the verifier.

        Args:
            trust: what happens to a task that needs one process for tests and answer. "auto" judges it that way, and
                "split" refuses it.
            python_packages: pip names of the packages that answers and tests may import besides the standard library.
            python: a virtual or conda environment, or a project with one, in which they run instead.
            common: see ReferenceVerifier.
        """
        super().__init__(max_workers, **common)
        if trust not in ("auto", SPLIT):
            raise BadInput(f"verifier {self.name}: trust is {trust!r}; expected auto or split")

        self.trust = trust
        self.libraries = Libraries(tuple(python_packages), python)

        self._runner = SuiteRunner(self, self.libraries)
        self._modes = ModeFinder(self, self._runner, self.kind, must_split=trust == SPLIT)
        weakref.finalize(self, self._runner.idle_sandboxes.close)
        self._projects = ProjectVerifier(self)
        self._stub_trial = StubTrial(self, self._judge_by_tests)
        self._has_checked_packages = False
        """Whether `prepare` has seen that sandboxes can import the packages."""
        self._has_given_notice = False
        """Whether a bad task was already reported early. The full search for bad tasks checks the same ones again."""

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

        cpu_s, limit_metadata = self.choose_time_limit(task.time_limit_s, mode.reference_s)
        run = self._runner.run(program.code, task, mode, cpu_s)
        if run.needs_one_process and not mode.kinds:  # with a reference that passes split, the answer is to blame
            if self.trust == SPLIT:
                return self._result(SuiteRun(r.UNKNOWN, f"{run.details}, and verifier.trust is split"), program)
            mode = replace(mode, trust=IN_PROCESS, why_not=run.details)
            run = self._runner.run(program.code, task, mode, cpu_s)
        if run.was_idle:  # either the program or a busy machine is to blame, so run it once more
            rerun = self._runner.run(program.code, task, mode, cpu_s)
            run = replace(rerun, cpu_s=run.cpu_s + rerun.cpu_s)

        assert mode.suite
        metadata = {"language": "python", "tests": mode.suite.kind, **limit_metadata}
        if run.was_idle:
            metadata["ended_by"] = sandbox.WALL_LIMIT
        if run.stopped_sharing:
            metadata["stopped_sharing"] = True
        if mode.trust == IN_PROCESS:
            metadata["not_split"] = mode.why_not
        if run.status == r.PASSED and (unused := self._find_unused_libraries(program.code, task, mode, cpu_s)):
            metadata[r.UNUSED_LIBRARY] = ", ".join(unused)
        return self._result(run, program, mode, metadata)

    def _find_unused_libraries(self, code: str, task: Task, mode: JudgingMode, cpu_s: float) -> list[str]:
        """Return the libraries that the task asks for, if a right answer also passes without them."""
        asked = list_asked_libraries(task, self.libraries.list_modules())
        if not asked:
            return []

        # In two sandboxes the tests keep their library, and cannot lend its objects to the answer.
        assert mode.suite
        split_mode = replace(mode, trust=SPLIT, suite=plans.mark_reassigned(mode.suite, code))
        run = self._runner.run_once(remove_libraries(code, asked), task, split_mode, cpu_s)
        return asked if run.status == r.PASSED else []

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
        return self._modes.find(task)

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
        flavours = self._runner.find_flavours(self.kind)
        if self.libraries != Libraries() and not self._has_checked_packages:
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
        packages = () if self.libraries.environment else sandbox.packages(self.libraries.packages)
        return {
            "level": self.level,
            "machine": platform.machine(),
            "python": sys.version,
            "pytest": pytest_version(),
            "packages": [os.path.basename(path) for path in packages if path.endswith(".dist-info")],
        }

    def cleanup(self) -> None:
        self._runner.idle_sandboxes.close()
        self._projects.close()
        super().cleanup()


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
