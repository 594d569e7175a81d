"""Sends a plan's requests to the teacher, and keeps the tasks that pass the checks.

There are three rounds: one pass over all of the docs, the later passes, and one more for what stayed uncovered.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Sequence
from contextlib import aclosing, closing
from dataclasses import dataclass, field
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.core.files import hold_output
from haloforge.core.records import Task
from haloforge.data.docs.names import PublicName
from haloforge.data.docs.reading import Section
from haloforge.data.generating.backends import Backend, TokenBudget
from haloforge.data.generating.from_docs.checks import Duplicates, parse_written_task, verify_written_task
from haloforge.data.generating.from_docs.coverage import Coverage
from haloforge.data.generating.from_docs.plan import DocsPlan
from haloforge.data.generating.from_docs.questions import SYSTEM, Question, QuestionWriter, split_reply
from haloforge.data.generating.from_docs.wishes import Batch, Wish, group_wishes
from haloforge.data.generating.store import Store
from haloforge.data.generating.stored_teacher import StoredTeacher, Tally
from haloforge.judge.api.importers import parse_prompt
from haloforge.judge.api.tasks import format_prompt_row
from haloforge.judge.api.verdicts import Judge
from haloforge.model.server.replies import CUT_OFF
from haloforge.progress.listeners import show_progress
from haloforge.progress.stages import Stage

_LAST_PASS = -1
"""The number of the pass that asks for what stayed uncovered."""


@dataclass
class DocsOutcome:
    """The state of the output, including what earlier commands have written."""

    tally: Tally = field(default_factory=Tally)
    uncovered_sections: list[Section] = field(default_factory=list)
    unused_names: list[PublicName] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class _Candidate:
    """A well-formed task that has not been run yet."""

    wish_id: str
    text: str
    """The task as the teacher wrote it."""
    task: Task
    teacher: str


def generate_from_docs(
    plan: DocsPlan,
    backend: Backend,
    judge: Judge,
    output: Path,
    budget: TokenBudget,
    at_once: int | None = None,
    quiet: bool = False,
) -> DocsOutcome:
    """Write the tasks to `output`. The same call continues an incomplete file.

    Raises:
        BadInput, MissingTool: before anything is sent.
        RunStopped: the service or the verifier failed.
    """
    judge.verifier.prepare(["python" if plan.subject.is_library else plan.subject.name])
    with hold_output(output), closing(Store(output)) as store:
        teacher = StoredTeacher(backend, store, budget, at_once, quiet)
        if plan.earlier and _count_replies(plan.earlier, store) > _count_replies(plan, store):
            plan = plan.earlier
            teacher.hide = plan.mask.hide_again  # that plan's masking has missed some secrets
        return asyncio.run(_Generation(plan, teacher, judge, output, store, quiet).run())


def _count_replies(plan: DocsPlan, store: Store) -> int:
    return sum(question.id in store.replies for question in (*plan.first_pass, *plan.later_passes))


@dataclass
class _Generation:
    plan: DocsPlan
    teacher: StoredTeacher
    judge: Judge
    output: Path
    store: Store
    quiet: bool
    outcome: DocsOutcome = field(default_factory=DocsOutcome)
    wishes: dict[str, Wish] = field(default_factory=dict)
    """The wishes of the rounds so far, by id."""

    async def run(self) -> DocsOutcome:
        coverage = Coverage(self.plan.subject, self.wishes, self.store)
        async with aclosing(self.teacher):
            await self._complete(self.plan.first_pass)

            declined = coverage.find_declined()
            later = self.plan.later_passes
            await self._complete([one for one in later if any(wish.section not in declined for wish in one.wishes)])

            if self.plan.fills_gaps and not self.teacher.open_requests:
                writer = QuestionWriter(self.plan.subject, self.plan.size)
                groups = group_wishes(coverage.list_missing_wishes(), self.plan.size)
                await self._complete([writer.write(Batch(group, _LAST_PASS)) for group in groups])

        self.outcome.tally = self.teacher.tally()
        self.outcome.uncovered_sections = coverage.list_uncovered_sections()
        self.outcome.unused_names = coverage.list_unused_names()
        return self.outcome

    async def _complete(self, questions: Sequence[Question]) -> None:
        for question in questions:
            self.wishes.update(zip(question.wish_ids, question.wishes, strict=True))

        answered = await self.teacher.ask(SYSTEM, questions)
        await self._check([candidate for question in answered for candidate in self._parse_new_tasks(question)])

    def _parse_new_tasks(self, question: Question) -> list[_Candidate]:
        """Return the reply's well-formed tasks that have not been checked yet, and reject the others."""
        stored = self.store.replies[question.id]
        texts = split_reply(stored["reply"], len(question.wishes))
        candidates = []
        for index, wish_id in enumerate(question.wish_ids):
            if wish_id in self.store.kept or wish_id in self.store.reasons:
                continue

            text = texts.get(index, "")
            try:
                if not text:
                    raise BadInput(stored["error"] or "the reply lacks the task")
                if stored["error"] == CUT_OFF and index == max(texts) and not text.endswith("```"):
                    raise BadInput(CUT_OFF)
                task = parse_written_task(text, self.plan.subject)
                candidates.append(_Candidate(wish_id, text, task, stored["teacher"]))
            except BadInput as e:
                self.store.reject(wish_id, str(e), text)
        return candidates

    async def _check(self, candidates: Sequence[_Candidate]) -> None:
        """Keep or reject each task, in the plan's order: which duplicate stays must not depend on timing."""
        if not candidates:
            return
        duplicates = Duplicates([parse_prompt(row) for row in self.store.kept.values()])
        slots = asyncio.Semaphore(self.judge.slots)

        async def verify(task: Task) -> float | None:
            async with slots:
                return await asyncio.to_thread(verify_written_task, task, self.plan.subject, self.judge)

        stage = Stage("check the tasks", unit="tasks", total=len(candidates))
        scores = [asyncio.create_task(verify(candidate.task)) for candidate in candidates]
        try:
            async with show_progress(self.quiet, stage):
                for candidate, score in zip(candidates, scores, strict=True):
                    try:
                        test_score = await score
                        duplicates.add_or_refuse(candidate.task)
                    except BadInput as e:
                        self.store.reject(candidate.wish_id, str(e), candidate.text)
                    else:
                        self._keep(candidate, test_score)
                        stage.solved += 1
                    stage.done += 1
        finally:
            for score in scores:
                score.cancel()
            await asyncio.gather(*scores, return_exceptions=True)

    def _keep(self, candidate: _Candidate, test_score: float | None) -> None:
        folder = self.output.resolve().parent
        metadata = {
            "id": f"{self.plan.subject.name}-{candidate.wish_id}",
            "source": candidate.teacher,
            "docs": [os.path.relpath(path.resolve(), folder) for path in self.plan.paths],
            "sections": [section.title for section in self.wishes[candidate.wish_id].sections],
            "wish": candidate.wish_id,
            "test_score": test_score,
        }
        self.store.keep(format_prompt_row(candidate.task) | metadata)
