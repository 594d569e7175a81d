"""Has a teacher write tasks from docs: `plan_from_docs` sends nothing, and `generate_from_docs` asks and checks."""

from __future__ import annotations

import asyncio
import os
import re
import shlex
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.files import hold_output
from haloforge.core.records import Task
from haloforge.core.secrecy import hide_secrets
from haloforge.data.docs.names import PublicName, infer_library, list_public_names
from haloforge.data.docs.reading import Section, read_docs
from haloforge.data.generating.backends import Backend, TokenBudget
from haloforge.data.generating.from_docs.checks import list_used_words, parse_written_task, verify_written_task
from haloforge.data.generating.from_docs.plan import (
    LARGE,
    Batch,
    RequestSize,
    Wish,
    group_wishes,
    has_features,
    plan_batches,
)
from haloforge.data.generating.from_docs.questions import SKIP, SYSTEM, Question, QuestionWriter, Subject, split_reply
from haloforge.data.generating.from_docs.store import Store
from haloforge.data.generating.written_tasks import DUPLICATE, ask_within_budget
from haloforge.data.grouping import group_tasks
from haloforge.judge.api.importers import parse_prompt
from haloforge.judge.api.tasks import format_prompt_row
from haloforge.judge.api.verdicts import Judge
from haloforge.judge.api.verifiers import suggest_definition
from haloforge.model.server.replies import CUT_OFF, Reply
from haloforge.progress.listeners import show_progress
from haloforge.progress.stages import Stage

NOTHING_TO_ASK = "the teacher found nothing to ask"
_LAST_PASS = -1
"""The number of the pass that asks for what stayed uncovered."""


@dataclass(frozen=True, slots=True)
class DocsPlan:
    """All that may be sent to the teacher."""

    paths: Sequence[Path]
    subject: Subject
    skipped: Sequence[Section]
    """The sections with nothing to ask, such as the licence. They are not sent."""
    size: RequestSize
    first_pass: Sequence[Question]
    later_passes: Sequence[Question]
    fills_gaps: bool
    """Whether a last pass asks once more for what stayed uncovered."""


@dataclass
class DocsOutcome:
    """The state of the output, including what earlier commands have written."""

    kept: int = 0
    new: int = 0
    """How many of the kept tasks this call has added."""
    rejected: Counter[str] = field(default_factory=Counter)
    failed_requests: Counter[str] = field(default_factory=Counter)
    """The requests on which the service failed, by reason."""
    open_requests: int = 0
    """How many requests still lack a reply, because of a failure or a limit. The next call sends them."""
    uncovered_sections: list[Section] = field(default_factory=list)
    unused_names: list[PublicName] = field(default_factory=list)


def plan_from_docs(
    paths: Sequence[str | Path],
    verifier_arguments: Mapping[str, Any],
    *,
    library: str | None = None,
    language: str | None = None,
    count: int | None = None,
    size: RequestSize = LARGE,
) -> DocsPlan:
    """Read the docs and the library's names, and word the requests. Raises BadInput or MissingTool.

    Args:
        verifier_arguments: as `Judge` takes them; they have the Python environment or the language's definition.
        library: its import name. Without it and `language`, it is the one that the docs' examples import.
        count: how many tasks to ask for at most. None asks for enough to cover the docs and to learn from.
    """
    if library and language:
        raise BadInput(f"both --library {library} and --language {language} are given; the docs are about one of them")

    all_sections = list(dict.fromkeys(read_docs(paths)))
    sections = [section for section in all_sections if has_features(section)]
    if not sections:
        raise BadInput(f"the docs have nothing to ask about, only {all_sections[0].title}; add those on usage")

    if language:
        subject = Subject(language, sections, command=_describe_command(language, verifier_arguments))
    else:
        library = library or infer_library(all_sections)
        if not all(part.isidentifier() for part in library.split(".")):
            raise BadInput(f"--library is {library!r}; expected the name that follows `import`")
        subject = Subject(library, sections, list_public_names(library, verifier_arguments))

    # Short docs can lead to the same question twice.
    writer = QuestionWriter(subject, size)
    batches = {writer.write(batch): batch for batch in plan_batches(sections, subject.names, size, count)}
    return DocsPlan(
        paths=[Path(path).expanduser() for path in paths],
        subject=subject,
        skipped=[section for section in all_sections if not has_features(section)],
        size=size,
        first_pass=[question for question, batch in batches.items() if batch.pass_number == 0],
        later_passes=[question for question, batch in batches.items() if batch.pass_number > 0],
        fills_gaps=count is None,
    )


