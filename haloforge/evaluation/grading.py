"""Gives samples their verdicts, with the verifiers of a cluster or with a judge in this process."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Protocol

from haloforge.config import RaftConfig
from haloforge.core.records import Answer, Sample, Task, TrlCompletion, VerifyResult
from haloforge.evaluation.verifier_settings import make_judge
from haloforge.judge.api.tasks import get_kind
from haloforge.judge.api.verdicts import MAX_FAULT_SHARE, FaultCounter, Judge, VerdictCache
from haloforge.progress.busy_clock import BusyClock


class Verifier(Protocol):
    """Verifies samples, several at once."""

    @property
    def slots(self) -> int: ...
    async def verify(self, sample: Sample, task: Task) -> VerifyResult: ...
    async def score_batch(self, answers: Sequence[Answer]) -> list[VerifyResult]: ...
    def busy_seconds(self) -> dict[str, float]: ...


@dataclass(frozen=True)
class Grader:
    """A verifier with its cache, and the form in which a reward function gets a sample."""

    verifier: Verifier
    cache: VerdictCache = field(default_factory=VerdictCache)
    max_faults: float = MAX_FAULT_SHARE
    """The share of verdicts that may be lost to verifier errors before the job stops."""
    decode_as_trl: Callable[[Sample], TrlCompletion] | None = None
    """None: reward functions get haloforge's own text of an answer."""

    def make_fault_counter(self) -> FaultCounter:
        return FaultCounter(self.max_faults, "raise verifiers.max_infra_errors")

    async def grade(self, batch: Sequence[Sample], task: Task) -> list[VerifyResult]:
        """Return the verdict on one sample, or a reward function's scores of all samples of a task."""
        if get_kind(task).is_scored:
            return await self.verifier.score_batch([self.make_scored_answer(sample, task) for sample in batch])

        (sample,) = batch
        return [await self.cache.judge(Answer(sample.text, task), partial(self.verifier.verify, sample, task))]

    def make_scored_answer(self, sample: Sample, task: Task) -> Answer:
        """Return a sample with all that a reward function may get of it."""
        # An episode has its messages in TRL's form already, and its tokens include the tools' results.
        completion = self.decode_as_trl(sample) if self.decode_as_trl and not sample.episode else None
        return Answer(
            sample.text,
            task,
            id=sample.id,
            token_ids=sample.token_ids or None,
            trl_completion=completion,
            episode=sample.episode,
        )


class LocalVerifier:
    """A `Verifier` whose judge works in this process's threads, without Ray."""

    def __init__(self, judge: Judge) -> None:
        self._judge = judge
        self._busy = BusyClock()
        self.slots = judge.slots

    async def verify(self, sample: Sample, task: Task) -> VerifyResult:
        with self._busy:
            return await self._judge.judge_answer(Answer(sample.text, task, id=sample.id))

    async def score_batch(self, answers: Sequence[Answer]) -> list[VerifyResult]:
        with self._busy:
            return await self._judge.score_batch(answers)

    def busy_seconds(self) -> dict[str, float]:
        return {"judge": self._busy.seconds}


@contextmanager
def open_local_grader(
    config: RaftConfig, decode_as_trl: Callable[[Sample], TrlCompletion] | None = None
) -> Iterator[Grader]:
    """Yield a grader with the config's verifier, in this process."""
    with closing(make_judge(config)) as judge, closing(judge.open_cache()) as cache:
        yield Grader(LocalVerifier(judge), cache, config.verifiers.max_infra_errors, decode_as_trl)
