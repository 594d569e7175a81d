"""The trainer: a Ray actor for each rank, which runs RAFT's updates or an SFT, and the driver's handles to them."""

from __future__ import annotations

import asyncio
import importlib
import json
import logging
import os
import shutil
import tempfile
import threading
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any, Literal, NamedTuple

import ray

from haloforge.actors.calls import STATUS_GROUP, await_result, describe_gpus, describe_process
from haloforge.actors.cluster import check_code
from haloforge.actors.folders import FileChunk, IncomingFolder, read_folder
from haloforge.core import leash
from haloforge.core.errors import RunStopped, lose_process_on_error
from haloforge.core.files import stop_on_write_error
from haloforge.core.fingerprints import has_fingerprint
from haloforge.core.records import TrainingExample
from haloforge.core.usage_reports import OPT_OUTS
from haloforge.processes.tuning import (
    KEPT_MEMORY,
    THREAD_WAITING,
    limit_pinned_cache,
    pause_collector,
    preload_jemalloc,
)
from haloforge.run.loop.protocols import UPDATE_REPORT_FILE
from haloforge.trainer import offload
from haloforge.trainer.checkpoints import CheckpointState
from haloforge.trainer.loading import list_missing_kernels
from haloforge.trainer.memory import TrainingOutOfMemory, advise_if_out_of_memory
from haloforge.trainer.model_trainer import LogRow, ModelTrainer
from haloforge.trainer.plan import CyclePart, UpdatePlan, fit_groups, plan_part, plan_steps
from haloforge.trainer.scoring import TokenScores
from haloforge.trainer.settings import TrainerSettings
from haloforge.trainer.sft import SftJob, SftReport, run_sft

log = logging.getLogger("haloforge")

NAME = "trainer-0"
LOG_INTERVAL_S = 1.0
RAFT_MEMORY_REMEDY = "raise placement.trainer_memory_gib, or lower generation.max_new_tokens"
SFT_MEMORY_REMEDY = "lower data.max_seq_length"

AdapterChoice = Literal["current", "served", "previous", "none"]


class TrainerProgress(NamedTuple):
    rows: list[LogRow]
    checkpoints: list[str]
    """The folders of an SFT's checkpoints that the driver has not fetched yet."""
    module_calls: int
    """A count of forward calls. It shows that an SFT is alive, even during an evaluation or between two log rows."""


