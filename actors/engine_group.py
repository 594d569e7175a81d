"""Presents several vLLM engines as one Generator, which spreads prompts over them and syncs weights to all.

They are separate engines, because with vLLM's own data parallelism a new adapter reaches only one replica.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Literal

from haloforge.actors.calls import is_held_out
from haloforge.actors.generator import RayGenerator
from haloforge.core.errors import WeightSyncFailed
from haloforge.core.records import Sample, SampleRequest, TrainingExample
from haloforge.engine.sync_check import ExactReport, MergedModel, check_tensors


class EngineGroup:
    """Routes requests to engines. All evaluation goes to the first, because even greedy output differs by machine."""

    def __init__(self, engines: Sequence[RayGenerator]) -> None:
        self.engines = engines
        self.generated = Counter[str]()
        """The number of samples that each engine has generated, by name."""
        self._running = [Counter[str]() for _ in engines]
        """For each engine, the number of running requests per prompt."""
        self._in_sync = True

    async def start(self) -> list[dict[str, Any]]:
        return await asyncio.gather(*(engine.start() for engine in self.engines))

    async def sample(self, request: SampleRequest) -> Sample:
        """Raises WeightSyncFailed while only some of the engines have the last adapter."""
        if not self._in_sync:
            raise WeightSyncFailed("not all engines serve the last adapter, so none of them may generate")

        number = self._choose(request)
        engine = self.engines[number]
        running = self._running[number]
        prompt_id = request.task.id

        running[prompt_id] += 1
        try:
            sample = await engine.sample(request)
        finally:
            running[prompt_id] -= 1
            if not running[prompt_id]:
                del running[prompt_id]

        self.generated[engine.name] += 1
        return sample

    def _choose(self, request: SampleRequest) -> int:
        """Return an engine's index: one that is running this prompt, for its prefix cache, or else the least loaded."""
        if is_held_out(request.id, request.cycle):
            return 0
        loads = [(request.task.id not in running, running.total()) for running in self._running]
        return loads.index(min(loads))

    async def score(
        self, sequences: Sequence[TrainingExample], adapter: Literal["current", "none"] = "current"
    ) -> list[tuple[float, ...]]:
        return await self.engines[0].score(sequences, adapter)

    async def load_adapter(self, folder: Path, cycle: int) -> None:
        # With several engines, `sample` is refused until `inspect_adapter` has checked all of them.
        self._in_sync = len(self.engines) == 1
        await asyncio.gather(*(engine.load_adapter(folder, cycle) for engine in self.engines))

    async def inspect_adapter(self) -> ExactReport | MergedModel:
        """Merge the sync check reports of all engines. Raises WeightSyncFailed, naming the engine that differs."""
        reports = await asyncio.gather(*(engine.inspect_adapter() for engine in self.engines))
        for engine, report in zip(self.engines, reports, strict=True):
            check_tensors(replace(report, adapter=f"{report.adapter} in {engine.name}"))
        self._in_sync = True
        if isinstance(reports[0], MergedModel):
            return reports[0]
        return replace(reports[0], workers=sum(report.workers for report in reports))

    async def drop_previous(self) -> None:
        await asyncio.gather(*(engine.drop_previous() for engine in self.engines))

    async def unload_adapter(self) -> None:
        await asyncio.gather(*(engine.unload_adapter() for engine in self.engines))

    async def sleep(self) -> None:
        await asyncio.gather(*(engine.sleep() for engine in self.engines))

    async def wake(self) -> None:
        await asyncio.gather(*(engine.wake() for engine in self.engines))

    async def close(self) -> None:
        await asyncio.gather(*(engine.close() for engine in self.engines))
