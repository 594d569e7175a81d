"""Audits the tests of tasks: whether they accept the reference, and which wrong answers they accept too.

A model that is trained with weak tests learns to pass them, and not to solve the task. So the audit tries wrong
answers: mutants (small changes of the reference) and stock cheats. Not every mutant is wrong, so an accepted one counts
only if an input is found on which its result differs from the reference's.

A function of a project is called only by its tests. These must fail without it, and notice when it is wrong.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from typing import Any

from haloforge.core import records as r
from haloforge.core.escapes import quote_text
from haloforge.core.records import COMPILE_ERROR, PASSED, UNDECIDED, Answer, Task, VerifyResult
from haloforge.data.counterexamples import RUN_CPU_S, CounterexampleFinder
from haloforge.data.mining.gate import REFUSES_REFERENCE, Gate
from haloforge.data.mutants import MUTANT_COUNT, Mutant, list_cheats, list_mutants, list_stub_bodies, pick_evenly
from haloforge.judge.api.answers import (
    GAPS,
    NO_BODY,
    assemble_program,
    find_entry_points,
    find_function,
    find_functions,
    mask_literals,
    parse_python,
)
from haloforge.judge.api.tasks import BadRows, Layout, get_kind
from haloforge.judge.api.verdicts import Judge
from haloforge.judge.api.verifiers import OutputRunner, Verifier, find_unusable

MIN_SURVIVING_MUTANTS = 3
"""Tests count as too weak only after this many accepted mutants.

One or two may still be correct, such as another capacity, or `<` for `<=` in a maximum.
"""
TIME_MULTIPLE = 2
"""A mutant's time limit as a multiple of the reference's CPU time, because many mutants loop forever."""
_MAX_LISTED = 10
"""How many tasks with weak tests are listed."""


@dataclass(frozen=True, slots=True)
class Weakness:
    """A wrong answer that the tests accept."""

    description: str
    """How it differs from the reference."""
    input: str | None
    """An input on which it differs; None for a project's function, which only its tests call."""
    solves_nothing: bool = False
    """Whether the answer is a stock cheat or a stub."""


@dataclass(frozen=True, slots=True)
class AuditFinding:
    id: str
    reference: VerifyResult | None
    """The verdict on the task's reference, or None if it has none."""
    tried: int = 0
    """How many wrong answers were tried. Accepted mutants that no input tells from the reference are not counted."""
    weaknesses: tuple[Weakness, ...] = ()
    drop_reason: str = ""
    """Why a project's task should be left out, or ""."""
    passed_cheats: tuple[str, ...] = ()
    """Describes each stock cheat that passes, even if no input was found on which it is wrong."""

    @property
    def score(self) -> float | None:
        """The share of the wrong answers that the tests reject, or None if none was tried."""
        return 1 - len(self.weaknesses) / self.tried if self.tried else None


def check_auditable(tasks: Sequence[Task], judge: Judge, bad: BadRows) -> list[AuditFinding]:
    """Check the tasks that have a reference as `Judge.check` does, and return a finding for each that `bad` skips.

    No task is refused or skipped because its reference fails: that is what the audit must report.
    """
    with_reference = [task for task in tasks if task.reference]
    mined = [task for task in with_reference if get_kind(task).has_environment]
    judge.check(mined)  # given `bad`, it would drop the outdated ones

    # A task that a run would refuse is checked without its reference, to see whether that is the only reason.
    others = [task for task in with_reference if not get_kind(task).has_environment]
    with ThreadPoolExecutor(judge.slots) as pool:
        refusals = list(pool.map(judge.explain_unfit, others))
    to_check = [replace(task, reference=None) if why else task for task, why in zip(others, refusals, strict=True)]
    skipped = judge.check(to_check, bad)
    return [_make_untried_finding(task_id, reason) for task_id, reason in skipped.items()]


def _make_untried_finding(task_id: str, reason: str) -> AuditFinding:
    """Return the finding on a reference that cannot run here. It may be wrong, so it does not count as passing."""
    return AuditFinding(task_id, VerifyResult(False, None, reason, status=r.UNKNOWN))