class TrainerActor:
    """Owns one rank's model, which RAFT keeps in memory between updates. The driver decides what it trains on."""

    def __init__(self, settings: TrainerSettings, rank: int = 0) -> None:
        self._scratch = Path(tempfile.mkdtemp(prefix="haloforge-trainer-"))
        leash.kill_at_exit(leash.make_token(), folders=(str(self._scratch),))  # deleted however this process ends
        tempfile.tempdir = str(self._scratch)
        if settings.on_gpu:  # torch reads these variables on import, which has not happened yet
            os.environ.update(limit_pinned_cache())

        self._settings = settings
        self._rank = rank
        self._updates = 0
        self._activity = "idle"
        self._log: list[LogRow] = []
        self._module_calls = 0

        # An SFT's checkpoints wait on this node until the driver has fetched them.
        self._waiting: list[Path] = []
        self._sent: list[Path] = []
        self._room_for_checkpoint = threading.Semaphore()
        self._checkpoints: CheckpointState | None = None

    def __repr__(self) -> str:
        return f"trainer-{self._rank}"

    def describe(self) -> dict[str, Any]:
        return describe_process() | {"scratch": str(self._scratch)}

    def import_libraries(self) -> list[str]:
        """Import the training libraries while the engine starts, and return warnings about missing kernels."""
        with pause_collector():
            importlib.import_module("haloforge.trainer.fitting")
        return list_missing_kernels(self._settings)

    def start(self) -> list[str]:
        """Load the model and return warnings. Ray would wrap an error in the constructor, so loading happens here."""
        with advise_if_out_of_memory(RAFT_MEMORY_REMEDY):
            self._trainer = ModelTrainer(self._settings)
        self._host_weights = offload.HostWeights()
        return self._trainer.notices

    def count_base_bytes(self) -> tuple[int, int]:
        from haloforge.trainer.sharding import count_held_bytes

        return count_held_bytes(self._trainer._model)

    def join(self, ranks: int, rendezvous_file: str) -> None:
        from haloforge.trainer.ranks import join_ranks

        join_ranks(self._rank, ranks, rendezvous_file, self._settings.on_gpu)

    def restore(self, current: str | None, previous: str | None) -> None:
        with advise_if_out_of_memory(RAFT_MEMORY_REMEDY):
            self._trainer.restore(current, previous)

    def update(self, examples: Sequence[TrainingExample], plan: UpdatePlan, cycle: int) -> str:
        """Train on the examples, if there are any, and return the folder with the adapter and the update's report."""
        output_dir = self._scratch / "update"
        self._log = []
        report: dict[str, Any] = {"trained": bool(examples), "optimizer_steps": 0}

        with self._report_activity(f"train · cycle {cycle}"), advise_if_out_of_memory(RAFT_MEMORY_REMEDY):
            if examples:
                try:
                    result = self._trainer.update(examples, plan, output_dir, self._log.append)
                except TrainingOutOfMemory as e:
                    longest_prompt = max(len(example.prompt_token_ids) for example in examples)
                    raise self._add_advice(e, longest_prompt) from None
                report |= asdict(result)
            else:
                self._trainer.save(output_dir, sync=False)

        report["log"] = self._log
        (output_dir / UPDATE_REPORT_FILE).write_text(json.dumps(report), encoding="utf-8")
        self._updates += 1
        return str(output_dir)

    def write_random_adapter(self) -> str:
        output_dir = self._scratch / "random"
        self._trainer.write_random_adapter(output_dir)
        return str(output_dir)

    def sleep(self, keeps_base: bool) -> None:
        with lose_process_on_error("the trainer could not leave the GPU"):
            offload.sleep(self._trainer, self._host_weights if keeps_base else None)

    def wake(self) -> None:
        with lose_process_on_error("the trainer could not take the GPU back"):
            offload.wake(self._trainer)

    def _add_advice(self, error: TrainingOutOfMemory, prompt_tokens: int) -> RunStopped:
        max_new_tokens = error.fits - prompt_tokens
        return error.with_advice(
            f"generation.max_new_tokens: {max_new_tokens}" if max_new_tokens > 0 else "shorter prompts",
            None if self._settings.gradient_checkpointing else "hardware.gradient_checkpointing",
            "give the trainer more memory (placement.trainer_memory_gib)",
        )

    def has_folder(self, folder: str, digest: str) -> bool:
        """Whether this node sees the same model or adapter folder under the same path."""
        return has_fingerprint(folder, digest)

    def train(self, job: SftJob, folder: str, resume: str | None, best: str | None) -> SftReport:
        """Run a whole SFT. All ranks write to `folder`, the first rank's scratch folder."""
        from torch.nn.modules.module import register_module_forward_pre_hook

        on_checkpoint = self._offer_checkpoint if self._rank == 0 else None
        with (
            self._report_activity("sft"),
            advise_if_out_of_memory(SFT_MEMORY_REMEDY),
            register_module_forward_pre_hook(self._count_module_call),
        ):
            return run_sft(
                job,
                folder,
                self._log.append,
                resume=resume,
                best=best,
                on_checkpoint=on_checkpoint,
                on_start=self._on_start,
            )

    def _count_module_call(self, *_: object) -> None:
        self._module_calls += 1

    def _on_start(self, checkpoints: CheckpointState) -> None:
        self._checkpoints = checkpoints

    def _offer_checkpoint(self, checkpoint: Path) -> None:
        """Offer a checkpoint to the driver. Block while two are unfetched, so a slow network cannot fill the disk."""
        self._waiting.append(checkpoint)
        self._room_for_checkpoint.acquire()

    def delete_sent(self, checkpoint: str) -> None:
        """Delete the checkpoints that the driver has fetched, except the best, which may be needed at the end."""
        best = self._checkpoints.best if self._checkpoints else None
        self._waiting.remove(Path(checkpoint))
        self._room_for_checkpoint.release()
        self._sent.append(Path(checkpoint))

        for folder in [path for path in self._sent if path != best]:
            self._sent.remove(folder)
            shutil.rmtree(folder, ignore_errors=True)

    def expect_folder(self, name: str) -> None:
        self._incoming = IncomingFolder(self._scratch / name)

    def receive(self, chunk: FileChunk) -> None:
        self._incoming.add(chunk)

    def finish_folder(self) -> str:
        return str(self._incoming.finish(sync=False))

    def read_folder(self, folder: str) -> Iterator[FileChunk]:
        yield from read_folder(Path(folder))

    def score(self, sequences: Sequence[TrainingExample], adapter: AdapterChoice) -> TokenScores:
        with self._report_activity(f"score {len(sequences)} sequences"), advise_if_out_of_memory(RAFT_MEMORY_REMEDY):
            return self._trainer.score(sequences, adapter)

    @contextmanager
    def _report_activity(self, activity: str) -> Iterator[None]:
        self._activity = activity
        try:
            yield
        finally:
            self._activity = "idle"

    @ray.method(concurrency_group=STATUS_GROUP)
    def read_progress(self, first_row: int) -> TrainerProgress:
        """Describe the running or last training, with its log rows from `first_row` on."""
        waiting = list(map(str, self._waiting))  # read before the log, so the rows cover these checkpoints
        return TrainerProgress(self._log[first_row:], waiting, self._module_calls)

    @ray.method(concurrency_group=STATUS_GROUP)
    def request_stop(self) -> bool:
        """Ask an SFT to save a checkpoint and stop after its current step. Return whether it has any steps to save."""
        if self._checkpoints is None:
            return False
        self._checkpoints.is_stop_requested = True
        return self._checkpoints.has_stepped

    @ray.method(concurrency_group=STATUS_GROUP)
    def status(self) -> dict[str, Any]:
        last_row = self._log[-1] if self._log else None
        return {"doing": self._activity, "updates": self._updates, "last": last_row, "gpus": describe_gpus()}

    @ray.method(concurrency_group=STATUS_GROUP)
    def close(self) -> None:
        """Remove the scratch folder, without waiting for an update that the driver has abandoned."""
        shutil.rmtree(self._scratch, ignore_errors=True)


