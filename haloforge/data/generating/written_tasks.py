"""What all generators of tasks share: asking within a budget, the parts of a task, and the trial of its tests."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterable

from haloforge.core.errors import BadInput, RunStopped
from haloforge.core.records import INFRA_ERROR, PASSED, Task
from haloforge.data.audit import AuditFinding, audit
from haloforge.data.generating.backends import Backend, TokenBudget
from haloforge.judge.api.verdicts import Judge
from haloforge.model.server.replies import Reply
from haloforge.model.server.workers import run_workers

MUTANT_COUNT = 6
"""How many mutants of a solution its tests are run on."""
MIN_TEST_SCORE = 0.7
"""The share of wrong answers that the tests must reject. They must also reject every stock cheat."""
DUPLICATE = "nearly the same task is there already"
_PART_HEADING = re.compile(r"^#{1,4}[ \t]*\**(Task|Solution|Tests?)(?: \d+)?\**:?[ \t]*$", re.I | re.M)


async def ask_within_budget[Request](
    backend: Backend,
    prompts: Iterable[tuple[Request, str, str]],
    take: Callable[[Request, Reply], Awaitable[None]],
    budget: TokenBudget,
    at_once: int,
) -> None:
    """Ask an entered backend each (request, system prompt, question), and pass each reply to `take`."""

    async def work(prompt: tuple[Request, str, str]) -> None:
        if budget.is_used_up:
            return
        request, system, question = prompt
        reply = await backend.ask(system, question)
        budget.take(reply)
        await take(request, reply)

    await run_workers(prompts, work, at_once)


def split_parts(text: str) -> dict[str, str]:
    """Split a written task into its parts by their headings."""
    parts = {"task": "", "solution": "", "tests": ""}
    _, *pieces = _PART_HEADING.split(text)
    for heading, body in zip(pieces[::2], pieces[1::2], strict=True):
        parts["tests" if heading.lower() == "test" else heading.lower()] = body.strip()
    return parts


def audit_written_task(task: Task, judge: Judge) -> AuditFinding:
    """Return the finding on a task whose solution passes, and whose tests reject wrong answers.

    Raises:
        BadInput: with the reason for rejecting the task.
        RunStopped: the verifier failed, which is not the task's fault.
    """
    (finding,) = audit([task], judge, MUTANT_COUNT)
    verdict = finding.reference
    assert verdict is not None
    if verdict.status == INFRA_ERROR:
        raise RunStopped(f"a task was not verified: {verdict.error or verdict.details}; the same command continues")
    if verdict.status != PASSED:
        raise BadInput(f"the solution does not pass its tests: {verdict.status}, {verdict.details}")

    accepted_cheats = [weakness for weakness in finding.weaknesses if weakness.solves_nothing]
    has_low_score = finding.score is not None and finding.score < MIN_TEST_SCORE
    if accepted_cheats or has_low_score:
        worst = (accepted_cheats or finding.weaknesses)[0]
        raise BadInput(f"the tests are weak: they accept a wrong answer ({worst.description})")
    return finding
