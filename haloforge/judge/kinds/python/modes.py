"""Decides how a task's answers are judged, which follows from the task alone.

If it has a reference solution, that runs first. If it passes in two sandboxes ("split"), answers are judged that way
too, and otherwise in one process; the verdict's `trust` says which. Tasks without a reference are judged split, until
their tests hand over an object of their own or derive a class from the answer's. In either case, tests that affect the
answer through files or mocks get one process (shared_state.py). So do tests that import a library of the user's
environment, because only that library knows which of its objects are equal.
"""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Any

from haloforge.core import records as r
from haloforge.core.records import Answer, Task
from haloforge.judge.kinds.python import plan as plans
from haloforge.judge.kinds.python.loading import MISSING_LIBRARY_ADVICE
from haloforge.judge.kinds.python.plan import UnusableTests
from haloforge.judge.kinds.python.running import SuiteRunner
from haloforge.judge.kinds.python.runs import (
    IN_PROCESS,
    ONE_PROCESS_ADVICE,
    JudgingMode,
    SuiteRun,
)
from haloforge.judge.kinds.python.shared_state import explain_shared_state
from haloforge.judge.languages.python.assemble import grading
from haloforge.judge.profiles import get_profile
from haloforge.judge.verifiers.once import OncePerKey
from haloforge.judge.verifiers.references import ReferenceVerifier
from haloforge.judge.verifiers.trial import assemble_answer


class ModeFinder:
    """Finds each task's mode once. Thread-safe.

    Args:
        kind: the kind of the tests; None if it is to be found out.
        must_split: a task that needs one process gets no suite.
    """

    def __init__(self, verifier: ReferenceVerifier, runner: SuiteRunner, kind: str | None, must_split: bool) -> None:
        self._verifier = verifier
        self._runner = runner
        self._kind = kind
        self._must_split = must_split
        self._modes: OncePerKey[JudgingMode] = OncePerKey()

    def find(self, task: Task) -> JudgingMode:
        """Raises SandboxFault, MissingTool."""
        key = (
            task.id, task.text, task.tests, task.reference, tuple(task.files.items()), task.cmd, task.entry_point,
            task.in_process, task.origin.solution, task.tests_output, task.compare,
        )  # fmt: skip
        return self._modes.get(key, lambda: self._find_anew(task))

    def _find_anew(self, task: Task) -> JudgingMode:
        solution = task.origin.solution if get_profile(task.graded_as).is_checked else ""
        mode = self._choose_mode(replace(task, reference=task.reference or solution or None))
        if solution and not mode.suite:  # the dataset's own solution may be faulty, so try without it
            mode = self._choose_mode(task)
        return replace(mode, suite=None) if mode.trust == IN_PROCESS and self._must_split else mode

    def _choose_mode(self, task: Task) -> JudgingMode:
        """Plan the task's suite, and run its reference, if any, to choose between two sandboxes and one process."""
        reference = assemble_answer(Answer(task.reference, task), "python").code if task.reference else None
        program = assemble_answer(Answer("", task, True), "python")
        try:
            suite = plans.plan_suite(task, program.tests, program.names, reference, self._kind, self._runner.libraries)
            if task.tests_kind != "files":
                _check_entry_point(task, program.tests, reference)
        except UnusableTests as e:
            return JudgingMode(None, why_not=str(e))

        trial = JudgingMode(suite, required_marks=suite.certain, wildcards=_list_wildcards(task))
        if suite.keeps_output:  # the output is a check
            trial = replace(trial, min_checks=0)
        if task.in_process:
            why_not = "its row has in_process: true"
        else:
            why_not = explain_shared_state(task, suite, reference, self._runner.libraries.list_modules())
        if suite.libraries and not self._must_split:
            why_not = why_not or f"its tests use {suite.libraries[0]}, whose objects are no plain data"
        if reference is None:
            if not why_not and grading.makes_own_nodes(task):
                why_not = "its tests make nodes of their own classes, which are no plain data"
            return replace(trial, trust=IN_PROCESS, why_not=why_not) if why_not else trial

        # The reference defines what right answers may do.
        trial = replace(trial, kinds=None, hidden=None, wildcards=None, patched=None)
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
            why_not += f"; {MISSING_LIBRARY_ADVICE}"
        return JudgingMode(None, why_not=why_not)

    def _run_reference(self, code: str, task: Task, mode: JudgingMode) -> SuiteRun:
        assert mode.suite
        mode = replace(mode, suite=plans.mark_reassigned(mode.suite, code))
        set_fields = ("reached", "hidden", "changed", "indifferent", "patched")

        def record(cpu_s: float) -> tuple[dict[str, Any], bool]:
            run = self._runner.run_once(code, task, mode, cpu_s)
            lists = {name: list(getattr(run, name)) for name in set_fields}
            return vars(run) | lists | {"printed": ""}, run.status == r.PASSED

        fields = dict(self._verifier.run_reference((task, mode.trust), record, task.time_limit_s))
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
            patched=run.patched,
            min_checks=max(mode.min_checks, len(needed) if mode.suite.sites else len(run.passed)),
            reference_s=run.answers_cpu_s,
            tests_s=run.tests_cpu_s,
        )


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