def build_variables(settings: TrainerSettings) -> dict[str, str]:
    """Return the default environment of a trainer's actor."""
    variables = THREAD_WAITING | KEPT_MEMORY
    if settings.threads:
        variables["OMP_NUM_THREADS"] = str(settings.threads)
    if not settings.on_gpu:
        variables |= preload_jemalloc()
    return variables


class TrainerRanks:
    """The driver's handle to the actors of all ranks, which share a node.

    They reserve no CPUs, because they run while the generator is idle.

    Args:
        place: Ray's options for the node and GPUs.
        env: environment variables that must be set before torch is imported.
    """

    def __init__(self, settings: TrainerSettings, place: dict[str, Any], env: Mapping[str, str], ranks: int) -> None:
        variables = {**build_variables(settings), **env, **OPT_OUTS}
        options = {**place, "num_cpus": 0, "runtime_env": {"env_vars": variables}}
        actor_class = ray.remote(concurrency_groups={STATUS_GROUP: 1})(TrainerActor)
        self.actors = [
            actor_class.options(**options, name=f"trainer-{rank}").remote(settings, rank) for rank in range(ranks)
        ]

    async def call(self, method: str, call: str, *arguments: Any, rank: int = 0) -> Any:
        """Call a method of one rank. `call` is the name in Ray's dashboard. Errors are those of `await_result`."""
        result = getattr(self.actors[rank], method).options(name=call).remote(*arguments)
        return await await_result(result, f"trainer-{rank}")

    async def call_all(self, method: str, call: str, *arguments: Any) -> Any:
        """Call every rank and return the first rank's result."""
        ranks = range(len(self.actors))
        try:
            results = await asyncio.gather(*(self.call(method, call, *arguments, rank=rank) for rank in ranks))
        except RunStopped:
            for rank in ranks:  # if one rank died, report that and not the others' errors
                await self._read_progress(first_row=0, rank=rank)
            raise
        return results[0]

    async def _read_progress(self, first_row: int, rank: int = 0) -> TrainerProgress:
        return await self.call("read_progress", "read log", first_row, rank=rank)

    async def follow(self, call: Awaitable[Any], on_progress: Callable[[TrainerProgress], Awaitable[None]]) -> Any:
        """Await a training call and return its result. Report the first rank's progress as it runs and at its end."""
        training = asyncio.ensure_future(call)
        training.add_done_callback(lambda done: done.cancelled() or done.exception())  # mark the error as retrieved

        rows_seen = 0
        has_ended = False
        try:
            while not has_ended:
                await asyncio.wait([training], timeout=LOG_INTERVAL_S)
                has_ended = training.done()  # checked before reading the progress, so no last rows are missed
                progress = await self._read_progress(first_row=rows_seen)
                rows_seen += len(progress.rows)
                await on_progress(progress)
        finally:
            training.cancel()
        return training.result()

    async def start(self) -> dict[str, Any]:
        """Join the ranks, and return the first one's description."""
        description = await self.call_all("describe", "start trainer")
        check_code(NAME, description)

        if len(self.actors) > 1:
            rendezvous_file = f"{description['scratch']}/ranks"
            await self.call_all("join", "join ranks", len(self.actors), rendezvous_file)

        for notice in await self.call_all("import_libraries", "import libraries"):
            log.warning("%s", notice)
        return description

    async def send(self, folder: Path, name: str) -> str:
        """Send a folder, and return its path on the ranks' node."""
        await self.call("expect_folder", f"send {name}", name)
        for chunk in read_folder(folder):
            await self.call("receive", f"send {name}", chunk)
        return await self.call("finish_folder", f"send {name}")

    async def fetch(self, folder: str, into: Path, call: str) -> Path:
        """Copy a folder of the first rank's node to `into`."""
        chunks = self.actors[0].read_folder.options(num_returns="streaming", name=call).remote(folder)
        with stop_on_write_error(into):
            incoming = IncomingFolder(into)
            async for chunk in chunks:
                incoming.add(await chunk)
            return incoming.finish()


