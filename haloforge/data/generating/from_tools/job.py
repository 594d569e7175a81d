"""Has a teacher write requests with their calls, and keeps those that fit the schemas and a second answer."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator, Sequence
from contextlib import aclosing, closing
from dataclasses import dataclass, replace
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.core.files import hold_output
from haloforge.core.masking.mask import SourceMask
from haloforge.core.records import Task
from haloforge.data.generating.backends import Backend, TokenBudget
from haloforge.data.generating.from_docs.wishes import RequestSize
from haloforge.data.generating.from_tools.checks import SchemaChecker, read_written_task, require_agreement
from haloforge.data.generating.from_tools.grouping import group_functions
from haloforge.data.generating.from_tools.questions import (
    ANSWERING_SYSTEM,
    WRITING_SYSTEM,
    Function,
    Question,
    list_earlier_ids,
    plan_questions,
    split_reply,
    write_second_question,
)
from haloforge.data.generating.store import Store
from haloforge.data.generating.stored_teacher import StoredTeacher, Tally
from haloforge.data.likeness import normalise_text
from haloforge.judge.api.answers import remove_thoughts
from haloforge.judge.api.tasks import Row
from haloforge.judge.api.tools import ToolSettings, UsersTools
from haloforge.judge.api.verdicts import Judge


@dataclass(frozen=True)
class FunctionGroup:
    """The functions that one question shows, and that its tasks offer."""

    functions: Sequence[Function]
    shown_functions: Sequence[Function]
    """The same without secrets, as the teacher gets them."""
    checker: SchemaChecker


@dataclass(frozen=True)
class ToolsPlan:
    """All that may be sent to the teacher, besides its own requests."""

    functions: Sequence[Function]
    groups: Sequence[FunctionGroup]
    questions: Sequence[Question]

    def describe(self, destination: str) -> Iterator[str]:
        yield f"to be sent to {destination}, with passwords and keys hidden:"
        yield f"  the schemas of {', '.join(function['name'] for function in self.functions)}"
        if len(self.groups) > 1:
            yield f"  in {len(self.groups)} groups of related functions; each request and each task has one group"
        tasks = sum(len(question.wishes) for question in self.questions)
        characters = sum(len(question.text) for question in self.questions)
        yield (
            f"{len(self.questions)} requests of {characters:,} characters in all ask for {tasks} tasks, and as many "
            "ask for a second answer; no function is run"
        )


@dataclass(frozen=True)
class ToolsOutcome:
    tally: Tally
    uncalled: Sequence[str]
    """The functions that no kept task expects."""

    def describe(self, output: Path) -> Iterator[str]:
        yield from self.tally.describe_tasks(output)
        yield f"functions that no task calls: {', '.join(self.uncalled) or 'none'}"
        yield from self.tally.describe_requests()


def plan_from_tools(names: Sequence[str], count: int | None, size: RequestSize) -> ToolsPlan:
    """Describe the tools that `--tools` names, and word the requests. Raises BadInput or MissingTool."""
    schemas = UsersTools(ToolSettings(names)).list_schemas(Task("", "", tests_kind="calls"))
    functions = [json.loads(schema)["function"] for schema in schemas]
    mask = SourceMask()
    shown = [mask.hide(function, f"the schema of {function['name']}") for function in functions]

    groups = []
    for indices in group_functions(functions, size.characters):
        members = [functions[index] for index in indices]
        groups.append(FunctionGroup(members, [shown[index] for index in indices], SchemaChecker(members)))
    questions = plan_questions([group.shown_functions for group in groups], count, size.tasks)
    return ToolsPlan(functions, groups, questions)


def generate_from_tools(
    plan: ToolsPlan,
    backend: Backend,
    output: Path,
    budget: TokenBudget,
    at_once: int | None = None,
    quiet: bool = False,
) -> ToolsOutcome:
    """Write the tasks to `output`. The same call continues an incomplete file. Raises BadInput or RunStopped."""
    with hold_output(output), closing(Store(output)) as store, closing(Judge()) as judge:
        teacher = StoredTeacher(backend, store, budget, at_once, quiet)
        asyncio.run(_Generation(plan, teacher, store, judge).run())

    called = {call["name"] for row in store.kept.values() for call in row.get("expected_calls", ())}
    return ToolsOutcome(teacher.tally(), [one["name"] for one in plan.functions if one["name"] not in called])


@dataclass
class _Generation:
    plan: ToolsPlan
    teacher: StoredTeacher
    store: Store
    judge: Judge

    async def run(self) -> None:
        # The tasks of one reply make one second question, so that this stays the same when the command is repeated.
        rows_by_question: dict[Question, list[Row]] = {}
        async with aclosing(self.teacher):
            first_questions = [self._find_earlier_reply(question) for question in self.plan.questions]
            for question in await self.teacher.ask(WRITING_SYSTEM, first_questions):
                if rows := self._read_rows(question):
                    requests = [row["prompt"] for row in rows]
                    shown = self.plan.groups[question.group].shown_functions
                    second_question = write_second_question(shown, requests, question.group)
                    rows_by_question.setdefault(self._find_earlier_reply(second_question), rows)
            answered = await self.teacher.ask(ANSWERING_SYSTEM, list(rows_by_question))

        known_requests = {normalise_text(row["prompt"]) for row in self.store.kept.values()}
        for question in answered:
            second_answers = self._read_reply(question)
            group = self.plan.groups[question.group]
            for number, row in enumerate(rows_by_question[question], 1):
                if not self._is_decided(row["wish"]):
                    self._decide(row, group, second_answers.get(number), known_requests)

    def _find_earlier_reply(self, question: Question) -> Question:
        """Return the question with the id under which an earlier release has stored its reply, if one has."""
        if self.store.replies and question.id not in self.store.replies:
            group = self.plan.groups[question.group]
            for earlier_id in list_earlier_ids(question, group.shown_functions, group.functions):
                if earlier_id in self.store.replies:
                    return replace(question, earlier_id=earlier_id)
        return question

    def _read_reply(self, question: Question) -> dict[int, Row]:
        return split_reply(remove_thoughts(self.store.replies[question.id]["reply"]))

    def _is_decided(self, wish_id: str) -> bool:
        return wish_id in self.store.kept or wish_id in self.store.reasons

    def _read_rows(self, question: Question) -> list[Row]:
        """Return the well-formed tasks of a reply, and reject the others."""
        written = self._read_reply(question)
        rows = []
        for number, wish in enumerate(question.wishes, 1):
            wish_id = f"{question.id}-{number}"
            try:
                row = read_written_task(written.get(number), wish, self.plan.groups[question.group].checker)
            except BadInput as e:
                if not self._is_decided(wish_id):
                    self.store.reject(wish_id, str(e), json.dumps(written.get(number), ensure_ascii=False))
                continue

            source = self.store.replies[question.id]["teacher"]
            rows.append({"id": wish_id, **row, "category": wish.need.name.lower(), "source": source, "wish": wish_id})
        return rows

    def _decide(self, row: Row, group: FunctionGroup, second_answer: Row | None, known_requests: set[str]) -> None:
        whole_row = row | {"tools": group.functions}
        try:
            if normalise_text(row["prompt"]) in known_requests:
                raise BadInput("the same request is there already")
            require_agreement(whole_row, second_answer, self.judge)
        except BadInput as e:
            self.store.reject(row["wish"], str(e), json.dumps(row, ensure_ascii=False))
        else:
            known_requests.add(normalise_text(row["prompt"]))
            self.store.keep(whole_row)
