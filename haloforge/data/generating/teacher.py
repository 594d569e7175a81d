"""Distillation: a larger model answers tasks, and the answers that pass their tests become SFT rows.

After a failed answer, the teacher is told the kind of failure, but nothing that the tests expect. A verdict's details
quote expected outputs, assertions and lines of tests, and an answer that repeated them would pass without solving the
task. So hints are built from fixed phrases, and never by redacting a verdict.
"""

from __future__ import annotations

import logging
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AsyncExitStack, closing
from dataclasses import replace
from itertools import takewhile
from pathlib import Path

from haloforge.core import records as r
from haloforge.core.errors import RunStopped
from haloforge.core.files import RowFile, hold_output
from haloforge.core.ownership import has_rows_with, require_own_file
from haloforge.core.records import (
    INFRA_ERROR,
    PASSED,
    TESTS_FAILED,
    UNUSED_LIBRARY,
    Sample,
    SampleRequest,
    Task,
    Turn,
    VerifiedSample,
    VerifyResult,
)
from haloforge.data.generating import get_backend
from haloforge.data.generating.backends import MAX_REPLY_TOKENS, Backend, TokenBudget
from haloforge.data.generating.local_backend import AFTER_CODE, LocalBackend
from haloforge.data.generating.rejections import Rejections
from haloforge.data.grouping import find_near_duplicates
from haloforge.evaluation.grading import Grader, LocalVerifier
from haloforge.evaluation.rows import RolloutRows
from haloforge.evaluation.sampling import RolloutRunner
from haloforge.generators.base import NoAnswer, make_sample
from haloforge.judge.api.answers import extract_code
from haloforge.judge.api.tasks import (
    EVALUATION_KEY,
    Layout,
    finish_prompt,
    format_messages,
    get_family,
    get_form,
    get_kind,
    get_subject,
)
from haloforge.judge.api.verdicts import Judge
from haloforge.migrations.teacher import warn_of_told_answers
from haloforge.progress.listeners import show_progress
from haloforge.progress.stages import Stage
from haloforge.progress.start_limit import LOADING, limit_start

log = logging.getLogger("haloforge")

SYSTEM = "You are an expert programmer. Answer with one block of code."
FINAL_ANSWER_SYSTEM = "Solve the problem step by step, and put the final answer into \\boxed{}."
TRIES = 2
THOUGHT_KEY = "teacher_thought"
FAILURE_CHARACTERS = 2000
_HINTS = {
    r.WRONG_ANSWER: "It gives a wrong result.",
    r.TESTS_FAILED: "It fails a test.",
    r.RUNTIME_ERROR: "It ends with an error.",
    r.TIMEOUT: "It takes too long.",
    r.MEMORY_LIMIT: "It takes too much memory.",
    r.OUTPUT_LIMIT: "It prints too much.",
    r.COMPILE_ERROR: "It does not compile.",
    r.NO_CODE: "It has no code.",
    r.VIOLATION: "It does something that the sandbox or the tests forbid.",
}
_CARELESS_ERRORS = re.compile(
    r"\b(?:Name|UnboundLocal|Import|ModuleNotFound|Attribute|Index|Key|ZeroDivision|Recursion)Error\b"
)
"""The Python exceptions that careless mistakes raise."""


def find_teacher(backend: str, model: str | None, url: str | None, stop: tuple[str, ...] = AFTER_CODE) -> Backend:
    """Return the backend of a service or, for `local`, a model in haloforge's own engine. Raises BadInput."""
    return LocalBackend(model, stop) if backend == "local" else get_backend(backend, model, url)


def choose_tasks(tasks: Sequence[Task], held_out: Sequence[Task], left_out: Counter[str]) -> list[Task]:
    """Return the tasks that a teacher may be asked, and count the others by reason in `left_out`."""
    leaks = {leak.text_index for leak in find_near_duplicates(tasks, held_out, get_subject)}
    held_out_functions = set(map(get_family, held_out)) - {""}

    chosen = []
    for index, task in enumerate(tasks):
        if index in leaks or get_family(task) in held_out_functions:
            left_out["it is held out, or like a task that is"] += 1
        elif task.origin.is_measured or task.metadata.get(EVALUATION_KEY):
            left_out["it is for evaluation only"] += 1
        elif not task.has_checks:
            left_out["it has no tests"] += 1
        elif task.images or any(turn.role != "system" for turn in task.conversation[:-1]):
            left_out["it has images or earlier turns"] += 1
        else:
            chosen.append(finish_prompt(task))
    return chosen


