"""Runs supervised fine-tuning in one actor per rank, and streams the first rank's logs and checkpoints back."""

from __future__ import annotations

import asyncio
import importlib
import logging
import shutil
import threading
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import ray

from haloforge.actors.base_models import ensure_base_model
from haloforge.actors.calls import await_result, call_ranks, describe_gpus, describe_process
from haloforge.actors.cluster import Cluster, Node, check_code, pin_to_node
from haloforge.actors.folders import FileChunk, FolderReceiver, read_folder, receive_folder, send_folder
from haloforge.core.errors import BadInput
from haloforge.core.files import stop_on_write_error
from haloforge.core.fingerprints import fingerprint, has_fingerprint
from haloforge.hardware.devices import NO_GPU_ENVIRONMENT
from haloforge.processes.tuning import KEPT_MEMORY, THREAD_WAITING, pause_collector, preload_jemalloc
from haloforge.trainer.checkpoints import CheckpointState
from haloforge.trainer.loading import list_missing_kernels
from haloforge.trainer.model_trainer import LogRow
from haloforge.trainer.settings import TrainerSettings
from haloforge.trainer.sft import SftJob, SftReport, run_sft

log = logging.getLogger("haloforge")

NAME = "sft-0"
LOG_INTERVAL_S = 2.0


class SftActor(FolderReceiver):
    """Trains in one thread, and serves log rows and checkpoints from others.

    Training pauses while two checkpoints are waiting for the driver, so that a slow network cannot fill this node's
    disk.
    """

    def __init__(self, rank: int = 0) -> None:
        super().__init__("haloforge-sft-")
        self._rank = rank
        self._log: list[LogRow] = []
        self._waiting: list[Path] = []
        self._sent: list[Path] = []
        self._changed = threading.Condition()
        self._checkpoints: CheckpointState | None = None
        self._ended = False

    def __repr__(self) -> str:
        return f"sft-{self._rank}"

    def describe(self, settings: TrainerSettings) -> dict[str, Any]:
        return describe_process({"scratch": str(self._scratch), "warnings": list_missing_kernels(settings)})

    def join(self, ranks: int, rendezvous_file: str, on_gpu: bool) -> None:
        from haloforge.trainer.ranks import join_ranks

        join_ranks(self._rank, ranks, rendezvous_file, on_gpu)

    def has_folder(self, folder: str, digest: str) -> bool:
        """Whether this node sees the same model or adapter folder under the same path."""
        return has_fingerprint(folder, digest)

    def train(self, job: SftJob, folder: str, resume: str | None, best: str | None) -> SftReport:
        """Run the training. All ranks write to `folder`, the first rank's scratch folder."""
        try:
            with pause_collector():
                importlib.import_module("haloforge.trainer.fitting")
            return run_sft(
                job,
                folder,
                self._log.append,
                resume=resume,
                best=best,
                on_checkpoint=None if self._rank else self._offer_checkpoint,
                on_start=self._on_start,
            )
        finally:
            with self._changed:
                self._ended = True
                self._changed.notify_all()

    def _on_start(self, checkpoints: CheckpointState) -> None:
        self._checkpoints = checkpoints

    def _offer_checkpoint(self, checkpoint: Path) -> None:
        with self._changed:
            self._waiting.append(checkpoint)
            self._changed.notify_all()
            self._changed.wait_for(lambda: len(self._waiting) < 2)

    def progress(self, start: int, wait_s: float) -> tuple[list[LogRow], list[str]]:
        """Return the log rows from `start` on and the unfetched checkpoints, waiting up to `wait_s` for one."""
        with self._changed:
            self._changed.wait_for(lambda: self._waiting or self._ended, wait_s)
            waiting = list(map(str, self._waiting))
        return self._log[start:], waiting  # read last, so that it includes the rows of those checkpoints

    def delete_sent(self, checkpoint: str) -> None:
        """Delete the checkpoints that the driver has fetched, except the best, which may be needed at the end."""
        best = self._checkpoints.best if self._checkpoints else None
        with self._changed:
            self._waiting.remove(Path(checkpoint))
            self._changed.notify_all()
        self._sent.append(Path(checkpoint))
        for folder in [path for path in self._sent if path != best]:
            self._sent.remove(folder)
            shutil.rmtree(folder, ignore_errors=True)

    def read_folder(self, folder: str) -> Iterator[FileChunk]:
        yield from read_folder(Path(folder))

    def status(self) -> dict[str, Any]:
        return {"doing": "sft", "last": self._log[-1] if self._log else None, "gpus": describe_gpus()}

    def close(self) -> None:
        shutil.rmtree(self._scratch, ignore_errors=True)


