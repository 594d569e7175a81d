"""The trainer: Ray actors that keep the model in memory between updates, and the driver's handle to them."""

from __future__ import annotations

import asyncio
import importlib
import json
import logging
import os
import shutil
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any, Literal, TypeVar

import ray

from haloforge.actors.calls import STATUS_GROUP, await_result, call_ranks, describe_gpus, describe_process
from haloforge.actors.cluster import check_code
from haloforge.actors.folders import FileChunk, FolderReceiver, read_folder, receive_folder, send_folder
from haloforge.actors.sft import build_environment
from haloforge.core.errors import RunStopped
from haloforge.core.records import TrainingExample
from haloforge.processes.tuning import limit_pinned_rounding, pause_collector
from haloforge.run.loop.protocols import UPDATE_REPORT_FILE
from haloforge.trainer import offload
from haloforge.trainer.loading import list_missing_kernels
from haloforge.trainer.memory import TrainingOutOfMemory
from haloforge.trainer.model_trainer import LogRow, ModelTrainer
from haloforge.trainer.plan import CyclePart, UpdatePlan, fit_groups, plan_part, plan_steps
from haloforge.trainer.scoring import TokenScores
from haloforge.trainer.settings import TrainerSettings

log = logging.getLogger("haloforge")

NAME = "trainer-0"
LOG_INTERVAL_S = 1.0

T = TypeVar("T")
AdapterChoice = Literal["current", "served", "previous", "none"]


class TrainerActor(FolderReceiver):
    """Owns one rank's ModelTrainer. The driver decides what it trains on."""

    def __init__(self, settings: TrainerSettings, rank: int = 0) -> None:
        super().__init__("haloforge-trainer-")
        self._settings, self._rank = settings, rank
        if settings.on_gpu:  # torch reads this when it is loaded, which has not happened yet
            os.environ.update(limit_pinned_rounding())
        self._updates = 0
        self._activity = "idle"
        self._log: list[LogRow] = []

    def __repr__(self) -> str:
        return f"trainer-{self._rank}"

    def describe(self) -> dict[str, Any]:
        return describe_process({"scratch": str(self._scratch)})

    def start(self) -> list[str]:
        """Load the model and return warnings. Ray would wrap an error in the constructor, so loading happens here."""
        with pause_collector():
            importlib.import_module(
                "haloforge.trainer.fitting"
            )  # import it while the engine starts, to save time later
        self._trainer = ModelTrainer(self._settings)
        self._host_weights = offload.HostWeights()
        return [*self._trainer.notices, *list_missing_kernels(self._settings)]

    def count_base_bytes(self) -> tuple[int, int]:
        from haloforge.trainer.sharding import count_held_bytes

        return count_held_bytes(self._trainer._model)

    def join(self, ranks: int, rendezvous_file: str) -> None:
        from haloforge.trainer.ranks import join_ranks

        join_ranks(self._rank, ranks, rendezvous_file, self._settings.on_gpu)

    def restore(self, current: str | None, previous: str | None) -> None:
        self._trainer.restore(current, previous)

    def update(self, examples: Sequence[TrainingExample], plan: UpdatePlan, cycle: int) -> str:
        """Train on the examples, if there are any, and return the folder with the adapter and the update's report."""
        out = self._scratch / "update"
        self._log = []
        report: dict[str, Any] = {"trained": bool(examples), "optimizer_steps": 0}
        with self._report_activity(f"train · cycle {cycle}"):
            if examples:
                try:
                    report |= asdict(self._trainer.update(examples, plan, out, self._log.append))
                except TrainingOutOfMemory as e:
                    raise self._add_advice(e, max(len(example.prompt_token_ids) for example in examples)) from None
            else:
                self._trainer.save(out)
        report["log"] = self._log
        (out / UPDATE_REPORT_FILE).write_text(json.dumps(report), encoding="utf-8")
        self._updates += 1
        return str(out)

    def write_random_adapter(self) -> str:
        out = self._scratch / "random"
        self._trainer.write_random_adapter(out)
        return str(out)

    def sleep(self, keeps_base: bool) -> None:
        offload.sleep(self._trainer, self._host_weights if keeps_base else None)

    def wake(self) -> None:
        offload.wake(self._trainer)

    def _add_advice(self, error: TrainingOutOfMemory, prompt: int) -> RunStopped:
        room = error.fits - prompt
        return error.with_advice(
            f"generation.max_new_tokens: {room}" if room > 0 else "shorter prompts",
            None if self._settings.gradient_checkpointing else "hardware.gradient_checkpointing",
            "give the trainer more memory (placement.trainer_memory_gib)",
        )

    def read_folder(self, folder: str) -> Iterator[FileChunk]:
        yield from read_folder(Path(folder))

    def score(self, sequences: Sequence[TrainingExample], adapter: AdapterChoice) -> TokenScores:
        with self._report_activity(f"score {len(sequences)} sequences"):
            return self._trainer.score(sequences, adapter)

    @contextmanager
    def _report_activity(self, activity: str) -> Iterator[None]:
        self._activity = activity
        try:
            yield
        finally:
            self._activity = "idle"

    @ray.method(concurrency_group=STATUS_GROUP)
    def log(self, start: int) -> list[LogRow]:
        """Return the log rows of the running or last update, from row `start` on."""
        return self._log[start:]

    @ray.method(concurrency_group=STATUS_GROUP)
    def status(self) -> dict[str, Any]:
        last = self._log[-1] if self._log else None
        return {"doing": self._activity, "updates": self._updates, "last": last, "gpus": describe_gpus()}

    def close(self) -> None:
        shutil.rmtree(self._scratch, ignore_errors=True)