def _describe_command(language: str, verifier_arguments: Mapping[str, Any]) -> str:
    """Return the command that runs a program, without this machine's folders."""
    definition = (verifier_arguments.get("languages") or {}).get(language)
    if definition is None:
        raise BadInput(f"--language {language} is not among the config's languages. {suggest_definition(language)}")

    commands = [definition[step] for step in ("build", "run") if definition.get(step)]
    words = [[os.path.basename(w) if os.path.isabs(w) else w for w in shlex.split(command)] for command in commands]
    return str(hide_secrets(" && ".join(map(" ".join, words)).replace("{file}", definition["file"])))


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
        generation = _Generation(plan, backend, judge, output, store, budget, at_once or backend.at_once, quiet)
        return asyncio.run(generation.run())


@dataclass
class _Generation:
    plan: DocsPlan
    backend: Backend
    judge: Judge
    output: Path
    store: Store
    budget: TokenBudget
    at_once: int
    quiet: bool
    outcome: DocsOutcome = field(default_factory=DocsOutcome)
    wishes: dict[str, Wish] = field(default_factory=dict)
    """The wishes of the passes so far, by id."""
    connection: AsyncExitStack | None = None

    async def run(self) -> DocsOutcome:
        try:
            await self._complete(self.plan.first_pass)

            declined = self._list_declined()
            await self._complete(
                [
                    question
                    for question in self.plan.later_passes
                    if any(wish.section not in declined for wish in question.wishes)
                ]
            )

            if self.plan.fills_gaps and not self.outcome.open_requests:
                await self._complete(self._write_gap_questions())
        finally:
            if self.connection:
                await self.connection.aclose()

        self.outcome.kept = len(self.store.kept)
        self.outcome.rejected = Counter(reason.partition(":")[0] for reason in self.store.reasons.values())
        self.outcome.uncovered_sections, self.outcome.unused_names = self._find_gaps()
        return self.outcome

    async def _complete(self, questions: Sequence[Question]) -> None:
        for question in questions:
            self.wishes |= {_name_wish(question, index): wish for index, wish in enumerate(question.wishes)}

        await self._ask([question for question in questions if question.id not in self.store.replies])
        answered = [question for question in questions if question.id in self.store.replies]
        self.outcome.open_requests += len(questions) - len(answered)
        await self._check(answered)

    async def _ask(self, questions: Sequence[Question]) -> None:
        if not questions or self.budget.is_used_up:
            return
        if self.connection is None:  # a local teacher is loaded once, and only if it is needed
            self.connection = AsyncExitStack()
            await self.connection.enter_async_context(self.backend)

        stage = Stage("ask the teacher", unit="requests", total=len(questions))

        async def take(question: Question, reply: Reply) -> None:
            if reply.is_answer:
                self.store.add_reply(question.id, reply, self.backend.model)
            else:
                self.outcome.failed_requests[reply.problem] += 1
            stage.done += 1

        async with show_progress(self.quiet, stage):
            prompts = [(question, SYSTEM, question.text) for question in questions]
            await ask_within_budget(self.backend, prompts, take, self.budget, self.at_once)

    async def _check(self, questions: Sequence[Question]) -> None:
        """Keep or reject each new task, in the plan's order: which duplicate stays must not depend on timing."""
        candidates = list(self._parse_new_tasks(questions))
        if not candidates:
            return

        kept = [parse_prompt(row) for row in self.store.kept.values()]
        groups = group_tasks([*kept, *(task for _, _, task in candidates)])
        kept_groups = set(groups[: len(kept)])

        slots = asyncio.Semaphore(self.judge.slots)

        async def verify(task: Task) -> float | None:
            async with slots:
                return await asyncio.to_thread(verify_written_task, task, self.plan.subject, self.judge)

        stage = Stage("check the tasks", unit="tasks", total=len(candidates))
        scores = [asyncio.create_task(verify(task)) for _, _, task in candidates]
        try:
            async with show_progress(self.quiet, stage):
                for (wish, text, task), group, score in zip(candidates, groups[len(kept) :], scores, strict=True):
                    try:
                        test_score = await score
                        if group in kept_groups:
                            raise BadInput(DUPLICATE)
                    except BadInput as e:
                        self.store.reject(wish, str(e), text)
                    else:
                        self._keep(wish, task, test_score)
                        kept_groups.add(group)
                        stage.solved += 1
                    stage.done += 1
        finally:
            for score in scores:
                score.cancel()
            await asyncio.gather(*scores, return_exceptions=True)

    def _parse_new_tasks(self, questions: Sequence[Question]) -> Iterator[tuple[str, str, Task]]:
        """Yield the wish's id, the text and the task of each that is well formed, and reject the others."""
        for question in questions:
            stored = self.store.replies[question.id]
            texts = split_reply(stored["reply"], len(question.wishes))
            for index in range(len(question.wishes)):
                wish = _name_wish(question, index)
                if wish in self.store.kept or wish in self.store.reasons:
                    continue

                text = texts.get(index, "")
                try:
                    if re.match(rf"\W*{SKIP}\b", text or stored["reply"]):
                        raise BadInput(NOTHING_TO_ASK)
                    if not text:
                        raise BadInput(stored["error"] or "the reply lacks the task")
                    if stored["error"] == CUT_OFF and index == max(texts) and not text.endswith("```"):
                        raise BadInput(CUT_OFF)
                    yield wish, text, parse_written_task(text, self.plan.subject)
                except BadInput as e:
                    self.store.reject(wish, str(e), text)

    def _keep(self, wish: str, task: Task, test_score: float | None) -> None:
        folder = self.output.resolve().parent
        metadata = {
            "source": self.store.replies[wish.partition("-")[0]]["teacher"],
            "docs": [os.path.relpath(path.resolve(), folder) for path in self.plan.paths],
            "sections": [section.title for section in self.wishes[wish].sections],
            "wish": wish,
            "test_score": test_score,
        }
        self.store.keep({**format_prompt_row(task), **metadata, "id": f"{self.plan.subject.name}-{wish}"})
        self.outcome.new += 1

    def _list_declined(self) -> set[Section | PublicName | None]:
        """List the sections and names of which the teacher has skipped every task."""
        skipped: set[Section | PublicName | None] = set()
        others: set[Section | PublicName | None] = set()
        for wish_id, wish in self.wishes.items():
            is_skipped = self.store.reasons.get(wish_id) == NOTHING_TO_ASK
            (skipped if is_skipped else others).update((wish.section, wish.name))
        return skipped - others

    def _find_gaps(self) -> tuple[list[Section], list[PublicName]]:
        """Return the sections without a kept task, and the names that no kept solution uses."""
        kept = [wish_id for wish_id in self.wishes if wish_id in self.store.kept]
        covered = {section for wish_id in kept for section in self.wishes[wish_id].sections}
        used = {word for wish_id in kept for word in list_used_words(self.store.kept[wish_id]["reference"])}
        subject = self.plan.subject
        return (
            [section for section in subject.sections if section not in covered],
            [name for name in subject.names if name.word not in used],
        )

    def _write_gap_questions(self) -> list[Question]:
        sections, names = self._find_gaps()
        declined = self._list_declined()
        homes = {wish.name: wish.section for wish in self.wishes.values()}
        wishes = [Wish(section) for section in sections if section not in declined]
        wishes += [Wish(homes.get(name), name) for name in names if name not in declined]

        writer = QuestionWriter(self.plan.subject, self.plan.size)
        return [writer.write(Batch(group, _LAST_PASS)) for group in group_wishes(wishes, self.plan.size)]


def _name_wish(question: Question, index: int) -> str:
    return f"{question.id}-{index + 1}"
