"""Asks a teacher each question once, within a budget, and counts what became of the tasks that it wrote."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from haloforge.core.paths import format_path
from haloforge.data.generating.backends import Backend, TokenBudget
from haloforge.data.generating.store import Store
from haloforge.data.generating.written_tasks import ask_within_budget
from haloforge.model.server.replies import Reply
from haloforge.progress.listeners import show_progress
from haloforge.progress.stages import Stage


class Question(Protocol):
    @property
    def id(self) -> str: ...
    @property
    def text(self) -> str: ...


@dataclass(frozen=True)
class Tally:
    """The state of the output, including what earlier commands have written."""

    kept: int = 0
    new: int = 0
    """How many of the kept tasks this command has added."""
    rejected: Counter[str] = field(default_factory=Counter)
    failed_requests: Counter[str] = field(default_factory=Counter)
    """The requests on which the service failed, by reason."""
    open_requests: int = 0
    """How many requests still lack a reply, because of a failure or a limit. The next command sends them."""

    def describe_tasks(self, output: Path) -> Iterator[str]:
        total = self.kept + self.rejected.total()
        share = self.kept / max(total, 1)
        yield f"{self.kept} of {total} tasks kept ({share:.0%}), {self.new} new: {format_path(output)}"
        for reason, count in self.rejected.most_common():
            yield f"not kept: {count} × {reason}"

    def describe_requests(self) -> Iterator[str]:
        for reason, count in self.failed_requests.most_common():
            yield f"no reply: {count} × {reason}"
        if self.open_requests:
            yield f"{self.open_requests} requests are left; the same command sends them"


@dataclass
class StoredTeacher:
    """Its replies go to the store. Close it with `aclose`."""

    backend: Backend
    store: Store
    budget: TokenBudget
    at_once: int | None = None
    quiet: bool = False
    hide: Callable[[str], str] = str
    """Applied to each question as it is sent."""
    open_requests: int = 0
    _failed_requests: Counter[str] = field(default_factory=Counter)
    _connection: AsyncExitStack | None = None

    async def ask[Asked: Question](self, system: str, questions: Sequence[Asked]) -> list[Asked]:
        """Send the questions that have no stored reply, and return all that have one now. Raises RunStopped."""
        missing = [question for question in questions if question.id not in self.store.replies]
        if missing and not self.budget.is_used_up:
            await self._send(system, missing)

        answered = [question for question in questions if question.id in self.store.replies]
        self.open_requests += len(questions) - len(answered)
        return answered

    async def _send(self, system: str, questions: Sequence[Question]) -> None:
        if self._connection is None:  # a local teacher is loaded once, and only if it is needed
            self._connection = AsyncExitStack()
            await self._connection.enter_async_context(self.backend)

        stage = Stage("ask the teacher", unit="requests", total=len(questions))

        async def take(question: Question, reply: Reply) -> None:
            if reply.is_answer:
                self.store.add_reply(question.id, reply, self.backend.model)
            else:
                self._failed_requests[reply.problem] += 1
            stage.done += 1

        async with show_progress(self.quiet, stage):
            prompts = [(question, system, self.hide(question.text)) for question in questions]
            await ask_within_budget(self.backend, prompts, take, self.budget, self.at_once or self.backend.at_once)

    async def aclose(self) -> None:
        if self._connection:
            await self._connection.aclose()

    def tally(self) -> Tally:
        kept = len(self.store.kept)
        rejected = Counter(reason.partition(":")[0] for reason in self.store.reasons.values())
        return Tally(kept, kept - self.store.kept_before, rejected, self._failed_requests, self.open_requests)
