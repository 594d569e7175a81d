"""The entry point for verdicts: commands, rewards, the page, assistants and actors set up their verifier here.

    with closing(Judge("auto", {"cpu_s": 5})) as judge:
        (result,) = judge.judge_rows([{"completion": "print(8)", "tests": [{"input": "4", "output": "8"}]}])

A judge has its own event loop and worker threads, so it can be called from any thread or event loop. They belong to
the process that started them: a forked child starts its own, and all are shut down when the process exits.
"""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import hashlib
import json
import logging
import os
import threading
import time
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from itertools import chain
from typing import Any

from haloforge.core.cpus import count_cpus
from haloforge.core.errors import BadInput, HaloforgeError, MissingTool, RunStopped
from haloforge.core.escapes import quote_text
from haloforge.core.records import INFRA_ERROR, Answer, Task, VerifyResult
from haloforge.judge.answers.detect import languages_of
from haloforge.judge.importers.guesses.checks import says_no_tests
from haloforge.judge.importers.guesses.plain import make_plain_row
from haloforge.judge.importers.task_files import parse_task
from haloforge.judge.importers.task_rows import KeepUnread
from haloforge.judge.judging import FaultCounter, judge_batch, split_into_batches
from haloforge.judge.kinds import get_kind
from haloforge.judge.kinds.program.verifier import ProgramVerifier
from haloforge.judge.kinds.reward.verifier import RewardVerifier
from haloforge.judge.tasks.bad_rows import BadRows
from haloforge.judge.tasks.values import Row, shorten
from haloforge.judge.verdicts import THIS_NODE
from haloforge.judge.verdicts.cache import VerdictCache, open_verdict_cache
from haloforge.judge.verifiers import Verifier, check_tasks, get_verifier, verdict
from haloforge.judge.verifiers.installed import describe_machine, stamp_libraries
from haloforge.judge.verifiers.own_process import VerifierProcesses, clean_up_or_warn
from haloforge.judge.verifiers.registry import choose_unread, is_users_own

_log = logging.getLogger("haloforge")

FAULT_WINDOW = 1000
"""The count of lost verdicts (`infra_error`) is reset after this many verdicts. Otherwise a long healthy period would
hide a machine that starts to fail late."""
LIBRARY_CHECK_S = 2.0
"""A judge may live for days. It looks for newly installed libraries at a call, but at most this often."""
MAX_REMEMBERED = 100_000
"""The most tasks, and the most answers, that a judge keeps in memory before it drops them. The disk cache stays."""


