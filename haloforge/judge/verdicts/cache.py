"""The verdict cache: each distinct answer to a task is verified only once.

That holds for concurrent duplicates, across cycles, after a resume, and across commands. The cache is in memory, and
is filled from the run folder and from the disk store (verdicts.store), if there is one. Verdicts that do not depend on
the program alone (a wall-clock timeout, `unknown`, `infra_error`) are not cached.

The driver checks the cache before it dispatches a sample, so a hit costs no actor call. Stored verdicts are reused only
on machines with the same compilers and packages; those of a verifier without a fingerprint are not stored.
"""

from __future__ import annotations

import asyncio
import dataclasses
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, Any

from haloforge.core.records import SCORED, TIMEOUT, UNDECIDED, Answer, Task, VerifyResult
from haloforge.judge.verdicts import Fingerprints

if TYPE_CHECKING:
    from haloforge.judge.verdicts.store import StoresByNode, VerdictStore

Key = tuple[int, str, bool]
"""Number of the task, the answer's text, and whether it is judged as it stands."""
MAX_REMEMBERED = 10_000
"""The most verdicts kept in memory. The least recently used go first."""


class VerdictCache:
    """The cache that is asked before an answer is dispatched. It compares whole answers and tasks, not just digests.

    Args:
        reads_whole_rows: the verifier may read a row's id and any of its columns, so no two rows share a verdict.
    """

    def __init__(self, store: VerdictStore | StoresByNode | None = None, reads_whole_rows: bool = False) -> None:
        self._store = store
        self._reads_whole_rows = reads_whole_rows
        self._known: OrderedDict[Key, VerifyResult] = OrderedDict()
        self._awaited: dict[Key, asyncio.Future[VerifyResult]] = {}
        self._numbers: dict[int, tuple[Task, int]] = {}
        self._tasks_by_digest: dict[int, list[tuple[Task, int]]] = {}

    def remember(self, answer: Answer, result: VerifyResult) -> None:
        """Add a verdict from the run folder to the cache."""
        if self._is_cacheable(result):
            self._keep(self._key(answer), result)

    async def judge(self, answer: Answer, ask: Callable[[], Awaitable[VerifyResult]]) -> VerifyResult:
        """Return the verdict from memory or disk, or else from `ask`. A duplicate of an answer in flight waits."""
        key = self._key(answer)
        cached_result = self._known.get(key)
        if key in self._awaited:
            cached_result = await asyncio.shield(self._awaited[key])
            if not self._is_cacheable(cached_result):
                return await ask()
        elif cached_result is None and self._store is not None:
            cached_result = self._store.find(answer)
        if cached_result is not None:
            self._keep(key, cached_result)
            return dataclasses.replace(cached_result, cached=True)

        # A miss: verify the answer, and let duplicates wait for the same future.
        self._awaited[key] = future = asyncio.get_running_loop().create_future()
        try:
            result = await ask()
        except BaseException as e:
            future.set_exception(e) if isinstance(e, Exception) else future.cancel()
            if not future.cancelled():
                future.exception()  # mark it as retrieved, in case nobody is waiting
            raise
        finally:
            del self._awaited[key]

        future.set_result(result)
        if self._is_cacheable(result):
            self._keep(key, result)
            # Not stored: this time limit was measured, so the cache key does not contain it.
            if self._store is not None and not self._measured_limit_hit(result):
                self._store.add(answer, result)
        return result

    def close(self) -> None:
        if self._store is not None:
            self._store.close()

    def _keep(self, key: Key, result: VerifyResult) -> None:
        self._known.setdefault(key, result)
        self._known.move_to_end(key)
        if len(self._known) > MAX_REMEMBERED:
            self._known.popitem(last=False)

    def _key(self, answer: Answer) -> Key:
        return self._number(answer.task), answer.text, answer.as_it_stands

    def _number(self, task: Task) -> int:
        """Return a number that is shared by the tasks that the verifier cannot tell apart."""
        if id(task) not in self._numbers:
            next_number = len(self._numbers)
            number = next_number if self._reads_whole_rows else self._number_by_content(task, next_number)
            self._numbers[id(task)] = (task, number)  # keep a reference, so that its id() is not reused
        return self._numbers[id(task)][1]

    def _number_by_content(self, task: Task, next_number: int) -> int:
        """Return the number of an earlier task that looks the same to built-in verifiers, or else `next_number`."""
        content = dataclasses.replace(task, id="", metadata={}, few_shot=())
        candidates = self._tasks_by_digest.setdefault(_digest(content), [])
        for earlier, number in candidates:
            if earlier == content and earlier.origin.solution == content.origin.solution:
                return number
        candidates.append((content, next_number))
        return next_number

    @staticmethod
    def _measured_limit_hit(result: VerifyResult) -> bool:
        """Whether the answer exceeded a time limit that was derived from the reference solution's run time."""
        timed_out = result.status == TIMEOUT or "timeout_s" in result.metadata
        return timed_out and "cpu_limit" in result.metadata

    @staticmethod
    def _is_cacheable(result: VerifyResult) -> bool:
        if result.status == SCORED:  # a reward may depend on the other samples of its batch
            return False
        return result.status not in UNDECIDED and result.metadata.get("ended_by") != "wall_limit"


def open_verdict_cache(
    kind: str, arguments: Mapping[str, Any], machines: Fingerprints, on_disk: bool, is_users_own: bool = False
) -> VerdictCache:
    """Open the cache of one command. With `on_disk` it shares verdicts with all other commands.

    Verdicts of a custom verifier never go to disk: the keys there cover neither its code nor a row's extra columns.
    """
    if is_users_own:
        return VerdictCache(reads_whole_rows=True)
    if not on_disk:
        return VerdictCache()
    from haloforge.judge.verdicts import store

    return VerdictCache(store.StoresByNode(kind, arguments, machines))


def _digest(task: Task) -> int:
    return hash((task.text, task.tests, task.cases))
