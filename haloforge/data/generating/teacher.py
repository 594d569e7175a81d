"""Distillation: a larger model answers tasks, and the answers that pass their tests become SFT rows.

After a failed answer, the teacher is told the kind of failure, but nothing that the tests expect. A verdict's details
quote expected outputs, assertions and lines of tests, and an answer that repeated them would pass without solving the
task. So hints are built from fixed phrases, and never by redacting a verdict.
"""

from __future__ import annotations

import itertools
import logging
import re
from collections import Counter
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Self

from haloforge.core import records as r
from haloforge.core.errors import BadInput, RunStopped
from haloforge.core.files import RowFile
from haloforge.core.ownership import has_rows_with, require_own_file
from haloforge.core.records import INFRA_ERROR, PASSED, Answer, SampleRequest, Task, Turn, VerifyResult
from haloforge.data.generating import get_backend
from haloforge.data.generating.backends import Backend, Spent
from haloforge.data.overlap import find_leaks
from haloforge.engine.local import make_local_engine
from haloforge.engine.settings import EngineSettings
from haloforge.hardware.packages import require_packages
from haloforge.judge.answers.extract import extract_code
from haloforge.judge.judge import Judge
from haloforge.judge.tasks.messages import format_messages
from haloforge.judge.tasks.prompts import EVALUATION_KEY, name_function
from haloforge.model.checkpoint import find_model, read_context_length, resolve_start_point
from haloforge.model.server.replies import CUT_OFF, EMPTY, TOO_LONG, Reply
from haloforge.model.server.workers import run_workers
from haloforge.progress.listeners import show_progress
from haloforge.progress.stages import Stage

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
CONTEXT_TOKENS = 4096
REPLY_TOKENS = 1024


def find_teacher(backend: str, model: str | None, url: str | None) -> Backend:
    """Return the backend of a service or, for `local`, a model in haloforge's own engine. Raises BadInput."""
    return LocalBackend(model) if backend == "local" else get_backend(backend, model, url)


def choose_tasks(tasks: Sequence[Task], held_out: Sequence[Task], left_out: Counter[str]) -> list[Task]:
    """Return the tasks that a teacher may be asked, and count the others by reason in `left_out`."""
    held_out_texts = [(task.id, task.subject) for task in held_out]
    leaks = {leak.text_index for leak in find_leaks([task.subject for task in tasks], held_out_texts, one_author=True)}
    held_out_functions = {task.family for task in held_out if task.place}

    chosen = []
    for index, task in enumerate(tasks):
        reasons = {
            "it is held out, or like a task that is": index in leaks or task.family in held_out_functions,
            "it is for evaluation only": task.origin.is_measured or bool(task.metadata.get(EVALUATION_KEY)),
            "it has no tests": not task.has_checks,
            "it has images or earlier turns": bool(task.images) or any(turn.role != "system" for turn in task.before),
        }
        if reason := next((reason for reason, applies in reasons.items() if applies), None):
            left_out[reason] += 1
        else:
            chosen.append(name_function(task))
    return chosen