class Judge:
    """A verifier on this machine, together with its worker threads and its verdict cache."""

    def __init__(
        self, verifier: str | Verifier = "auto", arguments: Mapping[str, Any] | None = None, cache: bool = False
    ) -> None:
        """
        Args:
            verifier: a name from `haloforge verifiers list`, package.module:Class, file.py:function, or a verifier.
            arguments: passed to the verifier's constructor. `max_workers` defaults to the number of cores.
            cache: read and write the verdicts on disk; only for a verifier that is given by name.

        Raises:
            BadInput: there is no such verifier, or it does not take these arguments.
        """
        self._arguments = dict(arguments or {})
        self._name = verifier if isinstance(verifier, str) else ""
        self._on_disk = cache and bool(self._name)
        if isinstance(verifier, str):
            verifier = get_verifier(verifier, **({"max_workers": count_cpus()} | self._arguments))
        self.verifier = verifier

        self._processes: VerifierProcesses | None = None
        if self._name and is_users_own(verifier):
            self._processes = VerifierProcesses(self._name, self._arguments, type(verifier).__name__)

        self.slots = verifier.max_workers
        """How many answers are judged at the same time."""
        self._threads = ThreadPoolExecutor(self.slots)
        self._lock = threading.Lock()
        self._tasks: dict[bytes, Task] = {}
        """Tasks that were read and checked, by a digest of their rows."""
        self._loop: _Loop | None = None

    @property
    def needs_tests(self) -> bool:
        """Whether tasks must have tests, because without them any answer that compiles would pass."""
        return isinstance(self.verifier, ProgramVerifier) and not self.verifier.check_only

    @property
    def keep_unread(self) -> KeepUnread:
        """Which columns of a row are passed to the verifier unparsed; an argument of `read_prompts`."""
        return choose_unread(self.verifier, self._arguments)

    def check(self, tasks: Sequence[Task], bad: BadRows | None = None) -> dict[str, str]:
        """Check that answers to the tasks can be judged on this machine.

        Returns:
            Id → reason, for the tasks that `bad` skips instead of raising an error.

        Raises:
            BadInput, MissingTool: a task cannot be judged.
        """
        return check_tasks(self.verifier, tasks, languages=self.list_languages(tasks), bad=bad)

    def explain_unfit(self, task: Task) -> str:
        """Return why the verifier cannot judge answers to this task, or "" if it can. Missing tools do not count."""
        try:
            if reason := self.verifier.untrusted([task])[0]:
                return f"with trust=split answers to prompt {quote_text(task.id)} cannot be judged: {reason}"
            self.verifier.check([task])

            languages = languages_of([task]) if get_kind(task).has_environment else self.list_languages([task])
            for language in languages:
                with contextlib.suppress(MissingTool):
                    self.verifier.required_tools(language)
        except BadInput as e:
            return str(e)
        return ""

    def list_languages(self, tasks: Sequence[Task]) -> list[str]:
        """List the languages whose tools are needed. Tasks that name none need C and C++, if the verifier has them."""
        tasks = [task for task in tasks if _needs_toolchain(task)]
        with_language = [task for task in tasks if task.names_language or task.tests or task.code_path]
        languages = set(languages_of(with_language))
        if len(with_language) < len(tasks):
            languages |= {"c", "cpp"}.intersection(getattr(self.verifier, "rows", ()))
        return sorted(languages)

    def verify(self, answer: Answer) -> VerifyResult:
        """Verify an answer in the caller's thread, without the cache. A failing verifier gives `infra_error`."""
        try:
            return self._processes.judge([answer])[0] if self._processes else verdict(self.verifier, answer)
        except HaloforgeError:
            raise
        except Exception as e:  # an unforeseen error must fail this answer only, not the whole batch
            _log.debug("verifying %s failed", answer.id, exc_info=True)
            return VerifyResult(
                False, None, "not judged: the verifier failed", f"{type(e).__name__}: {e}", status=INFRA_ERROR
            )

    def score(self, answers: Sequence[Answer]) -> list[VerifyResult]:
        """Give one task's answers to the reward function, in one call."""
        if self._processes:
            return self._processes.judge(answers)
        assert isinstance(self.verifier, RewardVerifier)
        return self.verifier.score(answers)

    async def score_batch(self, answers: Sequence[Answer]) -> list[VerifyResult]:
        """Run `score` in a worker thread."""
        return await asyncio.get_running_loop().run_in_executor(self._threads, self.score, answers)

    async def judge_answer(self, answer: Answer) -> VerifyResult:
        """Run `verify` in a worker thread."""
        return await asyncio.get_running_loop().run_in_executor(self._threads, self.verify, answer)

    def open_cache(self) -> VerdictCache:
        """Open the verdict cache for the caller's thread. The caller closes it."""
        machines = {THIS_NODE: describe_machine(self.verifier)} if self._on_disk else {}
        return open_verdict_cache(self._name, self._arguments, machines, self._on_disk, is_users_own(self.verifier))

    def judge_rows(self, rows: Iterable[Mapping[str, Any]]) -> list[VerifyResult]:
        """Return the verdicts on rows that have a task and a `completion`, in any form that `make_plain_row` takes.

        Raises:
            BadInput: a row is no task, has no tests, or cannot be judged by this verifier.
            MissingTool: a compiler is absent, or no sandbox holds here.
            RunStopped: too many verdicts were lost to faults of this machine.
        """
        future = self._ask(self.read_rows(rows))
        try:
            return future.result()
        except BaseException:
            future.cancel()  # after Ctrl-C nobody waits for the rest of a batch
            raise

    async def judge_rows_async(self, rows: Iterable[Mapping[str, Any]]) -> list[VerifyResult]:
        """Like `judge_rows`, but does not block the caller's event loop."""
        answers = await asyncio.to_thread(self.read_rows, rows)
        # Shielded: cancelling this caller must not cancel a verdict that other callers are waiting for too.
        return await asyncio.shield(asyncio.wrap_future(self._ask(answers)))

    def read_rows(self, rows: Iterable[Mapping[str, Any]]) -> list[Answer]:
        """Parse rows into answers (empty without `completion`) and check their tasks. Raises BadInput, MissingTool."""
        plain_rows = [make_plain_row(row) for row in rows]
        texts = [row.pop("completion", "") for row in plain_rows]
        non_texts = [text for text in texts if not isinstance(text, str)]
        if non_texts:
            raise BadInput(f"a completion is {shorten(non_texts[0])}; expected a text, or a list of messages")

        # Parse and check each distinct task only once.
        keys = [
            hashlib.sha256(json.dumps(row, default=repr).encode(errors="surrogatepass")).digest() for row in plain_rows
        ]
        with self._lock:
            unparsed_rows = {key: row for key, row in zip(keys, plain_rows, strict=True) if key not in self._tasks}
            new_tasks = {key: self._read_task(row) for key, row in unparsed_rows.items()}
            if new_tasks:
                if len(self._tasks) > MAX_REMEMBERED:
                    self._tasks = {key: self._tasks[key] for key in keys if key in self._tasks}
                self.check([*new_tasks.values()])
                self._tasks |= new_tasks
            tasks = [self._tasks[key] for key in keys]
        return [Answer(text, task, id=task.id) for text, task in zip(texts, tasks, strict=True)]

    def close(self) -> None:
        """Shut down the judge's threads and sandboxes."""
        if self._loop is not None:
            self._loop.close()
            self._loop = None
        self._threads.shutdown(wait=False, cancel_futures=True)
        if self._processes:
            self._processes.close()
        if is_users_own(self.verifier):
            clean_up_or_warn(self.verifier)
        else:
            self.verifier.cleanup()

    def _read_task(self, row: Row) -> Task:
        try:
            task = parse_task(row, keep_unread=self.keep_unread)
            if self.needs_tests and not task.has_checks and not says_no_tests(row):
                raise BadInput(
                    "the row has no tests, so every answer that compiles would pass; it has "
                    f'{", ".join(map(quote_text, row))}. Add tests, or "tests_kind": "compile_only" if that is meant'
                )
        except BadInput as e:
            task_name = next((row[name] for name in ("id", "task_id", "index", "prompt") if name in row), None)
            raise BadInput(str(e) if task_name is None else f"task {shorten(task_name)}: {e}") from e
        return task

    def _ask(self, answers: Sequence[Answer]) -> Future[list[VerifyResult]]:
        with self._lock:
            self._loop = self._loop or _Loop(self)
        return self._loop.ask(answers)