def audit(
    tasks: Sequence[Task],
    judge: Judge,
    count: int = MUTANT_COUNT,
    on_finding: Callable[[AuditFinding], None] | None = None,
) -> list[AuditFinding]:
    """Judge each task's reference and its mutants, and return the findings in the order of the tasks.

    Args:
        count: the number of mutants per reference; with 0, only references are judged.
        on_finding: called with each finding as soon as it is ready, from any thread.
    """
    allow_weak = getattr(judge.verifier, "allow_weak", False)
    arguments = judge.verifier.created_with[1]
    installed = {name: arguments[name] for name in ("languages", "python_packages", "python") if name in arguments}
    runner = OutputRunner(judge.slots, allow_weak=allow_weak, **installed)
    unusable = find_unusable(tasks, max_workers=judge.slots, allow_weak=allow_weak)
    gate = Gate(judge.verify)

    def audit_one(task: Task) -> AuditFinding:
        if reason := unusable.get(task.id):
            finding = _make_untried_finding(task.id, reason)
        else:
            finding = _audit_task(task, judge, runner, count)

        verdict = finding.reference
        needs_gate = _is_cut_out(task) and count
        if needs_gate and verdict and verdict.status not in UNDECIDED:
            fault = gate.find_fault(task) if verdict.success else REFUSES_REFERENCE
            finding = replace(finding, drop_reason=fault)

        if on_finding is not None:
            on_finding(finding)
        return finding

    try:
        with ThreadPoolExecutor(judge.slots) as pool:
            return list(pool.map(audit_one, tasks))
    finally:
        runner.cleanup()


def _audit_task(task: Task, judge: Judge, runner: OutputRunner, count: int) -> AuditFinding:
    if not task.reference:
        return AuditFinding(task.id, None)

    kind = get_kind(task)
    if kind.language and kind.layout is None:  # a query, whose verifier catches wrong answers on changed data
        return AuditFinding(task.id, judge.verify(Answer(task.reference, task, as_it_stands=True)))
    if is_project_function(task):
        return _audit_project_function(task, judge, count)

    # The reference must pass first. It and the mutants are judged as a run judges answers.
    reference_verdict = judge.verify(Answer(task.reference, task))
    without_reference = replace(task, reference=None, time_limit_s=task.time_limit_s or RUN_CPU_S)
    if reference_verdict.status == r.UNKNOWN:
        # A run gives no verdicts on a task whose reference fails. As a mere answer, the reference shows how it fails.
        as_answer = judge.verify(Answer(task.reference, without_reference))
        return AuditFinding(task.id, reference_verdict if as_answer.success else as_answer)
    if reference_verdict.status != PASSED or not count or not can_mutate(task):
        return AuditFinding(task.id, reference_verdict)

    program = assemble_program(task.reference, without_reference)
    entry_point = "" if kind.layout is Layout.OUTSIDE else next(iter(find_entry_points(without_reference)), "")
    language = program.language or "python"
    mutants = [*pick_evenly(list_mutants(program.code, language), count)]
    if language == "python":
        mutants += list_cheats(without_reference, entry_point)

    # A mutant that passes is a weakness only if it can be shown to be wrong.
    tried = 0
    weaknesses = []
    passed_cheats = []
    finder = CounterexampleFinder(without_reference, program.code, language, entry_point, runner)
    for mutant in mutants:
        verdict = judge.verify(Answer(mutant.code, task, as_it_stands=True))
        if verdict.status != PASSED:
            tried += verdict.status not in UNDECIDED
            continue
        if mutant.solves_nothing:
            passed_cheats.append(mutant.description)
        differing_input = finder.find_input(mutant)
        if differing_input is not None:
            tried += 1
            weaknesses.append(Weakness(mutant.description, differing_input, mutant.solves_nothing))
    return AuditFinding(task.id, reference_verdict, tried, tuple(weaknesses), passed_cheats=tuple(passed_cheats))


def _audit_project_function(task: Task, judge: Judge, count: int) -> AuditFinding:
    reference_verdict = judge.verify(Answer(task.reference or "", task))
    if reference_verdict.status != PASSED or not count:
        return AuditFinding(task.id, reference_verdict)

    verdicts = list(judge_function_mutants(task, reference_verdict, judge.verifier, count))
    weaknesses = tuple(
        Weakness(mutant.description, None, mutant.solves_nothing) for mutant, accepted in verdicts if accepted
    )
    reason = "" if _is_cut_out(task) else explain_weak_tests(verdicts)
    return AuditFinding(task.id, reference_verdict, tried=len(verdicts), weaknesses=weaknesses, drop_reason=reason)


def can_mutate(task: Task) -> bool:
    """Whether inputs can be searched that tell a mutant from the reference: a program's, or a Python function's."""
    kind = get_kind(task)
    return kind.layout is Layout.OUTSIDE or kind.language == "python"


def _is_cut_out(task: Task) -> bool:
    """Whether the task was cut out of a larger source, as `data mine` does."""
    return bool(get_kind(task).locate(task))


def is_project_function(task: Task) -> bool:
    """Whether the task asks for one function of a project, or a part of one."""
    return _is_cut_out(task) or (get_kind(task).layout is Layout.PROJECT and bool(_find_head(task)))


