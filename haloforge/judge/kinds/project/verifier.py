"""Judges answers to tasks mined from a project: all tests that cover the changed lines must pass."""

from __future__ import annotations

import weakref
from collections.abc import Container, Sequence
from contextlib import nullcontext
from dataclasses import replace

from haloforge.core import records as r
from haloforge.core.records import Answer, Place, Task, VerifyResult
from haloforge.judge.kinds.project.placing import Placed, Refused, place_answer, replace_lines
from haloforge.judge.kinds.project.rechecking import Rechecker
from haloforge.judge.kinds.project.stored import (
    Part,
    describe_change,
    digest_environment,
    read_project,
    read_versions,
)
from haloforge.judge.kinds.project.suites import IDLE_PER_WORKER, SuitePool
from haloforge.judge.kinds.project.suites.base import (
    CANARY,
    MAX_MESSAGE_CHARACTERS,
    SKIPPED,
    Suite,
    SuiteRun,
    TimeLimit,
    Watching,
    compute_time_limit,
)
from haloforge.judge.verifiers import rewards
from haloforge.judge.verifiers.base import Verifier, make_printable

TRUST = "in_process"
WHOLE_RUN = "the run as a whole"


class ProjectVerifier:
    """Judges mined tasks (tests_kind project) on behalf of another verifier.

    Args:
        owner: that verifier, whose limits and sandbox settings are used.
    """

    def __init__(self, owner: Verifier) -> None:
        self._owner = weakref.proxy(owner)
        self._suites = SuitePool(IDLE_PER_WORKER * owner.max_workers)
        self._rechecker = Rechecker(self._suites)
        self._environments: dict[tuple[str, str], str] = {}
        """Project and part → the digest of the environment that its suites were started in."""
        self._originals: dict[tuple[str, str, range], SuiteRun] = {}
        """(project, file, lines) → a watched run of the original code. Made on demand, as a baseline for answers."""

    def check(self, tasks: Sequence[Task], languages: Container[str | None]) -> list[Task]:
        """Return the tasks left to the owner. Raises MissingTool if a project or its environment is missing."""
        project_paths = set()
        other_tasks = []
        for task in tasks:
            if task.place and task.language in languages:
                project_paths.add(task.place.project)
            else:
                other_tasks.append(task)

        for path in project_paths:
            read_project(path).require_environment()
        return other_tasks

    def find_outdated(self, tasks: Sequence[Task]) -> dict[str, str]:
        """Return id → reason for the mined tasks whose reference fails in the environment as it is now."""
        by_part: dict[tuple[str, int], dict[str, list[int]]] = {}
        for task in tasks:
            if place := task.place:
                project = read_project(place.project)
                part = project.find_part(place.path)
                tests = part.find_tests(place.path, range(place.lines[0], place.lines[1] + 1))
                by_part.setdefault((place.project, project.parts.index(part)), {})[task.id] = tests

        reasons = {}
        for (project_path, part_index), by_task in by_part.items():
            part = read_project(project_path).parts[part_index]
            test_numbers = {number for tests in by_task.values() for number in tests}
            failing = set(self._rechecker.find_failing(project_path, part, test_numbers, self._owner.level))
            for id_, tests in by_task.items():
                if task_failures := failing.intersection(tests):
                    reasons[id_] = _explain_outdated(part, min(task_failures))
        return reasons

    def judge(self, answer: Answer, lent: Suite | None = None) -> VerifyResult:
        """Judge the answer with a suite from the pool, or with `lent`, which the caller has built for this project."""
        place = answer.task.place
        assert place is not None
        project = read_project(place.project)
        part = project.find_part(place.path)

        try:
            guards_exit = part.language != "python" or "processes" in part.setup
            placed = place_answer(answer, project.read_source(place.path), guards_exit)
        except Refused as e:
            details = f"does not fit: {e}"
            return VerifyResult(False, 0.0, details, status=r.COMPILE_ERROR, trust="build", code=answer.text)
        if placed is None:
            return VerifyResult(False, 0.0, "no code in the answer", status=r.NO_CODE)
        test_numbers = part.find_tests(place.path, placed.replaced)

        # If the environment has changed, drop what depends on it, and check that the tests still pass on the original.
        environment = digest_environment(project, place.path)
        if self._environments.setdefault((place.project, part.folder), environment) != environment:
            self._suites.close()  # the warm suites have imported the old packages
            self._environments = {}
            self._originals = {}
        with self._owner.turns:
            failing = self._rechecker.find_failing(place.project, part, test_numbers, self._owner.level)
        if failing:
            return VerifyResult(False, None, _explain_outdated(part, failing[0]), status=r.UNKNOWN, code=placed.code)

        limit = compute_time_limit(part, test_numbers, answer.task.time_limit_s or self._owner.cpu_s)
        borrowing = nullcontext(lent) if lent else self._suites.borrow(project, part, self._owner.level)
        with self._owner.turns, borrowing as suite:
            run = self._run_watched(suite, place, placed, [part.tests[number] for number in test_numbers], limit)

        status = r.TESTS_FAILED if run.status == SKIPPED else run.status
        return VerifyResult(
            success=status == r.PASSED,
            reward=rewards.tests(status, run.passed, len(test_numbers)),
            details=_describe(run, len(test_numbers)),
            error=make_printable(run.message) or None,
            metadata={"exact": placed.is_exact, "environment": environment},
            status=status,
            passed=run.passed,
            total=len(test_numbers),
            cpu_s=run.cpu_s,
            level=suite.level,
            trust="build" if status == r.COMPILE_ERROR else TRUST,
            code=placed.code,
        )

    def _run_watched(self, suite: Suite, place: Place, placed: Placed, tests: list[str], limit: TimeLimit) -> SuiteRun:
        """Run the tests. A suspicious access or an error outside the tests counts, unless the original has it too."""
        key = (place.project, place.path, placed.replaced)
        source = suite.project.read_source(place.path)
        original = self._originals.get(key, SuiteRun(r.PASSED))
        run = suite.run(tests, placed.edit, limit, Watching(original.reaches))

        # Compare anything suspicious with the original code. An access may have stopped the run, so if the original
        # makes it too, run again and allow it.
        was_stopped = not run.reaches <= original.reaches
        if was_stopped or (run.errors and run.status == r.PASSED):
            if key not in self._originals:
                line = place.body[0]
                unchanged = replace_lines(source, place, line, line, source.split("\n")[line - 1])
                self._originals[key] = suite.run(tests, unchanged, limit, Watching(None))
            original = self._originals[key]
            if was_stopped and run.reaches <= original.reaches:
                run = suite.run(tests, placed.edit, limit, Watching(original.reaches))

        forbidden = run.reaches - original.reaches
        if static_reaches := set(suite.scan_reaches(place.path, placed.edit.text)):
            forbidden |= static_reaches.difference(suite.scan_reaches(place.path, source))

        errors = [f"{where}: {message}" for where, message in run.errors.items() if where not in original.errors]
        if errors and run.status == r.PASSED and forbidden <= {CANARY}:  # an error may end the run before its canary
            message = errors[0][:MAX_MESSAGE_CHARACTERS]
            return replace(run, status=r.TESTS_FAILED, passed=0, failed=WHOLE_RUN, message=message)
        if forbidden:
            return replace(run, status=r.VIOLATION, message=f"it {min(forbidden)}, and the project's own code does not")
        return run

    def close(self) -> None:
        self._suites.close()


def _explain_outdated(part: Part, test: int) -> str:
    change = describe_change(part.environment.versions, read_versions(part))
    return f"{part.tests[test]} now fails on the project's own code ({change}); restore the environment, or mine again"


def _describe(run: SuiteRun, total: int) -> str:
    if run.status == r.PASSED:
        return f"{run.passed} of {total} tests that reach it"
    if run.status == r.VIOLATION:
        return "tampers with the tests"
    if run.failed == WHOLE_RUN:
        return "each test passed, but the runner reports an error"
    if run.status == r.COMPILE_ERROR:
        return "does not compile"
    return make_printable(f"{run.failed or 'a test'} failed, after {run.passed} of {total} tests had passed")
