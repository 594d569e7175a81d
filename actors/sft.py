"""Runs supervised fine-tuning in the trainer's actors, and streams the first rank's logs and checkpoints back."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

import ray

from haloforge.actors.base_models import ensure_base_model
from haloforge.actors.cluster import Cluster, Node, pin_to_node
from haloforge.actors.trainer import TrainerProgress, TrainerRanks
from haloforge.core.errors import BadInput, HaloforgeError
from haloforge.core.fingerprints import fingerprint
from haloforge.hardware.devices import NO_GPU_ENVIRONMENT
from haloforge.trainer.checkpoints import TrainingStopped
from haloforge.trainer.model_trainer import LogRow
from haloforge.trainer.sft import SftJob, SftReport

log = logging.getLogger("haloforge")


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


def choose_placement(
    cluster: Cluster, use_gpu: bool, node_name: str | None, env: Mapping[str, str], ranks: int = 1
) -> TrainingPlacement:
    """Choose the node called `node_name`, or else the driver's, unless only another node has the wanted GPU.

    Raises:
        BadInput: there is no such node, or it has fewer GPUs than ranks.
    """
    default = next((node for node in cluster.nodes if node.gpus and use_gpu), cluster.here)
    node = cluster.node(node_name, "placement.trainer_node", default)
    gpus = 1 if use_gpu and node.gpus else 0
    if gpus and node.gpus < ranks:
        raise BadInput(f"training.ranks is {ranks}, but {node} has {node.gpus} free GPUs: each rank needs its own")
    if gpus and ray.available_resources().get("GPU", 0) < 1:
        log.warning("every GPU of the cluster is in use; the training waits until one is free")
    return TrainingPlacement(node, gpus, env, ranks)


async def train_in_actor(
    cluster: Cluster,
    place: TrainingPlacement,
    job: SftJob,
    into: Path,
    on_log: Callable[[LogRow], None],
    *,
    resume: Path | None = None,
    best: Path | None = None,
    on_checkpoint: Callable[[Path], None] = lambda folder: None,
    on_work: Callable[[int], None] = lambda count: None,
    is_hung: Callable[[], bool] = lambda: False,
) -> SftReport:
    """Run SFT on a node of the cluster, stream its log rows to `on_log`, and copy the model to `into`.

    Checkpoints are copied next to `into`, and each is passed to `on_checkpoint` after its log rows. The base model, and
    any adapter or checkpoint to resume from, are sent to the node if it lacks them. `on_work` gets a count that
    grows for as long as the model computes.

    If this coroutine is cancelled, as by Ctrl-C or SIGTERM, it first saves a checkpoint of the current step, unless
    `is_hung()` is true. A second cancellation ends it at once.

    Raises:
        HaloforgeError: whatever `run_sft` raises, or ProcessLost if an actor dies.
    """
    base = job.settings.model_dir
    node_model_dir = await ensure_base_model(cluster, place.node, base)
    node_settings = replace(job.settings, model_dir=node_model_dir, base_name=base, on_gpu=bool(place.gpus))
    job = replace(job, settings=node_settings)

    # One thread trains, and others send checkpoints.
    options = {**pin_to_node(place.node), "num_gpus": place.gpus, "max_concurrency": 4}
    env = place.env if place.gpus else {**NO_GPU_ENVIRONMENT, **place.env}
    ranks = TrainerRanks(job.settings, options, env, place.ranks)
    description = await ranks.start()

    async def ensure_on_node(folder: Path, name: str) -> str:
        """Return the folder's path on the actor's node, after sending it there if necessary."""
        if await ranks.call("has_folder", "look for folders", str(folder), fingerprint(folder)):
            return str(folder)
        log.info("sending %s to the trainer's node", folder)
        return await ranks.send(folder, name)

    async def forward_progress(progress: TrainerProgress) -> None:
        on_work(progress.module_calls)
        for row in progress.rows:
            on_log(row)
        for folder in progress.checkpoints:
            on_checkpoint(await ranks.fetch(folder, into.parent / Path(folder).name, "fetch checkpoint"))
            await ranks.call("delete_sent", "drop what was fetched", folder)

    adapter = await ensure_on_node(Path(job.adapter_dir), "adapter") if job.adapter_dir else None
    job = replace(job, adapter_dir=adapter)
    node_resume_dir = await ensure_on_node(resume, f"from/{resume.name}") if resume else None
    node_best_dir = await ensure_on_node(best, f"from/{best.name}") if best else None

    training = ranks.call_all("train", "sft", job, description["scratch"], node_resume_dir, node_best_dir)
    following = asyncio.create_task(ranks.follow(training, forward_progress))
    try:
        report: SftReport = await asyncio.shield(following)
    except asyncio.CancelledError:
        if not is_hung():
            await _save_and_stop(ranks, following)
        raise
    finally:
        following.cancel()

    await ranks.fetch(report.model_dir, into, f"fetch {into.name}")
    await ranks.call_all("close", "close")
    for actor in ranks.actors:
        ray.kill(actor)
    return report


async def _save_and_stop(ranks: TrainerRanks, following: asyncio.Task[SftReport]) -> None:
    """Ask the training to end with a checkpoint, and wait until `following` has fetched it."""
    try:
        if await ranks.call_all("request_stop", "stop the training"):
            log.warning("stopping once this optimizer step is saved; a second Ctrl-C or SIGTERM stops at once")
            await following
    except TrainingStopped:
        pass
    except HaloforgeError as e:  # the signal may have reached the trainer too
        log.warning("the steps since the last checkpoint could not be saved: %s", e)
