"""The one loop of sampling and verifying: for training, for every evaluation, and for teachers.

A task's samples are requested together, and each is verified as soon as it is finished. Only a reward function waits
for all of them. Samples and verdicts are written at once, and stored ones are not made again.

The next task follows once fewer than `in_flight` requests are open. `Backlog` holds requests back while the verifiers
catch up.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, field
from itertools import groupby

from haloforge.core.errors import HaloforgeError
from haloforge.core.records import PAUSED, Sample, SampleRequest, Task, VerifiedSample
from haloforge.evaluation.grading import Grader
from haloforge.evaluation.rows import RolloutRows, count_verdict
from haloforge.generators.base import Generator, NoAnswer
from haloforge.judge.api.tasks import get_kind
from haloforge.judge.api.verdicts import FaultCounter, fill_slots
from haloforge.progress.busy_clock import BusyClock
from haloforge.progress.stages import Stage


@dataclass(frozen=True)
class Rollout:
    """The requested samples with their verdicts, sorted by prompt and index, and what they cost."""

    verified: list[VerifiedSample]
    seconds: dict[str, float]
    """Has the keys generate, verify and generate_and_verify."""
    tokens: int
    """The number of tokens generated, without those of samples that were stored already."""
    unanswered: dict[str, str] = field(default_factory=dict)
    """Id of a request → why it got no answer."""


@dataclass(frozen=True)
class RolloutRunner:
    """Generates samples and verifies them."""

    generator: Generator
    grader: Grader
    in_flight: int
    """The number of requests that the generator works on at once."""
    is_metered: bool = False
    """Whether requests are paid for, or cannot be cancelled. Then at most `in_flight` answers are unverified at any
    time, and after an error those are finished before it is raised."""
    has_episodes: bool = False
    """Whether the generator plays episodes, in which it asks the model again for each turn."""

    async def fill(
        self,
        rows: RolloutRows,
        requests: Iterable[SampleRequest],
        tasks: Mapping[str, Task],
        stage: Stage,
        faults: FaultCounter | None = None,
        while_generating: Callable[[], AbstractContextManager[None]] = nullcontext,
        on_requested: Callable[[], None] = lambda: None,
        on_paused: Callable[[Sample], None] = lambda _: None,
        on_verified: Callable[[VerifiedSample], None] = lambda _: None,
        given: Sequence[Sample] = (),
    ) -> Rollout:
        """Generate and verify the requested samples that `rows` lacks, within a stage that is already running.

        Args:
            tasks: every task that the requests name, by id.
            faults: the counter of lost verdicts, if several calls fill the same rows.
            while_generating: a context that surrounds each request.
            on_requested: called once the model has the last request, so that it may be given other weights.
            on_paused: gets each answer that has used up its request's budget. It is not stored or verified here.
            on_verified: gets each new verdict, once that is stored.
            given: samples that do not come from the generator. They are stored and verified with the others.
        """
        faults = faults or self.grader.make_fault_counter()
        filling = _Filling(self, rows, tasks, stage, faults, while_generating, on_paused, on_verified)
        busy_before = self.grader.verifier.busy_seconds()
        start = time.monotonic()

        filling.take(given)
        await filling.run(requests, on_requested)

        busy = self.grader.verifier.busy_seconds()
        seconds = {
            "generate": filling.generating.seconds,
            "verify": max((busy[name] - busy_before.get(name, 0.0) for name in busy), default=0.0),
            "generate_and_verify": time.monotonic() - start,
        }
        return Rollout(rows.select(filling.asked), seconds, filling.tokens, filling.unanswered)


@dataclass
class _Filling:
    """One call of `RolloutRunner.fill`: generator and verifiers work at once, with a queue between them."""

    runner: RolloutRunner
    rows: RolloutRows
    tasks: Mapping[str, Task]
    stage: Stage
    faults: FaultCounter
    while_generating: Callable[[], AbstractContextManager[None]]
    on_paused: Callable[[Sample], None]
    on_verified: Callable[[VerifiedSample], None]

    def __post_init__(self) -> None:
        self.asked: list[str] = []
        self.unanswered: dict[str, str] = {}
        self.tokens = 0
        self.generating = BusyClock()

        self._errors: list[HaloforgeError] = []
        self._open_requests = 0
        self._progressed = asyncio.Event()
        self._batches: asyncio.Queue[list[Sample] | None] = asyncio.Queue()
        """The batches that wait to be verified. None tells the workers to stop."""
        in_flight = self.runner.in_flight
        self._backlog = Backlog(high=in_flight, low=max(4 * self.runner.grader.verifier.slots, in_flight // 4))

    def take(self, samples: Iterable[Sample]) -> None:
        """Store finished samples, and queue each for a verdict of its own."""
        for sample in samples:
            self.asked.append(sample.id)
            if sample.id not in self.rows.samples:
                self.stage.generated += 1
                self.rows.add_sample(sample, self.tasks[sample.prompt_id])
            self._queue_if_complete([sample.id])

    async def run(self, requests: Iterable[SampleRequest], on_requested: Callable[[], None]) -> None:
        async with asyncio.TaskGroup() as verifying:
            verifying.create_task(fill_slots(lambda: self.runner.grader.verifier.slots, self._verify_batches))

            async with asyncio.TaskGroup() as requesting:
                for _, task_requests in groupby(requests, key=lambda request: request.task.id):
                    await self._wait_for_room()
                    if self._errors:
                        break
                    await self._request(list(task_requests), requesting)
                await asyncio.sleep(0)  # lets the last requests start
                if not self.runner.has_episodes:
                    on_requested()
            if self.runner.has_episodes:  # all their turns must meet the same weights
                on_requested()
            self._batches.put_nowait(None)

        if self._errors:
            raise self._errors[0]

    @contextmanager
    def _postponing_errors(self) -> Iterator[None]:
        """If requests are metered, an error only stops further ones. Otherwise it cancels everything."""
        try:
            yield
        except HaloforgeError as e:
            if not self.runner.is_metered:
                raise
            self._errors.append(e)

    async def _wait_for_room(self) -> None:
        def count_taken() -> int:
            return self._open_requests + (self._backlog.waiting if self.runner.is_metered else 0)

        while count_taken() >= self.runner.in_flight:
            self._progressed.clear()
            await self._progressed.wait()
        await self._backlog.wait_for_room()

    async def _request(self, requests: list[SampleRequest], requesting: asyncio.TaskGroup) -> None:
        """Ask for those samples of one task that are not stored yet."""
        ids = [request.id for request in requests]
        self.asked += ids
        # A reward function scores a task's samples together. Any other verifier takes them one by one.
        batches = [ids] if get_kind(requests[0].task).is_scored else [[id_] for id_ in ids]

        by_id = dict(zip(ids, requests, strict=True))
        for batch in batches:
            self._queue_if_complete(batch)
            for id_ in [id_ for id_ in batch if id_ not in self.rows.samples]:
                if self.runner.is_metered:
                    await self._wait_for_room()
                if self._errors:
                    return
                self._open_requests += 1
                requesting.create_task(self._generate(by_id[id_], batch))

    async def _generate(self, request: SampleRequest, batch: list[str]) -> None:
        self.stage.in_flight += 1
        with self._postponing_errors():
            try:
                with self.generating, self.while_generating():
                    sample = await self.runner.generator.sample(request)
                self._store(sample, request)
            except NoAnswer as e:
                self.unanswered[request.id] = str(e)
                self.stage.done += 1
            self._queue_if_complete(batch)

        self.stage.in_flight -= 1
        self._open_requests -= 1
        self._progressed.set()

    def _store(self, sample: Sample, request: SampleRequest) -> None:
        new_tokens = sum(sample.loss_mask) if sample.loss_mask else len(sample.token_ids) - len(request.begun)
        self.tokens += new_tokens
        self.stage.tokens += new_tokens
        if sample.finish_reason == PAUSED:
            return self.on_paused(sample)

        self.stage.generated += 1
        self.rows.add_sample(sample, request.task)

    def _queue_if_complete(self, batch: list[str]) -> None:
        answered = [id_ for id_ in batch if id_ not in self.unanswered]
        is_generated = all(id_ in self.rows.samples for id_ in answered)
        is_verified = all(id_ in self.rows.results for id_ in answered)
        if is_generated and not is_verified:
            self._backlog.add(len(answered))
            self.stage.waiting += len(answered)
            self._batches.put_nowait([self.rows.samples[id_] for id_ in answered])

    async def _verify_batches(self) -> None:
        while (batch := await self._batches.get()) is not None:
            with self._postponing_errors():
                await self._verify(batch)
            self._backlog.take(len(batch))
            self.stage.waiting -= len(batch)
            self._progressed.set()
        self._batches.put_nowait(None)  # ends the next worker too

    async def _verify(self, batch: list[Sample]) -> None:
        task = self.tasks[batch[0].prompt_id]
        results = await self.runner.grader.grade(batch, task)

        for sample, result in zip(batch, results, strict=True):
            if sample.id not in self.rows.results:  # an interruption may have left a batch half written
                count_verdict(self.stage, sample, result, self.tasks)
                self.rows.add_result(sample, task, result)
                self.on_verified(VerifiedSample(sample, result))
                self.faults.count(result, len(self.rows.results))


class Backlog:
    """Back-pressure: how many finished samples wait for their verdict, and whether more may be generated.

    Closes when `high` samples wait and opens again at `low`. So requests come in bursts that fill the
    engine's batches, and between them the engine is quiet and leaves its cores to the verifiers;
    letting one request through per verdict would keep it running on nearly empty batches.
    """

    def __init__(self, low: int, high: int) -> None:
        self._low = low
        self._high = high
        self.waiting = 0
        self._open = asyncio.Event()
        self._open.set()

    def add(self, samples: int = 1) -> None:
        self.waiting += samples
        if self.waiting >= self._high:
            self._open.clear()

    def take(self, samples: int = 1) -> None:
        self.waiting -= samples
        if self.waiting <= self._low:
            self._open.set()

    async def wait_for_room(self) -> None:
        await self._open.wait()