class Teacher:
    """Writes passing answers to the output file and failed ones to NAME.rejected.jsonl, and resumes from both."""

    def __init__(self, backend: Backend, judge: Judge, output: Path, budget: TokenBudget) -> None:
        self._backend = backend
        self._judge = judge
        self._budget = budget
        self._rows = RowFile(output)
        self._rejected = Rejections(output)
        self.kept = 0
        """The number of new rows."""

        self._tasks: dict[str, Task] = {}
        """The tasks that may still be asked, by id."""
        self._failures: dict[str, list[str]] = {}
        """For each task, what the teacher is told about its earlier answers."""
        self._reasons: dict[str, str] = {}
        """Why the last try at a task gave no row."""
        self._thoughts: dict[str, str] = {}
        self._has_thoughts = False

    @property
    def failed(self) -> Counter[str]:
        """Counts the tasks that were asked and got no row, by reason."""
        return Counter(self._reasons.values())

    async def answer(self, tasks: Sequence[Task], at_once: int, quiet: bool = False) -> None:
        """Ask for the missing answers. Raises BadInput or MissingTool up front, and RunStopped if the service fails."""
        self._judge.check(tasks)
        with hold_output(self._rows.path):
            await self._answer_pending(tasks, at_once, quiet)

    async def _answer_pending(self, tasks: Sequence[Task], at_once: int, quiet: bool) -> None:
        done, self._failures = self._read_earlier_results()
        given_up = {id_ for id_, tries in self._failures.items() if len(tries) >= TRIES}
        self._tasks = {task.id: task for task in tasks if task.id not in done and task.id not in given_up}
        if not self._tasks:
            return

        finished = len(tasks) - len(self._tasks)
        solved = len(done.intersection(task.id for task in tasks))
        runner = RolloutRunner(self, Grader(LocalVerifier(self._judge)), at_once, is_metered=True)

        with closing(self._rows), closing(self._rejected):
            async with show_progress(quiet) as listeners, AsyncExitStack() as stack:
                with limit_start(self._budget.deadline, LOADING):
                    await stack.enter_async_context(self._backend)

                # Every task gets its first try before any gets a second, which is less likely to pass.
                stage = Stage("answer", unit="answers", done=finished, cached=finished, solved=solved)
                with listeners.during(stage):
                    while self._tasks and not self._budget.is_used_up:
                        stage.total = stage.done + len(self._tasks)
                        pending = dict(self._tasks)
                        requests = self._make_requests(pending.values())
                        await runner.fill(RolloutRows(), requests, pending, stage, on_verified=self._record)
        if self._has_thoughts:
            log.warning("the teacher's thoughts are in the rows' field %s, which is not trained on", THOUGHT_KEY)

    def _read_earlier_results(self) -> tuple[set[str], dict[str, list[str]]]:
        """Return the ids of the tasks that have a row, and what went wrong with each earlier answer."""
        require_own_file(self._rows.path, lambda file: has_rows_with(file, "teacher"))
        require_own_file(self._rejected.path, lambda file: has_rows_with(file, "reply"))

        rows = list(self._rows.read())
        failed = [row for row in self._rejected.read() if "failure" in row]
        warn_of_told_answers(rows, failed, self._rows.path)

        failures: dict[str, list[str]] = {}
        for row in failed:
            failures.setdefault(row["id"], []).append(describe_try(row["reply"], row["hint"]))
        return {row["id"] for row in rows}, failures

    def _make_requests(self, tasks: Iterable[Task]) -> Iterator[SampleRequest]:
        """Yield one request for each task, while the budget lasts. The backend decides how its model samples."""
        for task in takewhile(lambda _: not self._budget.is_used_up, tasks):
            yield SampleRequest(
                task.id, task, cycle=0, index=0, seed=0, temperature=0.0, max_new_tokens=MAX_REPLY_TOKENS
            )

    async def sample(self, request: SampleRequest) -> Sample:
        """Ask for a task's next try. This makes the teacher a `Generator`."""
        if self._budget.is_used_up:
            raise NoAnswer("the limit of cost, tokens or time was reached")

        task = request.task
        reply = await self._backend.ask(*_write_prompt(task, self._failures.get(task.id, ())))
        self._budget.take(reply)
        if not reply.error:
            self._thoughts[task.id] = reply.thought
            return make_sample(request, format_as_answer(reply.text, task), "stop")

        # Nothing is verified, so the next command asks again.
        if reply.details and reply.error not in self._reasons.values():
            log.warning("no answer to %s: %s", task.id, reply.problem)
        self._rejected.append({"id": task.id, "reason": reply.problem, "reply": reply.text})
        self._reasons[task.id] = reply.error
        del self._tasks[task.id]
        raise NoAnswer(reply.problem)

    def _record(self, judged: VerifiedSample) -> None:
        """Write a verified answer to one of the two files. A task with a try left stays among those to ask."""
        task = self._tasks.pop(judged.sample.prompt_id)
        text = judged.sample.text
        result = judged.result
        thought = self._thoughts.pop(task.id)
        failures = self._failures.setdefault(task.id, [])
        if library := result.metadata.get(UNUSED_LIBRARY):
            result = replace(result, status=TESTS_FAILED, success=False, details=f"it does not use {library}")
        if result.status == PASSED:
            self._reasons.pop(task.id, None)
            return self._keep(task, text, thought, tries=len(failures) + 1)

        failure = describe_failure(result)
        if result.status == INFRA_ERROR:
            self._rejected.append({"id": task.id, "reason": failure, "reply": text})
            raise RunStopped(f"the answer to {task.id} was not verified: {failure}; the same command continues")

        hint = make_hint(result, task)
        self._rejected.append({"id": task.id, "failure": failure, "hint": hint, "reply": text})
        self._reasons[task.id] = result.status
        failures.append(describe_try(text, hint))
        if len(failures) < TRIES:
            self._tasks[task.id] = task

    def _keep(self, task: Task, text: str, thought: str, tries: int) -> None:
        messages = format_messages((*task.before, Turn("user", task.text), Turn("assistant", text)))
        row = {"id": task.id, "teacher": self._backend.model, "tries": tries, "messages": messages}
        if get_kind(task).has_forms:
            row |= {"category": task.metadata.get("category"), "prefill": get_form(task).prefill}
        if thought:
            row[THOUGHT_KEY] = thought
            self._has_thoughts = True

        self._rows.append(row)
        self.kept += 1


