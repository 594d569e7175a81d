"""Publishes a run's progress as Ray metrics for Prometheus. docs/reference/outputs.md lists them.

The driver emits all of them, and polls the actors for their GPUs' figures.
"""

from __future__ import annotations

import asyncio
from collections import Counter as Counts
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from typing import Any

from ray.util.metrics import Counter, Gauge

from haloforge.actors.calls import run_in_background
from haloforge.progress.stages import ProgressListener, Stage

POLL_INTERVAL_S = 10.0
"""The driver polls the actors for GPU utilisation and memory at this interval."""

COUNTERS = {
    "samples": "Samples generated",
    "tokens": "Tokens generated",
    "verdicts": "Verdicts, by status",
    "steps": "Optimizer steps",
}
GAUGES = {
    "cycle": "The current cycle",
    "in_flight": "Requests that are running in the engine",
    "waiting": "Finished samples that have no verdict yet",
    "tokens_per_s": "Tokens generated per second, since the stage began",
    "stage_seconds": "Seconds that a stage has taken so far",
    "train_loss": "Loss per completion token of the last optimizer steps, in nats",
    "kept": "Samples that the last cycle was trained on",
    "pass_rate": "Share of the last cycle's verified samples that solve their prompt",
    "gpu_busy": "Recent utilization of a GPU of the actor's node, from 0 to 1",
    "gpu_memory_bytes": "Memory in use on a GPU of the actor's node, by all processes",
}
TAGS = {
    "samples": ("stage",),
    "tokens": ("stage",),
    "verdicts": ("stage", "status"),
    "stage_seconds": ("stage",),
    "gpu_busy": ("actor", "gpu"),
    "gpu_memory_bytes": ("actor", "gpu"),
}
"""Each metric has these tags, and the tag `run`."""


class RayMetrics(ProgressListener):
    """A progress listener that passes the loop's figures to Ray's metrics agent on the driver's node."""

    def __init__(self, run: str) -> None:
        def create(kind: Any, name: str, description: str) -> Any:
            metric = kind(f"haloforge_{name}", description, tag_keys=("run", *TAGS.get(name, ())))
            metric.set_default_tags({"run": run})
            return metric

        self._counters = {name: create(Counter, name, text) for name, text in COUNTERS.items()}
        self._gauges = {name: create(Gauge, name, text) for name, text in GAUGES.items()}
        self._stage: Stage | None = None
        self._reported: Counts[tuple[str, str]] = Counts()

    def begin(self, stage: Stage) -> None:
        self._stage = stage
        self._reported = count_stage(stage)  # on resume, do not report the earlier driver's counts again
        self.tick()

    def tick(self) -> None:
        stage = self._stage
        if stage is None:
            return

        counts = count_stage(stage)
        for (name, status), increase in (counts - self._reported).items():
            tags = {"stage": stage.name, "status": status}
            self._counters[name].inc(increase, {tag: tags[tag] for tag in TAGS.get(name, ())})
        self._reported = counts

        if stage.cycle is not None:
            self._gauges["cycle"].set(stage.cycle)
        self._gauges["in_flight"].set(stage.in_flight)
        self._gauges["waiting"].set(stage.waiting)
        self._gauges["tokens_per_s"].set(stage.record()["tokens_per_s"] or 0.0)
        self._gauges["stage_seconds"].set(stage.seconds, {"stage": stage.name})
        if stage.loss is not None:
            self._gauges["train_loss"].set(stage.loss)

    def end(self, stage: Stage) -> None:
        self.tick()
        self._stage = None

    def cycle(self, entry: Mapping[str, Any]) -> None:
        for name in ("kept", "pass_rate"):
            if entry.get(name) is not None:
                self._gauges[name].set(entry[name])

    def gpus(self, actor: str, status: Mapping[str, Any]) -> None:
        """Update the GPU gauges from an actor's `status()`."""
        for index, gpu in enumerate(status.get("gpus", ())):
            tags = {"actor": actor, "gpu": str(index)}
            self._gauges["gpu_memory_bytes"].set(gpu["used_bytes"], tags)
            if gpu["busy"] is not None:
                self._gauges["gpu_busy"].set(gpu["busy"], tags)


def count_stage(stage: Stage) -> Counts[tuple[str, str]]:
    """Return a stage's counts so far, keyed by counter name and verdict status."""
    counts = Counts({("verdicts", status): n for status, n in stage.statuses.items()})
    counts[("samples", "")] = stage.generated
    counts[("tokens", "")] = stage.tokens
    counts[("steps", "")] = stage.done if stage.unit == "steps" else 0
    return counts


@asynccontextmanager
async def watch_gpus(
    metrics: RayMetrics, actors: Mapping[str, Callable[[], Awaitable[Mapping[str, Any]]]]
) -> AsyncIterator[None]:
    """Poll the actors' GPUs while the block runs. An actor on a node without a GPU is asked only once."""

    async def watch(name: str) -> None:
        while True:
            status = await actors[name]()
            if not status.get("gpus"):
                return
            metrics.gpus(name, status)
            await asyncio.sleep(POLL_INTERVAL_S)

    async with run_in_background() as start:
        for name in actors:
            start(watch(name))
        yield