@dataclass(frozen=True)
class TrainingPlacement:
    """The node, GPUs and environment of an SFT."""

    node: Node
    gpus: int = 0
    """The GPUs of each rank."""
    env: Mapping[str, str] = field(default_factory=dict)
    """The user's environment variables, and those that the device needs."""
    ranks: int = 1

    @property
    def threads(self) -> int:
        """The threads of each rank. Ranks use all of the node's cores, because no other actor runs meanwhile."""
        return max(1, self.node.cpus // self.ranks)

    def options(self, settings: TrainerSettings) -> dict[str, Any]:
        hidden = {} if self.gpus else NO_GPU_ENVIRONMENT
        variables = build_environment(settings, {**hidden, **self.env})
        return {**pin_to_node(self.node), "num_gpus": self.gpus, "runtime_env": variables}


def choose_placement(
    cluster: Cluster, use_gpu: bool, node_name: str | None, env: Mapping[str, str], ranks: int = 1
) -> TrainingPlacement:
    """Choose the node called `node_name`, or else the driver's, unless only another node has the wanted GPU.

    Raises:
        BadInput: there is no such node, or it has fewer GPUs than ranks.
    """
    with_gpu = [node for node in cluster.nodes if node.gpus] if use_gpu else []
    default = cluster.here if cluster.here.gpus else (with_gpu or cluster.nodes)[0]
    node = cluster.node(node_name, "placement.trainer_node", default)
    gpus = 1 if use_gpu and node.gpus else 0
    if gpus and node.gpus < ranks:
        raise BadInput(f"training.ranks is {ranks}, but {node} has {node.gpus} free GPUs: each rank needs its own")
    if gpus and ray.available_resources().get("GPU", 0) < 1:
        log.warning("every GPU of the cluster is in use; the training waits until one is free")
    return TrainingPlacement(node, gpus, env, ranks)


def build_environment(settings: TrainerSettings, env: Mapping[str, str] | None = None) -> dict[str, Any]:
    """Return Ray's runtime environment for a training actor. `env` overrides the defaults."""
    variables = THREAD_WAITING | KEPT_MEMORY | ({} if settings.on_gpu else preload_jemalloc())
    if settings.threads:
        variables["OMP_NUM_THREADS"] = str(settings.threads)
    return {"env_vars": {**variables, **(env or {})}}


async def train_in_actor(
    cluster: Cluster,
    place: TrainingPlacement,
    job: SftJob,
    into: Path,
    on_log: Callable[[LogRow], None],
    *,
    resume: Path | None = None,
    best: Path | None = None,
    on_checkpoint: Callable[[Path], None] | None = None,
) -> SftReport:
    """Run SFT on a node of the cluster, stream its log rows to `on_log`, and copy the model to `into`.

    Checkpoints are copied next to `into`, and each is passed to `on_checkpoint` after its log rows. The base model, and
    any adapter or checkpoint to resume from, are sent to the node if it lacks them.

    Raises:
        HaloforgeError: whatever `run_sft` raises, or ProcessLost if an actor dies.
    """
    base = job.settings.model_dir
    here = await ensure_base_model(cluster, place.node, base)
    job = replace(job, settings=replace(job.settings, model_dir=here, base_name=base, on_gpu=bool(place.gpus)))
    options = {"num_cpus": 0, "max_concurrency": 4, **place.options(job.settings)}
    ranks = {f"sft-{n}": ray.remote(SftActor).options(name=f"sft-{n}", **options).remote(n) for n in range(place.ranks)}
    actor = ranks[NAME]
    description = await call_ranks(ranks, "describe", "start trainer", job.settings)
    check_code(NAME, description)
    for warning in description["warnings"]:
        log.warning("%s", warning)
    if place.ranks > 1:
        await call_ranks(ranks, "join", "join ranks", place.ranks, f"{description['scratch']}/ranks", bool(place.gpus))

    async def ensure_on_node(folder: Path, name: str) -> str:
        """Return the folder's path on the actor's node, after sending it there if necessary."""
        if await await_result(
            actor.has_folder.options(name="look for folders").remote(str(folder), fingerprint(folder)), NAME
        ):
            return str(folder)
        log.info("sending %s to the trainer's node", folder)
        return await send_folder(folder, actor, NAME, name)

    adapter = await ensure_on_node(Path(job.adapter_dir), "adapter") if job.adapter_dir else None
    job = replace(job, adapter_dir=adapter)
    starts = [await ensure_on_node(folder, f"from/{folder.name}") if folder else None for folder in (resume, best)]
    training = asyncio.ensure_future(call_ranks(ranks, "train", "sft", job, description["scratch"], *starts))
    training.add_done_callback(lambda done: done.cancelled() or done.exception())  # mark the error as retrieved
    seen = 0
    while True:
        ended = training.done()
        rows, waiting = await await_result(actor.progress.options(name="read log").remote(seen, LOG_INTERVAL_S), NAME)
        seen += len(rows)
        for row in rows:
            on_log(row)
        for folder in waiting:
            arrived = await _fetch(actor, folder, into.parent / Path(folder).name)
            if on_checkpoint is not None:
                on_checkpoint(arrived)
            await await_result(actor.delete_sent.options(name="drop what was fetched").remote(folder), NAME)
        if ended and not waiting:
            break
    report: SftReport = training.result()
    await _fetch(actor, report.model_dir, into)
    await call_ranks(ranks, "close", "close")
    for one in ranks.values():
        ray.kill(one)
    return report


async def _fetch(actor: Any, folder: str, into: Path) -> Path:
    fetch = actor.read_folder.options(num_returns="streaming", name=f"fetch {into.name}")
    with stop_on_write_error(into):
        return await receive_folder(fetch.remote(folder), into)