class _Loop:
    """A judge's event loop and its thread. It owns the verdict cache and counts lost verdicts."""

    def __init__(self, judge: Judge) -> None:
        self._judge = judge
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="haloforge judge", daemon=True)
        self._thread.start()

        # Only the loop's thread uses the following:
        self._cache: VerdictCache | None = None
        self._remembered = 0
        self._libraries: dict[str, str] = {}
        self._next_library_check = 0.0
        self._calls = 0
        """The number of calls in progress."""
        self._faults = FaultCounter()
        self._verdicts = 0
        self._has_judged = False
        """Whether any verdict so far was not `infra_error`."""

    def ask(self, answers: Sequence[Answer]) -> Future[list[VerifyResult]]:
        return asyncio.run_coroutine_threadsafe(self._verdicts_on(answers), self._loop)

    def close(self) -> None:
        async def close_cache() -> None:
            if self._cache is not None:
                self._cache.close()

        asyncio.run_coroutine_threadsafe(close_cache(), self._loop).result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    async def _verdicts_on(self, answers: Sequence[Answer]) -> list[VerifyResult]:
        cache = self._current_cache(len(answers))
        self._calls += 1
        batches = split_into_batches(answers)
        try:
            batch_results = await asyncio.gather(*(judge_batch(batch, self._judge, cache) for batch in batches))
        finally:
            self._calls -= 1

        # Batches are grouped by task, so restore the order of the answers.
        by_answer = dict(zip(map(id, chain(*batches)), chain(*batch_results), strict=True))
        results = [by_answer[id(answer)] for answer in answers]
        self._count(results)
        return results

    def _current_cache(self, new_answers: int) -> VerdictCache:
        """Return the cache. Once it is full or outdated, it is replaced as soon as no call is using it."""
        must_replace = not self._calls and (self._have_libraries_changed() or self._remembered > MAX_REMEMBERED)
        if self._cache is not None and must_replace:
            self._cache.close()
            self._cache = None
        if self._cache is None:
            self._cache = self._judge.open_cache()
            self._remembered = 0
        self._remembered += new_answers
        return self._cache

    def _have_libraries_changed(self) -> bool:
        if time.monotonic() < self._next_library_check:
            return False
        before = self._libraries
        self._libraries = stamp_libraries(self._judge.verifier.created_with[1])
        self._next_library_check = time.monotonic() + LIBRARY_CHECK_S
        return self._libraries != before

    def _count(self, results: Sequence[VerifyResult]) -> None:
        """Count lost verdicts. Raises RunStopped if they are too many, or if no answer has ever been judged."""
        for result in results:
            if self._verdicts == FAULT_WINDOW:
                self._faults = FaultCounter()
                self._verdicts = 0
            self._verdicts += 1
            self._faults.count(result, self._verdicts)

        self._has_judged = self._has_judged or any(result.status != INFRA_ERROR for result in results)
        if results and not self._has_judged:
            raise RunStopped(f"no answer could be judged: {self._faults.reason}; correct it and start again")


_judges: dict[str, Judge] = {}
_inherited_judges: list[Judge] = []
"""The parent's judges in a forked child. They stay referenced, because the child must not close any part of them."""
_lock = threading.Lock()


def get_judge(verifier: str = "auto", arguments: Mapping[str, Any] | None = None, cache: bool = False) -> Judge:
    """Return this process's judge with these settings, started on first use."""
    key = repr((verifier, arguments, cache))
    with _lock:
        if key not in _judges:
            _judges[key] = Judge(verifier, arguments, cache)
        return _judges[key]


def close_judges() -> None:
    """End all judges of this process; the next call starts them again."""
    while _judges:
        _judges.popitem()[1].close()


def _after_fork() -> None:
    global _lock
    _lock = threading.Lock()
    _inherited_judges.extend(_judges.values())
    _judges.clear()


atexit.register(close_judges)
os.register_at_fork(after_in_child=_after_fork)


def _needs_toolchain(task: Task) -> bool:
    kind = get_kind(task)
    return kind.is_code and not (kind.is_scored or kind.has_environment)