def judge_function_mutants(
    task: Task, right: VerifyResult, verifier: Verifier, count: int = MUTANT_COUNT
) -> Iterator[tuple[Mutant, bool]]:
    """Yield each mutant that compiles, stubs first, with whether the tests accept it.

    Args:
        right: the verdict on the reference.
        count: how many mutants of the reference to try.
    """
    head = _find_head(task)
    language = task.language or "python"
    template = "{}\n    {}\n" if language == "python" else "{}{{ {} }}\n"
    bodies = [] if _is_cut_out(task) else list_stub_bodies(head, language)  # the gate tries a mined task's stubs
    stubs = [Mutant(template.format(head, body), description, solves_nothing=True) for description, body in bodies]
    body_mutants = [change for change in list_mutants(task.reference or "", language) if change.code.startswith(head)]

    task = replace(task, time_limit_s=max(r.REFERENCE_FLOOR_S, TIME_MULTIPLE * right.cpu_s, right.wall_s))
    for mutant in (*stubs, *pick_evenly(body_mutants, count)):
        status = verifier.judge_answer(Answer(mutant.code, task, as_it_stands=True)).status
        if status not in (COMPILE_ERROR, *UNDECIDED):
            yield mutant, status == PASSED


def explain_weak_tests(verdicts: Iterable[tuple[Mutant, bool]]) -> str:
    """Return why the tests are too weak for the function, or "". Consumes only as many verdicts as it needs."""
    unnoticed = tried = 0
    for mutant, accepted in verdicts:
        tried += 1
        if accepted and mutant.description == NO_BODY:
            return "its tests pass without it"
        if accepted and mutant.solves_nothing:
            return f"its tests accept a function that solves nothing: it {mutant.description}"
        if not accepted and not mutant.solves_nothing:
            return ""
        unnoticed += accepted
    if unnoticed >= MIN_SURVIVING_MUTANTS:
        return f"its tests notice no change of it: {unnoticed} were tried"
    return "" if tried else "no wrong function could be tried on its tests"


def _find_head(task: Task) -> str:
    """Return the reference up to the function's body, or "" if it is not a function in one of the task's files."""
    code = task.reference or ""
    language = task.language or "python"
    source = task.files.get(task.code_path or "", "")

    if _is_cut_out(task):
        return get_kind(task).split_reference(task)[0]

    if language in GAPS and GAPS[language] in source:
        functions = find_functions(mask_literals(code, language), language)
        return next((code[: span.item.brace] for span in functions if span.name == task.entry_point), "")

    module = parse_python(code) if language == "python" and source else None
    function = find_function(module, task.entry_point or "") if module else None
    if function is None:
        return ""

    # A decorated definition begins at its first decorator.
    decorators = getattr(function.body[0], "decorator_list", None)
    body_start = min(node.lineno for node in decorators or function.body)
    return "\n".join(code.split("\n")[: body_start - 1])


def make_finding_row(finding: AuditFinding) -> dict[str, Any]:
    reference = finding.reference
    row: dict[str, Any] = {
        "id": finding.id,
        "reference": reference.status if reference else None,
        "details": reference.details if reference else "there is no reference",
        "score": finding.score,
        "tried": finding.tried,
        "accepted": [{"change": weak.description, "differs_on": weak.input} for weak in finding.weaknesses],
    }
    if finding.drop_reason:
        row["not_held"] = finding.drop_reason
    return row


def describe_findings(findings: Sequence[AuditFinding]) -> Iterator[str]:
    """Yield lines that list the failing references, then the tasks with weak tests, weakest first."""
    judged = [(finding, finding.reference) for finding in findings if finding.reference]
    failed = [(finding, verdict) for finding, verdict in judged if not verdict.success]
    yield f"references: {len(judged) - len(failed)} of {len(judged)} pass their tests"
    for finding, verdict in failed:
        yield f"  {finding.id}: {verdict.status}, {verdict.details}"
    if len(judged) < len(findings):
        yield f"without a reference, and not tried: {len(findings) - len(judged)}"

    tried = [finding for finding in findings if finding.tried]
    weak = [finding for finding in tried if finding.weaknesses]
    weak.sort(key=lambda finding: finding.score or 0.0)
    if tried:
        tasks = "1 task" if len(weak) == 1 else f"{len(weak)} tasks"
        tried_count = sum(finding.tried for finding in tried)
        accepted_count = sum(len(finding.weaknesses) for finding in weak)
        yield f"wrong answers: {tried_count} were tried, and {accepted_count} of them accepted, by the tests of {tasks}"

    for finding in weak[:_MAX_LISTED]:
        first = finding.weaknesses[0]
        example = f"such as {first.description}"
        if first.input is not None:
            example += f" (wrong on {quote_text(first.input[:80])})"
        yield f"  {finding.id}: accepts {len(finding.weaknesses)} of {finding.tried}, {example}"
    if len(weak) > _MAX_LISTED:
        yield f"  and {len(weak) - _MAX_LISTED} more"
