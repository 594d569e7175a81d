"""Generates samples and verifies each as it arrives. Both are written to disk at once, and read back on resuming.

It needs a generator, a verifier and two files of rows, but no trainer and no run folder.

A prompt's samples are asked for together, and each is verified as soon as it is finished. The next prompt follows once
fewer than `generation.batch_size` × `raft.samples_per_prompt` requests are open; `Backlog` says when they pause.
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
from haloforge.core.records import PAUSED, Answer, Sample, SampleRequest, Task, VerifiedSample, VerifyResult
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
    async def verify(self, sample: Sample, prompt: Task) -> VerifyResult: ...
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
    """The share of verdicts that may be lost to faults of the verifiers before the run stops."""

    def make_fault_counter(self) -> FaultCounter:
        return FaultCounter(self.max_faults, "raise verifiers.max_infra_errors")

    async def run_stage(
        self,
        stage: Stage,
        progress: ProgressListener,
        requests: Iterable[SampleRequest],
        prompts: Mapping[str, Task],
        files: Sequence[RowFile],
    ) -> Rollout:
        """Answer all requests as one stage with a progress line of its own. `files` get samples and verdicts."""
        rows = RolloutRows(*files)
        if rows.samples:
            log.info("Loading cached samples... (%d generated, %d verified)", len(rows.samples), len(rows.results))
        rows.count_into(stage, prompts)
        with closing(rows), progress.during(stage):
            return await self.fill(rows, requests, prompts, stage)

    async def fill(
        self,
        rows: RolloutRows,
        requests: Iterable[SampleRequest],
        prompts: Mapping[str, Task],
        stage: Stage,
        faults: FaultCounter | None = None,
        while_generating: Callable[[], AbstractContextManager[None]] = nullcontext,
        on_requested: Callable[[], None] = lambda: None,
        on_paused: Callable[[Sample], None] = lambda _: None,
    ) -> Rollout:
        """Generate and verify what `rows` lack of these requests, within a stage that is running already.

        Args:
            prompts: every prompt that the requests and the stored rows name, by id.
            faults: the counter of lost verdicts, if several calls fill the same rows.
            while_generating: a context that surrounds each request.
            on_requested: called once the generator has the last request.
            on_paused: gets each answer that has used up its request's budget. It is not stored or verified here.
        """
        verifier, asked, running, tokens = self.verifier, list[str](), 0, 0
        waiting: asyncio.Queue[Sample | None] = asyncio.Queue()
        backlog = Backlog(high=self.in_flight, low=max(4 * verifier.slots, self.in_flight // 4))
        finished, faults = asyncio.Event(), faults or self.make_fault_counter()
        generating, busy_before, start = BusyClock(), verifier.busy_seconds(), time.monotonic()

        async def generate_all(requesting: asyncio.TaskGroup) -> None:
            nonlocal running
            for _, of_prompt in groupby(requests, key=lambda request: request.prompt.id):
                while running >= self.in_flight:
                    finished.clear()
                    await finished.wait()
                await backlog.wait_for_room()
                for request in of_prompt:
                    asked.append(request.id)
                    if request.id not in rows.samples:
                        running += 1
                        requesting.create_task(generate(request))
                    elif request.id not in rows.results:
                        queue(rows.samples[request.id])

        async def generate(request: SampleRequest) -> None:
            nonlocal running, tokens
            stage.in_flight += 1
            with generating, while_generating():
                sample = await self.generator.sample(request)
            running -= 1
            finished.set()
            tokens += len(sample.token_ids) - len(request.begun)
            stage.in_flight -= 1
            stage.tokens += len(sample.token_ids) - len(request.begun)
            if sample.finish_reason == PAUSED:
                return on_paused(sample)
            stage.generated += 1
            rows.add_sample(sample, request.prompt)
            if request.id not in rows.results:
                queue(sample)

        def queue(sample: Sample) -> None:
            backlog.add()
            stage.waiting += 1
            waiting.put_nowait(sample)

        async def verify() -> None:
            while (sample := await waiting.get()) is not None:
                prompt = prompts[sample.prompt_id]
                result = await self.cache.judge(Answer(sample.text, prompt), partial(verifier.verify, sample, prompt))
                backlog.take()
                stage.waiting -= 1
                count_verdict(stage, sample, result, prompts)
                rows.add_result(sample, prompt, result)
                faults.count(result, len(rows.results))
            waiting.put_nowait(None)  # ends the next worker too

        async with asyncio.TaskGroup() as verifying:
            verifying.create_task(fill_slots(lambda: verifier.slots, verify))
            async with asyncio.TaskGroup() as requesting:
                await generate_all(requesting)
                await asyncio.sleep(0)  # lets the last requests start
                on_requested()
            waiting.put_nowait(None)
        busy = verifier.busy_seconds()
        seconds: StageSeconds = {
            "generate": generating.seconds,
            "verify": max((busy[name] - busy_before.get(name, 0.0) for name in busy), default=0.0),
            "generate_and_verify": time.monotonic() - start,
        }
        return Rollout(rows.select(asked), seconds, tokens)


class Backlog:
    """Back-pressure: how many finished samples wait for their verdict, and whether more may be generated.

    Closes when `high` samples wait and opens again at `low`. So requests come in bursts that fill the
    engine's batches, and between them the engine is quiet and leaves its cores to the verifiers;
    letting one request through per verdict would keep it running on nearly empty batches.
    """

    def __init__(self, low: int, high: int) -> None:
        self._low, self._high, self._waiting = low, high, 0
        self._open = asyncio.Event()
        self._open.set()

    def add(self) -> None:
        self._waiting += 1
        if self._waiting >= self._high:
            self._open.clear()

    def take(self) -> None:
        self._waiting -= 1
        if self._waiting <= self._low:
            self._open.set()

    async def wait_for_room(self) -> None:
        await self._open.wait()