def _write_prompt(task: Task, failures: Sequence[str]) -> tuple[str, str]:
    """Return the system prompt and the question for a try after these failures."""
    if task.before:
        system = task.before[0].text
    elif not get_kind(task).is_code:
        system = FINAL_ANSWER_SYSTEM
    else:
        system = SYSTEM

    # To say that "yes" is wrong would give away "no".
    shown_failures = () if get_kind(task).list_answers(task) else failures
    prefill = f"\n\nBegin your answer with:\n{get_form(task).prefill}" if get_form(task).prefill else ""
    return system, "\n\n".join([task.text, *shown_failures]) + prefill


def format_as_answer(reply: str, task: Task) -> str:
    """Format the reply as the trained model will give it: for a project task, the prefill and one code block."""
    prefill = get_form(task).prefill
    reply = reply.strip()
    if not prefill:
        return reply
    if reply.startswith(prefill):
        code = reply.removeprefix(prefill).partition("\n```")[0]
    else:
        code = extract_code(reply, task.language).code or reply
        if not prefill.endswith("\n"):  # the prefill has the signature, which the reply repeats
            prefill = prefill.partition("\n")[0] + "\n"
    return f"{prefill}{code.rstrip()}\n```"


def make_hint(result: VerifyResult, task: Task) -> str:
    """Return what the teacher may be told about the failure before its second try."""
    if library := result.metadata.get(r.UNUSED_LIBRARY):
        return f"It does not use {library}."

    hint = _HINTS.get(result.status, "")
    kind = get_kind(task)
    if result.status == r.COMPILE_ERROR and kind.layout is Layout.OUTSIDE:  # no tests were compiled, so none can leak
        return f"{hint}\n{(result.error or '')[:FAILURE_CHARACTERS]}".strip()

    exception = _CARELESS_ERRORS.search(describe_failure(result))
    if exception and kind.language == "python":
        is_expected = any(exception[0] in text for text in (task.tests, *task.files.values()))
        return hint if is_expected else f"{hint} It raises {exception[0]}."
    return hint


def describe_try(reply: str, hint: str) -> str:
    """Return the paragraph that is appended to the task on the second try."""
    return "\n\n".join(filter(None, ("This answer is wrong:", reply, hint, "Give a correct answer.")))


def describe_failure(result: VerifyResult) -> str:
    """Return the whole failure, for people to read. No model may see it."""
    return "\n".join(filter(None, (result.details or result.status, result.error)))[:FAILURE_CHARACTERS]
