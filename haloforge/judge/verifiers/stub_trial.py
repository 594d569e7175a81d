"""Finds test code that cannot reject an answer, such as tests that only print "FAIL". Such tests pass no answer.

The tests are run on stubs, which keep an answer's signatures and return constants (answers/stubs.py). One stub that a
check rejects shows that the tests can fail. A stub that does not build, or on which the tests crash, shows nothing.

The signatures come from the task's reference, or else from its prompt, so a run can refuse the task before it starts.
If that decides nothing, the tests' text must show a way to fail, and the stubs of each passing answer are tried.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from haloforge.core import records as r
from haloforge.core.progress import log_progress
from haloforge.core.records import Answer, Task, VerifyResult
from haloforge.judge.answers.assemble import find_entry_points
from haloforge.judge.answers.assemble.parts import list_called_names
from haloforge.judge.answers.lexing import find_identifiers, mask_literals
from haloforge.judge.answers.names import Declared, list_declared
from haloforge.judge.answers.stubs import Stubs, find_stubbing, write_stubs
from haloforge.judge.kinds import get_kind
from haloforge.judge.kinds.record import Layout
from haloforge.judge.languages.record import Stubbing
from haloforge.judge.verifiers.base import Verifier
from haloforge.judge.verifiers.builds import find_begun_code
from haloforge.judge.verifiers.once import OncePerKey
from haloforge.judge.verifiers.reference_runs import run_reference_once
from haloforge.judge.verifiers.trial import assemble_answer

CANNOT_FAIL = (
    "tests that cannot fail, not even for functions that only return constants. Let them assert, or exit with an error "
    'code; if they print their results, state the right ones in "expected_output"'
)
_STANDARD_INCLUDE = re.compile(r"#\s*include\s*<(?:\w+(?:\.h)?|bits/.*)>")


class _Finding(NamedTuple):
    can_fail: bool | None = None
    """None if no stub has decided it."""
    fault: str = ""
    """Why no answer can be judged at all, if a stub has shown that."""


class StubTrial:
    """Tries the tests of one verifier's tasks on stubs, once for each task. Thread-safe."""

    def __init__(self, verifier: Verifier, judge: Callable[[Answer], VerifyResult]) -> None:
        """`judge` gives the verifier's verdict without this trial."""
        self._verifier = verifier
        self._judge = judge
        self._findings: OncePerKey[_Finding] = OncePerKey()

    def explain_unusable(self, task: Task, language: str) -> str:
        """Return why the task's tests pass no answer, as a phrase that follows "which has"; "" if nothing shows it."""
        stubbing = find_stubbing(language)
        if not stubbing or not has_test_code(task):
            return ""
        finding = self._try_task(task, language, stubbing)
        can_fail = _has_way_to_fail(task, language, stubbing) if finding.can_fail is None else finding.can_fail
        return finding.fault or ("" if can_fail else CANNOT_FAIL)

    def find_unusable(self, tasks: Sequence[Task], language: str) -> dict[str, str]:
        """Try the tasks in parallel. Return id → reason for those whose tests pass no answer."""
        with ThreadPoolExecutor(self._verifier.max_workers) as pool:
            reasons = pool.map(partial(self.explain_unusable, language=language), tasks)
            found = zip(tasks, log_progress(reasons, "tried the tests of", "tasks"), strict=True)
            return {task.id: f"it has {reason}" for task, reason in found if reason}

    def confirm(self, task: Task, result: VerifyResult) -> VerifyResult:
        """Return the verdict, or `unknown` if the tests cannot fail. Only a failure that they did report stays."""
        language = result.metadata.get("language", "")
        stubbing = find_stubbing(language)
        if result.status in (*r.UNDECIDED, r.NO_CODE, r.TESTS_FAILED) or not stubbing or not has_test_code(task):
            return result

        reason = self.explain_unusable(task, language)
        if not reason and result.status == r.PASSED and self._try_task(task, language, stubbing).can_fail is None:
            reason = CANNOT_FAIL if self._try_answer(result.code, task, language, stubbing).can_fail is False else ""
        if not reason:
            return result
        return VerifyResult(False, None, f"the task has {reason}", status=r.UNKNOWN, code=result.code)

    def _try_task(self, task: Task, language: str, stubbing: Stubbing) -> _Finding:
        """Try stubs of the task's reference, or of what its prompt asks for. Each machine does so only once."""

        def run() -> tuple[_Finding, bool]:
            finding = self._run(_write_stubs_of_task(task, language, stubbing), task, language, stubbing)
            return finding, not finding.fault

        def look_up() -> _Finding:
            return _Finding(*run_reference_once(self._verifier, (task, language, "stubs"), run))

        return self._findings.get(_identify(task, language), look_up)

    def _try_answer(self, code: str, task: Task, language: str, stubbing: Stubbing) -> _Finding:
        """Try the stubs of an answer. Answers that give the tests the same functions share one trial.

        Stubs that all pass say nothing about other answers: this one may return a type that equals everything.
        """
        stubs = write_stubs(code, _join_tests(task), language, stubbing)
        if not stubs.tested:
            return _Finding()
        key = (_identify(task, language), stubs.tested, stubs.are_complete, len(stubs.codes))
        run = partial(self._run, stubs, task, language, stubbing)
        return self._findings.get(key, run, keep=lambda finding: finding.can_fail is not False)

    def _run(self, stubs: Stubs, task: Task, language: str, stubbing: Stubbing) -> _Finding:
        has_passed = False
        for code in stubs.codes:
            result = self._judge(Answer(code, replace(task, language=language), as_it_stands=True))
            if result.status == r.UNKNOWN:
                return _Finding(fault=result.details.removeprefix("the task has "))

            message = f"{result.details} {result.error}"
            lacks_name = stubbing.missing_name and re.search(stubbing.missing_name, message)
            if lacks_name or result.status in (r.COMPILE_ERROR, r.NO_CODE):
                break  # the next stub has the same signatures
            if result.status == r.TESTS_FAILED and not re.search(stubbing.crash, message):
                return _Finding(can_fail=True)
            has_passed |= result.status == r.PASSED
        return _Finding(can_fail=False if has_passed and stubs.are_complete else None)


