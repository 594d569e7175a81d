"""Verifies answers concurrently, and passes each verdict to a callback as it arrives.

A `Judge` uses threads of this process; haloforge.actors.cluster_verifiers has the judge for a cluster.
This module writes no files and prints nothing: see haloforge.judge.verdicts.rows and haloforge.commands.verify.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Coroutine, Iterable, Sequence
from functools import partial
from typing import Protocol

from haloforge.core.errors import RunStopped
from haloforge.core.records import INFRA_ERROR, SCORED, Answer, VerifyResult
from haloforge.judge.kinds import get_kind
from haloforge.judge.tasks.writing import compute_content_digest
from haloforge.judge.verdicts.cache import VerdictCache

MIN_COUNTED_FAULTS = 10
"""A run tolerates this many lost verdicts, whatever share of all verdicts they are."""
MAX_FAULT_SHARE = 0.1
"""A run stops if it loses more than this share of its verdicts."""
COUNT_SLOTS_EVERY_S = 0.5


class FaultCounter:
    """Counts lost verdicts (`infra_error`), and stops the run if there are too many.

    With many verdicts missing, the run's metrics would be meaningless.
    """

    def __init__(self, share: float = MAX_FAULT_SHARE, remedy: str = "") -> None:
        """
        Args:
            share: the share of verdicts that may be lost.
            remedy: a further suggestion for the error message, besides fixing the cause.
        """
        self.lost = 0
        self.reason = ""
        """Why the last verdict was lost."""
        self._share = share
        self._remedy = f", or {remedy}" if remedy else ""

    def count(self, result: VerifyResult, verdicts: int) -> None:
        """Count a verdict. Raises RunStopped if too many are lost.

        Args:
            verdicts: the number of verdicts so far, including this one.
        """
        if result.status != INFRA_ERROR:
            return
        self.lost += 1
        self.reason = ": ".join(filter(None, (result.details, result.error)))
        if self.lost > MIN_COUNTED_FAULTS and self.lost > self._share * verdicts:
            raise RunStopped(
                f"{self.lost} of {verdicts} verdicts were lost to verifier errors. The last error: "
                f"{self.reason}; correct it and run the same command again{self._remedy}"
            )


class Tally(Protocol):
    """The progress counters that `verify_answers` updates."""

    done: int
    cached: int
    """How many of `done` already had a verdict."""
    solved: int
    reward_sum: float
    statuses: Counter[str]


class AnswerJudge(Protocol):
    @property
    def slots(self) -> int:
        """How many answers the judge can take at the same time. The number may grow."""

    async def judge_answer(self, answer: Answer) -> VerifyResult: ...
    async def score_batch(self, answers: Sequence[Answer]) -> list[VerifyResult]: ...


def split_into_batches(answers: Iterable[Answer]) -> list[list[Answer]]:
    """Group the answers that a reward function scores by task. Any other answer is a batch of one."""
    batches: dict[str | int, list[Answer]] = {}
    for number, answer in enumerate(answers):
        key = compute_content_digest(answer.task) if get_kind(answer.task).is_scored else number
        batches.setdefault(key, []).append(answer)
    return list(batches.values())


async def judge_batch(batch: Sequence[Answer], judge: AnswerJudge, cache: VerdictCache) -> list[VerifyResult]:
    """Return the verdicts on a batch from `split_into_batches`. A reward function's scores are never cached."""
    if get_kind(batch[0].task).is_scored:
        return await judge.score_batch(batch)
    return [await cache.judge(answer, partial(judge.judge_answer, answer)) for answer in batch]


async def fill_slots(count_slots: Callable[[], int], work: Callable[[], Coroutine[None, None, None]]) -> None:
    """Run one `work` coroutine per slot. Slots that are added later get one too, until the first worker finishes."""
    workers: list[asyncio.Task[None]] = []
    async with asyncio.TaskGroup() as group:
        while not any(worker.done() for worker in workers):
            workers += [group.create_task(work()) for _ in range(count_slots() - len(workers))]
            await asyncio.wait(workers, timeout=COUNT_SLOTS_EVERY_S, return_when=asyncio.FIRST_COMPLETED)


async def verify_answers(
    answers: Iterable[Answer],
    judge: AnswerJudge,
    cache: VerdictCache,
    tally: Tally,
    take: Callable[[Answer, VerifyResult], None],
) -> None:
    """Verify answers, count them in `tally`, and pass each verdict to `take` as it arrives.

    Raises RunStopped if too many verdicts, or all of them, are lost to verifier errors.
    """
    waiting = iter(split_into_batches(answers))
    faults = FaultCounter()

    async def work() -> None:
        for batch in waiting:
            results = await judge_batch(batch, judge, cache)
            for answer, result in zip(batch, results, strict=True):
                tally.done += 1
                tally.statuses[result.status] += 1
                tally.solved += result.success
                if result.status == SCORED:
                    tally.reward_sum += result.reward or 0.0
                take(answer, result)
                faults.count(result, tally.done - tally.cached)
            await asyncio.sleep(0)  # cache hits never yield, so let the progress display run

    await fill_slots(lambda: judge.slots, work)

    if faults.lost and faults.lost == tally.done - tally.cached:
        verdicts = "the verdict was" if faults.lost == 1 else f"all {faults.lost} verdicts were"
        raise RunStopped(
            f"{verdicts} lost to a verifier error: {faults.reason}; correct it and run the same command again"
        )