async def _follow_training(training: Awaitable[T], actor: Any, name: str, on_log: Callable[[LogRow], None]) -> T:
    """Await a training call, and pass every log row to `on_log` before returning its result."""
    task = asyncio.ensure_future(training)
    seen = 0
    try:
        while True:
            done, _ = await asyncio.wait([task], timeout=LOG_INTERVAL_S)
            for row in await await_result(actor.log.options(name="read log").remote(seen), name):
                seen += 1
                on_log(row)
            if done:
                return task.result()
    finally:
        task.cancel()


class RayTrainer:
    """Implements the loop's Trainer protocol with one actor per rank.

    All ranks hold the same adapter. The first one sends it to the driver, and also scores sequences unless the base is
    sharded. They reserve no CPUs, because they run while the generator is idle.

    Args:
        place: Ray's options for the node and GPUs.
        env: environment variables that must be set before torch is imported.
        sleeps: whether it takes turns with the generator on one GPU.
        keeps_base: whether a copy of the frozen base stays in host RAM between turns.
    """

    def __init__(
        self,
        settings: TrainerSettings,
        plan: UpdatePlan,
        place: dict[str, Any],
        env: Mapping[str, str],
        sleeps: bool = False,
        ranks: int = 1,
        keeps_base: bool = False,
    ) -> None:
        self._plan = plan
        self._sleeps, self._keeps_base, self._is_sharded = sleeps, keeps_base, settings.shard
        settings = replace(settings, on_gpu=bool(place.get("num_gpus")))
        options = {
            **place,
            "num_cpus": 0,
            "runtime_env": build_environment(settings, env),
        }
        actor_class = ray.remote(concurrency_groups={STATUS_GROUP: 1})(TrainerActor)
        names = [f"trainer-{rank}" for rank in range(ranks)]
        self._ranks = {
            name: actor_class.options(**options, name=name).remote(settings, n) for n, name in enumerate(names)
        }
        self._actor = self._ranks[NAME]
        self._cycle = 0

    async def _call_all(self, method: str, call: str, *arguments: Any) -> Any:
        """Call every rank and return the first rank's result. `call` is the name in Ray's dashboard."""
        try:
            return await call_ranks(self._ranks, method, call, *arguments)
        except RunStopped:
            for name, actor in self._ranks.items():  # if one rank died, report that and not the others' errors
                await await_result(actor.log.options(name="read log").remote(0), name)
            raise

    async def start(self) -> dict[str, Any]:
        description = await self._call_all("describe", "start trainer")
        check_code(NAME, description)
        if len(self._ranks) > 1:
            await self._call_all("join", "join ranks", len(self._ranks), f"{description['scratch']}/ranks")
        for notice in await self._call_all("start", "load model"):
            log.warning("%s", notice)
        if self._is_sharded:
            held, whole = await self._call_all("count_base_bytes", "count the base")
            log.info("each rank holds %.0f of the base's %.0f MB", held / 1e6, whole / 1e6)
        await self.sleep()
        return description

    async def sleep(self) -> None:
        if self._sleeps:
            await self._call_all("sleep", "sleep", self._keeps_base)

    async def wake(self) -> None:
        if self._sleeps:
            await self._call_all("wake", "wake")

    async def write_random_adapter(self, into: Path) -> None:
        folder = await await_result(
            self._actor.write_random_adapter.options(name="make a random adapter").remote(), NAME
        )
        fetch = self._actor.read_folder.options(num_returns="streaming", name="fetch the random adapter")
        await receive_folder(fetch.remote(folder), into)

    async def restore(self, current: Path | None, previous: Path | None) -> None:
        remote_folders = [
            await send_folder(folder, self._actor, NAME, name) if folder else None
            for folder, name in ((current, "current adapter"), (previous, "previous adapter"))
        ]
        await self._call_all(
            "restore", "restore adapters", *remote_folders
        )  # they share a node, so all see these folders

    async def update(
        self,
        examples: Sequence[TrainingExample],
        learning_rate: float,
        seed: int,
        cycle: int,
        into: Path,
        on_log: Callable[[Mapping[str, float]], None],
        part: CyclePart | None = None,
    ) -> None:
        """Train, and copy the result to `into`. Each row passed to `on_log` also has `steps`, the planned total."""
        plan = replace(self._plan, learning_rate=learning_rate, seed=seed)
        plan = fit_groups(examples, plan_part(plan, part) if part else plan)
        steps = plan_steps(len(examples), plan).steps if examples else 0
        self._cycle = cycle
        call = self._call_all("update", f"train · cycle {cycle}", examples, plan, cycle)
        folder = await _follow_training(call, self._actor, NAME, lambda row: on_log({**row, "steps": steps}))
        fetch = self._actor.read_folder.options(num_returns="streaming", name=f"fetch adapter · cycle {cycle}")
        await receive_folder(fetch.remote(folder), into)

    async def score(self, sequences: Sequence[TrainingExample], adapter: AdapterChoice) -> TokenScores:
        name = f"score · cycle {self._cycle}"
        if self._is_sharded:
            return await self._call_all("score", name, sequences, adapter)
        return await await_result(self._actor.score.options(name=name).remote(sequences, adapter), NAME)

    async def status(self) -> dict[str, Any]:
        return await await_result(self._actor.status.options(name="status").remote(), NAME)

    async def close(self) -> None:
        await self._call_all("close", "close")