def has_test_code(task: Task) -> bool:
    """Whether test code alone decides the task's verdicts. A mined task's tests were tried when it was made."""
    layout = get_kind(task).layout
    is_code = layout is Layout.PROJECT or (layout not in (None, Layout.UNTESTED) and bool(task.tests))
    return is_code and task.tests_output is None


def _has_way_to_fail(task: Task, language: str, stubbing: Stubbing) -> bool:
    tests = _STANDARD_INCLUDE.sub("", f"{find_begun_code(task, language)}\n{_join_tests(task)}")
    if not stubbing.runs_uncalled_tests and not task.graded_as:  # a public set is graded on all its tasks
        mentions = Counter(re.findall(r"[\w$]+", tests))
        for declared in list_declared(task.tests, language):
            if _is_uncalled_function(declared, mentions, stubbing):
                tests = tests.replace(declared.text, "")
    return bool(re.search(stubbing.ways_to_fail, mask_literals(tests, language)))


def _is_uncalled_function(declared: Declared, mentions: Counter[str], stubbing: Stubbing) -> bool:
    functions = stubbing.find_functions(declared.text)
    return any(function.name in declared.names and mentions[function.name] == 1 for function in functions)


def _write_stubs_of_task(task: Task, language: str, stubbing: Stubbing) -> Stubs:
    """Return the reference's stubs if the tests name a function of it, and else those of an answer with no code."""

    def write(text: str) -> Stubs:
        return write_stubs(assemble_answer(Answer(text, task), language).code, _join_tests(task), language, stubbing)

    if task.reference and (stubs := write(task.reference)).tested:
        return stubs
    return replace(write(_write_empty_answer(task, language, stubbing)), are_complete=True)


def _write_empty_answer(task: Task, language: str, stubbing: Stubbing) -> str:
    """Return an answer with the functions that the prompt asks for and the tests call, but without their bodies."""
    if find_begun_code(task, language):
        return f"    {stubbing.no_body}\n"

    tests = _join_tests(task)
    called = list_called_names(mask_literals(tests, language))
    in_prompt = find_identifiers(f"{task.text} {task.entry_point}")
    names = [name for name in called if name in in_prompt] or find_entry_points(task)
    names = names or list_called_names(task.text) or ["answer"]
    return f"```{language}\n{stubbing.declare(names, task.text, tests)}\n```"


def _join_tests(task: Task) -> str:
    return "\n".join([task.tests, *(text for path, text in task.files.items() if path != task.code_path)])


def _identify(task: Task, language: str) -> tuple[object, ...]:
    return (language, task.text, task.tests, task.reference, task.cflags, task.cmd, *task.files.items())