class Teacher:
    """Writes passing answers to the output file and failed ones to NAME.rejected.jsonl, and resumes from both."""

    def __init__(self, backend: Backend, judge: Judge, output: Path, spent: Spent) -> None:
        self._backend = backend
        self._judge = judge
        self._spent = spent
        self._rows = RowFile(output)
        self._rejected = RowFile(output.with_name(f"{output.stem}.rejected.jsonl"))
        self.kept = 0
        """The number of new rows."""
        self.failed = Counter[str]()
        """Counts the tasks that got no row, by reason."""
        self._has_thoughts = False

    async def answer(self, tasks: Sequence[Task], at_once: int, quiet: bool = False) -> None:
        """Ask for the missing answers. Raises BadInput or MissingTool up front, and RunStopped if the service fails."""
        self._judge.check(tasks)
        done, failures = self._read_earlier_results()
        pending = [task for task in tasks if task.id not in done and len(failures.get(task.id, ())) < TRIES]
        if not pending:
            return

        finished_earlier = len(tasks) - len(pending)
        solved = len(done.intersection(task.id for task in tasks))

        async def work(task: Task) -> None:
            if not self._spent.is_used_up:
                passed = await self._ask(task, failures.setdefault(task.id, []))
                stage.solved += passed
                stage.done += 1

        self._rows.path.parent.mkdir(parents=True, exist_ok=True)
        with closing(self._rows), closing(self._rejected):
            async with show_progress(quiet) as listeners, self._backend:
                stage = Stage(
                    "answer",
                    unit="answers",
                    total=len(tasks),
                    done=finished_earlier,
                    cached=finished_earlier,
                    solved=solved,
                )
                with listeners.during(stage):
                    await run_workers(pending, work, at_once)
        if self._has_thoughts:
            log.warning("the teacher's thoughts are in the rows' field %s, which is not trained on", THOUGHT_KEY)

    def _read_earlier_results(self) -> tuple[set[str], dict[str, list[str]]]:
        """Return the ids of the tasks that have a row, and what went wrong with each earlier answer."""
        require_own_file(self._rows.path, lambda file: has_rows_with(file, "teacher"))
        require_own_file(self._rejected.path, lambda file: has_rows_with(file, "reply"))

        rows = list(self._rows.read())
        failed = [row for row in self._rejected.read() if "failure" in row]

        # Failures without a `hint` are from a version that showed the teacher the whole verdict.
        without_hint = {row["id"] for row in failed if "hint" not in row}
        if suspect_ids := [row["id"] for row in rows if row["id"] in without_hint and "tries" not in row]:
            log.warning(
                "%d rows of %s (first: %s) are second tries that an earlier version may have told the expected value: "
                "check them, or delete them to ask again",
                len(suspect_ids),
                self._rows.path,
                suspect_ids[0],
            )

        failures: dict[str, list[str]] = {}
        for row in failed:
            failures.setdefault(row["id"], []).append(describe_try(row["reply"], row.get("hint", "")))
        return {row["id"] for row in rows}, failures

    async def _ask(self, task: Task, failures: list[str]) -> bool:
        """Ask for an answer up to TRIES times, and return whether one passed."""
        if task.before:
            system = task.before[0].text
        elif task.solution:
            system = FINAL_ANSWER_SYSTEM
        else:
            system = SYSTEM
        prefill = f"\n\nBegin your answer with:\n{task.form.prefill}" if task.form.prefill else ""

        reason = "the limit of cost, tokens or time was reached"
        while len(failures) < TRIES and not self._spent.is_used_up:
            shown_failures = [] if task.solution else failures  # to say that "yes" is wrong would give away "no"
            reply = await self._backend.ask(system, "\n\n".join([task.text, *shown_failures]) + prefill)
            self._spent.take(reply)
            if reply.lacks:  # nothing was verified, so the next command asks again
                reason = reply.lacks
                if reply.details and reason not in self.failed:
                    log.warning("no answer to %s: %s", task.id, reply.problem)
                self._rejected.append({"id": task.id, "reason": reply.problem, "reply": reply.text})
                break

            text = put_in_form(reply.text, task)
            result = await self._judge.judge_answer(Answer(text, task))
            if result.status == PASSED:
                self._keep(task, text, reply.thought, tries=len(failures) + 1)
                return True

            reason = result.status
            failure = describe_failure(result)
            hint = make_hint(result, task)
            if result.status == INFRA_ERROR:
                self._rejected.append({"id": task.id, "reason": failure, "reply": text})
                raise RunStopped(f"the answer to {task.id} was not verified: {failure}; the same command continues")
            self._rejected.append({"id": task.id, "failure": failure, "hint": hint, "reply": text})
            failures.append(describe_try(text, hint))
        self.failed[reason] += 1
        return False

    def _keep(self, task: Task, text: str, thought: str, tries: int) -> None:
        messages = format_messages((*task.before, Turn("user", task.text), Turn("assistant", text)))
        row = {"id": task.id, "teacher": self._backend.model, "tries": tries, "messages": messages}
        row |= {"category": task.metadata.get("category"), "prefill": task.form.prefill} if task.place else {}
        self._rows.append(row | ({THOUGHT_KEY: thought} if thought else {}))
        self.kept += 1
        self._has_thoughts |= bool(thought)


def put_in_form(reply: str, task: Task) -> str:
    """Format the reply as the trained model will give it: for a project task, the prefill and one code block."""
    prefill = task.form.prefill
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
    hint = _HINTS.get(result.status, "")
    if result.status == r.COMPILE_ERROR and task.tests_kind == "stdio":  # no tests were compiled, so none can leak
        return f"{hint}\n{(result.error or '')[:FAILURE_CHARACTERS]}".strip()
    if task.tests_kind == "python" and (exception := _CARELESS_ERRORS.search(describe_failure(result))):
        is_expected = any(exception[0] in text for text in (task.tests, *task.files.values()))
        return hint if is_expected else f"{hint} It raises {exception[0]}."
    return hint


def describe_try(reply: str, hint: str) -> str:
    """Return the paragraph that is appended to the task on the second try."""
    return "\n\n".join(filter(None, ("This answer is wrong:", reply, hint, "Give a correct answer.")))


def describe_failure(result: VerifyResult) -> str:
    """Return the whole failure, for people to read. No model may see it."""
    return "\n".join(filter(None, (result.details or result.status, result.error)))[:FAILURE_CHARACTERS]


class LocalBackend:
    """A teacher on this machine, in haloforge's own engine. It decodes greedily and stops after a code block."""

    at_once = 32

    def __init__(self, model: str | None) -> None:
        """Check the model and the packages without loading anything. Raises BadInput or MissingTool."""
        if not model:
            raise BadInput("backend local needs a model: --model FOLDER, or a hub id")
        require_packages("torch", "transformers", "vllm")
        self.model = model
        self._start = resolve_start_point(find_model(model))
        if self._start.adapter_dir:
            raise BadInput(f"{model} is an adapter: make a full model of it with `haloforge export`")
        context = min(CONTEXT_TOKENS, read_context_length(self._start.base_dir) or CONTEXT_TOKENS)
        self._reply_tokens = min(REPLY_TOKENS, context // 2)
        self._numbers = itertools.count()
        self._engine = make_local_engine(
            EngineSettings(self._start.base_dir, max_model_len=context, max_num_seqs=self.at_once, stop=("\n```\n",))
        )

    async def __aenter__(self) -> Self:
        self._start.fetch_weights()
        await self._engine.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._engine.close()

    async def ask(self, system: str, question: str) -> Reply:
        name = str(next(self._numbers))
        task = Task(name, question, before=(Turn("system", system),))
        try:
            sample = await self._engine.sample(SampleRequest(name, task, 0, 0, 0, 0.0, self._reply_tokens))
        except BadInput:  # the question leaves no room for a reply
            return Reply("", 0, 0, TOO_LONG)

        lacks = None
        if sample.finish_reason == "length":
            lacks = CUT_OFF
        elif not sample.text.strip():
            lacks = EMPTY
        return Reply(sample.text, len(sample.prompt_token_ids), len(sample.token_ids), lacks)
