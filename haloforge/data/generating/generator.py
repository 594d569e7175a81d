"""Asks a model for tasks with solutions and tests, and keeps those that pass, have strong tests, and are new."""

from __future__ import annotations

import asyncio
import itertools
import logging
import re
from collections import Counter
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.files import RowFile, hold_output
from haloforge.core.ownership import has_rows_with, require_own_file
from haloforge.data.generating.backends import Backend, TokenBudget
from haloforge.data.generating.rejections import Rejections
from haloforge.data.generating.topics import TopicSpec
from haloforge.data.generating.written_tasks import DUPLICATE, ask_within_budget, audit_written_task, split_parts
from haloforge.data.meaning import KnownTasks
from haloforge.judge.api.answers import LANGUAGES, extract_code
from haloforge.judge.api.importers import parse_prompt
from haloforge.judge.api.tasks import format_prompt_row
from haloforge.judge.api.verdicts import Judge
from haloforge.model.server.replies import Reply
from haloforge.progress.listeners import show_progress
from haloforge.progress.stages import Stage

log = logging.getLogger("haloforge")

TESTS = {name: language.tests_to_ask_for for name, language in LANGUAGES.items() if language.tests_to_ask_for}


@dataclass(frozen=True, slots=True)
class TaskRequest:
    """The request for one task."""

    name: str
    category: str
    level: str


@dataclass
class Generated:
    """The results of a generation run so far."""

    kept: int = 0
    refused: Counter[str] = field(default_factory=Counter)
    """The number of rejected tasks for each reason."""
    spent: TokenBudget = field(default_factory=TokenBudget)


class TrainingDataGenerator:
    """Makes the tasks of a topic. The same call continues a file that is not complete."""

    def __init__(
        self,
        backend: Backend,
        spec: TopicSpec,
        *,
        at_once: int | None = None,
        price: tuple[float, float] = (0.0, 0.0),
        max_cost: float | None = None,
        max_tokens: int | None = None,
        limit: int | None = None,
        quiet: bool = False,
    ) -> None:
        """Raises BadInput if tasks cannot be generated in the topic's language.

        Args:
            at_once: the number of concurrent requests. None takes the backend's default.
            price: US dollars per million input tokens, and per million output tokens.
            max_cost: no new request is sent once this many dollars are spent.
            max_tokens: no new request is sent once this many tokens are used.
            limit: how many tasks to ask for. None asks for all of the topic.
        """
        if spec.language not in TESTS:
            raise BadInput(f"topic {spec.name} is in {spec.language}; tasks can be generated in {', '.join(TESTS)}")
        self.backend = backend
        self.spec = spec
        self.at_once = at_once or backend.at_once
        self.limit = limit
        self.quiet = quiet
        self._budget = TokenBudget(price=price, max_cost=max_cost, max_tokens=max_tokens)
        self.judge = Judge()

    def generate_all(self, path: str | Path) -> Generated:
        """Write the tasks to `path`, and what was refused to NAME.rejected.jsonl beside it, each as it comes."""
        self.judge.verifier.prepare([self.spec.language])
        with hold_output(Path(path)):
            return asyncio.run(self._generate(Path(path)))

    def wishes(self) -> list[TaskRequest]:
        """Return a request for each task of the topic. The categories take turns, so that a prefix covers them all."""
        spec = self.spec
        levels = itertools.cycle(spec.complexity_levels)
        requests = []
        for number in range(spec.examples_per_category):
            level = next(levels)
            for category in spec.categories:
                requests.append(TaskRequest(f"{spec.name}/{category}/{number}", category, level))
        return requests

    async def _generate(self, path: Path) -> Generated:
        kept_file = RowFile(path)
        rejected_file = Rejections(path)
        require_own_file(kept_file.path, lambda file: has_rows_with(file, "wish", "prompt"))
        require_own_file(rejected_file.path, lambda file: has_rows_with(file, "reply"))

        # Resume: skip the requests that an earlier command has kept or rejected.
        rows = list(kept_file.read())
        done = {str(row.get("wish")) for row in (*rows, *rejected_file.read())}
        known = KnownTasks(map(parse_prompt, rows))
        generated = Generated(spent=replace(self._budget))
        requests = self.wishes()[: self.limit]
        pending = [request for request in requests if request.name not in done]
        stage = Stage("generate", unit="tasks", total=len(requests), done=len(requests) - len(pending))
        default_system_prompt = f"You write programming exercises in {self.spec.language} for other engineers."
        system = self.spec.system_prompt or default_system_prompt
        prompts = [(request, system, self._write_question(request)) for request in pending]

        async def take(request: TaskRequest, reply: Reply) -> None:
            if reply.error:  # no usable reply; its row has no "wish", so the next command asks again
                generated.refused[reply.error] += 1
                rejected_file.append({"asked": request.name, "reason": reply.problem, "reply": reply.text})
                stage.done += 1
                return

            try:
                row = await asyncio.to_thread(self._task, reply.text, request)
                if not known.add_if_new(parse_prompt(row)):
                    raise BadInput(DUPLICATE)
                kept_file.append(row)
                generated.kept += 1
                stage.solved += 1
            except BadInput as e:
                generated.refused[str(e).split(":")[0]] += 1
                rejected_file.append({"wish": request.name, "reason": str(e), "reply": reply.text})
            stage.done += 1

        try:
            async with show_progress(self.quiet, stage), self.backend:
                await ask_within_budget(self.backend, prompts, take, generated.spent, self.at_once)
        finally:
            kept_file.close()
            rejected_file.close()
            log.info("%d tasks kept, %d refused; %s", generated.kept, generated.refused.total(), generated.spent)
        return generated

    def _write_question(self, request: TaskRequest) -> str:
        return (
            f"Write one exercise about {request.category} ({self.spec.description}). Level: {request.level}. "
            f"Number {request.name.rpartition('/')[2]} of a series: choose another subject than the obvious one.\n\n"
            "Answer in exactly three parts, each under its heading:\n\n"
            "### Task\nWhat to write, in plain words, with the exact signature of the function or type, and what "
            "happens in edge cases. It does not mention the tests.\n\n"
            "### Solution\nOne code block with the whole solution, without a main function and without tests.\n\n"
            f"### Tests\nOne code block with {TESTS[self.spec.language]}. At least six checks, with edge cases; wrong "
            f"solutions must fail.\n\n{self.spec.style_guide}"
        ).strip()

    def _task(self, text: str, request: TaskRequest) -> dict[str, Any]:
        """Parse and audit the task in a reply, and return its row. Raises BadInput with the reason for rejecting it."""
        parts = split_parts(text)
        language = self.spec.language
        solution = extract_code(parts["solution"], language).code
        tests = extract_code(parts["tests"], language).code
        if not parts["task"] or not solution or not tests:
            raise BadInput("the reply has no task, solution and tests under their headings")

        for pattern in self.spec.required_patterns:
            if not re.search(pattern, solution):
                raise BadInput(f"the solution lacks what the topic requires: {pattern}")
        for pattern in self.spec.forbidden_patterns:
            if re.search(pattern, solution):
                raise BadInput(f"the solution has what the topic forbids: {pattern}")

        task = parse_prompt({"prompt": parts["task"], "language": language, "tests": tests, "reference": solution})
        finding = audit_written_task(task, self.judge)

        metadata = {
            "source": self.backend.model,
            "topic": self.spec.name,
            "category": request.category,
            "level": request.level,
        }
        return {**metadata, "wish": request.name, "test_score": finding.score, **format_prompt_row(task)}