class RayTrainer:
    """Implements the loop's Trainer protocol with one actor per rank.

    All ranks hold the same adapter. The first one sends it to the driver, and also scores sequences unless the base is
    sharded.

    Args:
        place, env: as for `TrainerRanks`.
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
        self._sleeps = sleeps
        self._keeps_base = keeps_base
        self._is_sharded = settings.shard
        self._ranks = TrainerRanks(replace(settings, on_gpu=bool(place.get("num_gpus"))), place, env, ranks)
        self._cycle = 0

    async def start(self) -> dict[str, Any]:
        description = await self._ranks.start()
        for notice in await self._ranks.call_all("start", "load model"):
            log.warning("%s", notice)
        if self._is_sharded:
            held_bytes, total_bytes = await self._ranks.call_all("count_base_bytes", "count the base")
            log.info("each rank holds %.0f of the base's %.0f MB", held_bytes / 1e6, total_bytes / 1e6)
        await self.sleep()
        return description

    async def sleep(self) -> None:
        if self._sleeps:
            await self._ranks.call_all("sleep", "sleep", self._keeps_base)

    async def wake(self) -> None:
        if self._sleeps:
            await self._ranks.call_all("wake", "wake")

    async def write_random_adapter(self, into: Path) -> None:
        folder = await self._ranks.call("write_random_adapter", "make a random adapter")
        await self._ranks.fetch(folder, into, "fetch the random adapter")

    async def restore(self, current: Path | None, previous: Path | None) -> None:
        sent_current = await self._ranks.send(current, "current adapter") if current else None
        sent_previous = await self._ranks.send(previous, "previous adapter") if previous else None
        await self._ranks.call_all("restore", "restore adapters", sent_current, sent_previous)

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
        if part:
            plan = plan_part(plan, part)
        plan = fit_groups(examples, plan)
        steps = plan_steps(len(examples), plan).steps if examples else 0
        self._cycle = cycle

        async def forward_progress(progress: TrainerProgress) -> None:
            for row in progress.rows:
                on_log({**row, "steps": steps})

        training = self._ranks.call_all("update", f"train · cycle {cycle}", examples, plan, cycle)
        folder = await self._ranks.follow(training, forward_progress)
        await self._ranks.fetch(folder, into, f"fetch adapter · cycle {cycle}")

    async def score(self, sequences: Sequence[TrainingExample], adapter: AdapterChoice) -> TokenScores:
        call = self._ranks.call_all if self._is_sharded else self._ranks.call
        return await call("score", f"score · cycle {self._cycle}", sequences, adapter)

    async def status(self) -> dict[str, Any]:
        return await self._ranks.call("status", "status")

    async def close(self) -> None:
        await self._ranks.call_all("close", "close")
