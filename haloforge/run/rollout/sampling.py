"""Generates samples and verifies each as it arrives. Both are written to disk at once, and read back on resuming.

It needs a generator, a verifier and two files of rows, but no trainer and no run folder.

A prompt's samples are requested together, and each is verified as soon as it is finished. Only a reward function waits
for all of them. The next prompt follows once fewer than `generation.batch_size` × `raft.samples_per_prompt` requests
are open. `Backlog` holds requests back while the verifiers catch up.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, closing, nullcontext
from dataclasses import dataclass
from functools import partial
from itertools import groupby
from typing import Protocol

from haloforge.core.files import RowFile
from haloforge.core.records import (
    PAUSED,
    Answer,
    Sample,
    SampleRequest,
    Task,
    TrlCompletion,
    VerifiedSample,
    VerifyResult,
)
from haloforge.judge.judging import FaultCounter, fill_slots
from haloforge.judge.verdicts.cache import VerdictCache
from haloforge.progress.stages import ProgressListener, Stage
from haloforge.run.folders.statistics import StageSeconds
from haloforge.run.rollout.metrics import BusyClock
from haloforge.run.rollout.rows import RolloutRows, count_verdict

log = logging.getLogger("haloforge")


class Generator(Protocol):
    """Generates samples from a model."""

    async def sample(self, request: SampleRequest) -> Sample: ...


class Verifier(Protocol):
    """Verifies samples, several at once."""

    @property
    def slots(self) -> int: ...
    async def verify(self, sample: Sample, task: Task) -> VerifyResult: ...
    async def score_batch(self, answers: Sequence[Answer]) -> list[VerifyResult]: ...
    def busy_seconds(self) -> dict[str, float]: ...


@dataclass(frozen=True)
class Rollout:
    """The requested samples with their verdicts, sorted by prompt and index, and what they cost."""

    verified: list[VerifiedSample]
    seconds: StageSeconds
    """Has the keys generate, verify and generate_and_verify."""
    tokens: int
    """The number of tokens generated, without those of samples that were stored already."""


@dataclass(frozen=True)
class RolloutRunner:
    """Generates and verifies samples with a job's actors, and writes both into files."""

    generator: Generator
    verifier: Verifier
    cache: VerdictCache
    in_flight: int
    """The number of requests that the generator works on at once."""
    max_faults: float
    """The share of verdicts that may be lost to verifier errors before the run stops."""
    decode_as_trl: Callable[[Sample], TrlCompletion] | None = None
    """None in a run that began when reward functions got haloforge's own text of an answer."""
    episodes: Generator | None = None
    """Present if the model has tools. It is asked in place of `generator`, which it asks for each turn."""

    def make_fault_counter(self) -> FaultCounter:
        return FaultCounter(self.max_faults, "raise verifiers.max_infra_errors")

    def make_scored_answer(self, sample: Sample, task: Task) -> Answer:
        """Return a sample with all that a reward function may get of it."""
        # An episode has its messages in TRL's form already, and its tokens include the tools' results.
        completion = self.decode_as_trl(sample) if self.decode_as_trl and not sample.episode else None
        return Answer(
            sample.text,
            task,
            id=sample.id,
            token_ids=sample.token_ids,
            trl_completion=completion,
            episode=sample.episode,
        )

    async def run_stage(
        self,
        stage: Stage,
        progress: ProgressListener,
        requests: Iterable[SampleRequest],
        tasks: Mapping[str, Task],
        files: Sequence[RowFile],
    ) -> Rollout:
        """Answer all requests as one stage with a progress line of its own. `files` get samples and verdicts."""
        rows = RolloutRows(*files)
        if rows.samples:
            log.info("Loading cached samples... (%d generated, %d verified)", len(rows.samples), len(rows.results))
        rows.count_into(stage, tasks)
        with closing(rows), progress.during(stage):
            return await self.fill(rows, requests, tasks, stage)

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
        given: Sequence[Sample] = (),
    ) -> Rollout:
        """Generate and verify the requested samples that `rows` lacks, within a stage that is already running.

        Args:
            prompts: every prompt that the requests and the stored rows name, by id.
            faults: the counter of lost verdicts, if several calls fill the same rows.
            while_generating: a context that surrounds each request.
            on_requested: called once the generator has the last request, so that it may be given other weights.
            on_paused: gets each answer that has used up its request's budget. It is not stored or verified here.
            given: samples that do not come from the generator. They are stored and verified with the others.
        """
        filling = _Filling(self, rows, tasks, stage, faults or self.make_fault_counter(), while_generating, on_paused)
        busy_before = self.verifier.busy_seconds()
        start = time.monotonic()

        filling.take(given)
        await filling.run(requests, on_requested)

        busy = self.verifier.busy_seconds()
        seconds: StageSeconds = {
            "generate": filling.generating.seconds,
            "verify": max((busy[name] - busy_before.get(name, 0.0) for name in busy), default=0.0),
            "generate_and_verify": time.monotonic() - start,
        }
        return Rollout(rows.select(filling.asked), seconds, filling.tokens)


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

    def __post_init__(self) -> None:
        self.asked: list[str] = []
        self.tokens = 0
        self.generating = BusyClock()

        self._open_requests = 0
        self._request_finished = asyncio.Event()
        self._batches: asyncio.Queue[list[Sample] | None] = asyncio.Queue()
        """The batches that wait to be verified. None tells the workers to stop."""
        in_flight = self.runner.in_flight
        self._backlog = Backlog(high=in_flight, low=max(4 * self.runner.verifier.slots, in_flight // 4))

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
            verifying.create_task(fill_slots(lambda: self.runner.verifier.slots, self._verify_batches))

            async with asyncio.TaskGroup() as requesting:
                for _, prompt_requests in groupby(requests, key=lambda request: request.task.id):
                    await self._wait_for_room()
                    self._request(list(prompt_requests), requesting)
                await asyncio.sleep(0)  # lets the last requests start
                if not self.runner.episodes:
                    on_requested()
            if self.runner.episodes:  # each of their turns is a request, and all must meet the same weights
                on_requested()
            self._batches.put_nowait(None)

    async def _wait_for_room(self) -> None:
        while self._open_requests >= self.runner.in_flight:
            self._request_finished.clear()
            await self._request_finished.wait()
        await self._backlog.wait_for_room()

    def _request(self, requests: list[SampleRequest], requesting: asyncio.TaskGroup) -> None:
        """Ask for those samples of one prompt that are not stored yet."""
        ids = [request.id for request in requests]
        self.asked += ids
        # A reward function scores a prompt's samples together. Any other verifier takes them one by one.
        batches = [ids] if requests[0].task.is_scored else [[id_] for id_ in ids]

        by_id = dict(zip(ids, requests, strict=True))
        for batch in batches:
            self._queue_if_complete(batch)
            for id_ in batch:
                if id_ not in self.rows.samples:
                    self._open_requests += 1
                    requesting.create_task(self._generate(by_id[id_], batch))

    async def _generate(self, request: SampleRequest, batch: list[str]) -> None:
        self.stage.in_flight += 1
        with self.generating, self.while_generating():
            sample = await (self.runner.episodes or self.runner.generator).sample(request)
        self.stage.in_flight -= 1
        self._open_requests -= 1
        self._request_finished.set()

        new_tokens = sum(sample.loss_mask) if sample.loss_mask else len(sample.token_ids) - len(request.begun)
        self.tokens += new_tokens
        self.stage.tokens += new_tokens
        if sample.finish_reason == PAUSED:
            return self.on_paused(sample)

        self.stage.generated += 1
        self.rows.add_sample(sample, request.task)
        self._queue_if_complete(batch)

    def _queue_if_complete(self, batch: list[str]) -> None:
        is_generated = all(id_ in self.rows.samples for id_ in batch)
        is_verified = all(id_ in self.rows.results for id_ in batch)
        if is_generated and not is_verified:
            self._backlog.add(len(batch))
            self.stage.waiting += len(batch)
            self._batches.put_nowait([self.rows.samples[id_] for id_ in batch])

    async def _verify_batches(self) -> None:
        while (batch := await self._batches.get()) is not None:
            task = self.tasks[batch[0].prompt_id]
            results = await self._verify(batch, task)
            self._backlog.take(len(batch))
            self.stage.waiting -= len(batch)

            for sample, result in zip(batch, results, strict=True):
                if sample.id not in self.rows.results:  # an interruption may have left a batch half written
                    count_verdict(self.stage, sample, result, self.tasks)
                    self.rows.add_result(sample, task, result)
                    self.faults.count(result, len(self.rows.results))
        self._batches.put_nowait(None)  # ends the next worker too

    async def _verify(self, batch: list[Sample], task: Task) -> list[VerifyResult]:
        verifier = self.runner.verifier
        if task.is_scored:
            return await verifier.score_batch([self.runner.make_scored_answer(sample, task) for sample in batch])

        (sample,) = batch
        return [await self.runner.cache.judge(Answer(sample.text, task), partial(verifier.verify, sample, task))]


class Backlog:
    """Back-pressure: how many finished samples wait for their verdict, and whether more may be generated.

    Closes when `high` samples wait and opens again at `low`. So requests come in bursts that fill the
    engine's batches, and between them the engine is quiet and leaves its cores to the verifiers;
    letting one request through per verdict would keep it running on nearly empty batches.
    """

    def __init__(self, low: int, high: int) -> None:
        self._low = low
        self._high = high
        self._waiting = 0
        self._open = asyncio.Event()
        self._open.set()

    def add(self, samples: int = 1) -> None:
        self._waiting += samples
        if self._waiting >= self._high:
            self._open.clear()

    def take(self, samples: int = 1) -> None:
        self._waiting -= samples
        if self._waiting <= self._low:
            self._open.set()

    async def wait_for_room(self) -> None:
        await self._open.wait()
