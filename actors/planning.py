"""Surveys the cluster and decides on which nodes, CPUs and GPUs a run's actors go."""

from __future__ import annotations

import logging
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from haloforge.actors.cluster import Cluster, Node, detect_node_device, get_node_gpus
from haloforge.actors.cpu_plan import MIN_THREADED_WIDTH, CpuPlan, plan_cpus
from haloforge.actors.survey import SurveyedNode, check_packages, survey_cluster
from haloforge.actors.task_data import send_images
from haloforge.config import RaftConfig
from haloforge.config.idle import ON_A_CPU, warn_of_idle_settings
from haloforge.core.errors import BadInput
from haloforge.core.records import Task
from haloforge.hardware import formats
from haloforge.hardware.budgets import GpuPlan
from haloforge.hardware.builds import can_use_gpus, require_cpu_engine
from haloforge.hardware.devices import Gpu, read_memory_bytes
from haloforge.hardware.formats import Device, apply_device_formats
from haloforge.hardware.needs import UNKNOWN_PROMPTS, PromptSizes
from haloforge.hardware.sizing import Sizing, apply_gpu_plan, compute_sequence_limit
from haloforge.hardware.spreading import MachineRoom, place_engines
from haloforge.judge.verdicts import Fingerprints
from haloforge.judge.verifiers import languages_of
from haloforge.model.shape import UnknownModelSize, read_model_shape
from haloforge.model.vision import count_most_images
from haloforge.run.verifier_settings import build_verifier_arguments
from haloforge.trainer.targets import resolve_targets

log = logging.getLogger("haloforge")


@dataclass(frozen=True)
class ClusterPlan:
    """Says on which node each actor of a run goes, and with which resources."""

    config: RaftConfig
    """The run's settings, with every `auto` resolved for its devices and its model."""
    generator: Node
    """The node of the first engine."""
    trainer: Node
    verifiers: tuple[Node, ...]
    cpus: CpuPlan
    gpus: GpuPlan
    max_model_len: int
    """The length in tokens of the longest sequence that the engine must hold."""
    images: int
    """The largest number of images in one prompt."""
    nodes: dict[str, dict[str, Any]]
    """Each node's `describe_process`, by address, for versions.json."""
    verifier_fingerprints: Fingerprints
    extra_engines: tuple[tuple[Node, GpuPlan], ...] = ()
    prompts: Collection[Task] = ()
    languages: Sequence[str] = ()
    """The programming languages that the prompts use."""
    variables: Mapping[str, str] = field(default_factory=dict)
    """The environment variables that the generator's and the trainer's devices need."""

    @property
    def engines(self) -> list[tuple[Node, GpuPlan]]:
        return [(self.generator, self.gpus), *self.extra_engines]

    @property
    def overlaps(self) -> bool:
        """Whether generation can overlap training, because each has its own device or its own part of a GPU."""
        return self.gpus.name in ("split", "shared") or self.generator is not self.trainer


async def plan_cluster(
    cluster: Cluster,
    config: RaftConfig,
    model_dir: str,
    prompts: Collection[Task],
    prompt_tokens: int,
    sizes: PromptSizes = UNKNOWN_PROMPTS,
    trains: bool = True,
) -> ClusterPlan:
    """Survey every node, and divide the CPUs and GPUs.

    Args:
        prompt_tokens: the length of the longest prompt.
        trains: False if no trainer will be started.

    Raises:
        BadInput: the resources do not suffice, or a node named in the config is absent or lacks a package.
    """
    placement = config.placement
    if cluster.can_grow and placement.mode in ("shared", "sleep", "split"):
        await cluster.wait_for_gpus(2 if placement.mode == "split" and trains else 1, f"placement {placement.mode}")
    usual = next((node for node in cluster.nodes if node.gpus and placement.mode != "cpu"), cluster.here)
    generator = cluster.node(placement.generator_node, "placement.generator_node", usual)
    trainer = cluster.node(placement.trainer_node, "placement.trainer_node", generator) if trains else generator
    languages = languages_of(task for task in prompts if not task.place)  # a mined project has its own tools
    surveyed = await survey_cluster(cluster, config.verifier.type, build_verifier_arguments(config), languages)
    by_node = {one.node: one for one in surveyed}
    for role, node in (("generator", generator), *([("trainer", trainer)] if trains else [])):
        check_packages(role, by_node[node])
    builds = by_node[generator].description["builds"]
    gpus = GpuPlan("cpu")
    engine_gpus = tuple[Gpu, ...]()
    if placement.mode != "cpu":
        engine_gpus = _usable_gpus(placement.mode, generator, builds)
        torch = {"torch": by_node[trainer].description["builds"]["torch"]}
        trainer_gpus = None if trainer is generator else _usable_gpus(placement.mode, trainer, torch)
        engine_device = detect_node_device(cluster, generator, bool(engine_gpus))
        trains_on_gpu = bool(engine_gpus if trainer_gpus is None else trainer_gpus)
        sized = apply_device_formats(config, engine_device, detect_node_device(cluster, trainer, trains_on_gpu))
        ram = read_memory_bytes(Path("/"), "MemTotal") if generator is trainer is cluster.here else None
        gpus = Sizing(sized, model_dir, prompt_tokens, engine_gpus, trainer_gpus, trains, ram, sizes).plan_and_warn()
    if gpus.mode == "cpu":
        if config.cluster.gpus:
            raise BadInput(
                f"cluster.gpus is {config.cluster.gpus}, but the run would use the CPUs of {generator}: check "
                "`placement`, and `haloforge doctor` there, or set cluster.gpus: 0"
            )
        require_cpu_engine(placement.mode, str(generator), builds)
        warn_of_idle_settings(config, ON_A_CPU)
    devices = [detect_node_device(cluster, node, gpus.mode != "cpu") for node in (generator, trainer)]
    engines = [(cluster.nodes.index(generator), gpus)]
    if trains and (config.generation.engines or len(cluster.nodes) > 1 or generator.gpus > 1):
        sizing = Sizing(apply_device_formats(config, *devices), model_dir, prompt_tokens, engine_gpus, prompts=sizes)
        rooms = [_measure_room(cluster, one, devices[0]) for one in surveyed]
        engines = place_engines(config, sizing.need, gpus, rooms, engines[0][0], cluster.nodes.index(trainer))
    extra = tuple((cluster.nodes[n], share) for n, share in engines[1:])
    one_thread = 1 if gpus.mode == "cpu" and _is_narrow(model_dir) else None
    cpus = plan_cpus(
        [node.free_cpus for node in cluster.nodes],
        [not one.lacks for one in surveyed],
        cluster.nodes.index(generator),
        one_thread or trainer.cpus,
        config.generation.threads or one_thread,
        config.verifiers.count,
        on_gpu=gpus.mode != "cpu",
        extra_engines=[n for n, _ in engines[1:]],
    )
    places = tuple(cluster.nodes[i] for i in cpus.verifier_nodes)
    log.info("placement: %s", gpus.describe())
    ranks = f" in {config.training.ranks} ranks" if config.training.ranks > 1 else ""
    also = f", trainer on {trainer}{ranks}" if trains else ""
    log.info("generator on %s with %d CPUs%s", generator, cpus.generator_threads, also)
    for number, (node, share) in enumerate(extra, 1):
        log.info("generator-%d on %s: %s", number, node, share.describe())
    for node in cluster.nodes:
        log.info("verifiers on %s: %d", node, places.count(node))
    descriptions = {
        one.node.ip: {k: one.description[k] for k in ("host", "cpus", "tools", "versions")}
        for one in surveyed
        if one.description
    }
    fingerprints = {one.node.ip: one.fingerprint for one in surveyed if one.node in places}
    for notice in formats.list_emulated_formats({"generation.dtype": config.generation.dtype}, devices[0]):
        log.warning("%s", notice)
    if trains:
        emulated = formats.list_emulated_formats({"hardware.bf16": config.hardware.bf16}, devices[1])
        for notice in (*emulated, *formats.list_slow_quantisation(config, devices[1])):
            log.warning("%s", notice)
    config = resolve_targets(apply_gpu_plan(apply_device_formats(config, *devices), gpus), model_dir)
    trains_in = f", trainer {'bfloat16' if config.hardware.bf16 else 'float32'}" if trains else ""
    log.info("number formats: engine %s%s", config.generation.dtype, trains_in)
    length = compute_sequence_limit(config, model_dir, prompt_tokens)
    images = count_most_images(prompts)
    await send_images(cluster, {generator, trainer, *places, *dict(extra)}, prompts)
    return ClusterPlan(
        *(config, generator, trainer, places, cpus, gpus, length, images, descriptions, fingerprints, extra, prompts),
        languages,
        {**devices[0].variables, **devices[1].variables},
    )


def _is_narrow(model_dir: str) -> bool:
    try:
        return read_model_shape(model_dir).hidden < MIN_THREADED_WIDTH
    except UnknownModelSize:
        return False


def _measure_room(cluster: Cluster, surveyed: SurveyedNode, first: Device) -> MachineRoom:
    """Return the node's resources for extra engines, or none if it cannot compute like the first engine's device."""
    node = surveyed.node
    description = surveyed.description
    if (
        not description
        or description["absent"]
        or (description["builds"]["vllm"] == "gpu") != first.gpu
        or (first.gpu and not node.gpus)
    ):
        return MachineRoom()
    if first.bf16 and not detect_node_device(cluster, node, first.gpu).bf16:
        log.info("no engine on %s: it does not compute in bfloat16", node)
        return MachineRoom()
    try:
        return MachineRoom(get_node_gpus(node) if first.gpu else (), node.free_cpus, description["ram"])
    except BadInput as e:
        log.warning("no engine on %s: %s", node, e)
        return MachineRoom()


def _usable_gpus(mode: str, node: Node, builds: Mapping[str, str]) -> tuple[Gpu, ...]:
    """Return the node's free GPUs, or none if the installed builds of torch and vLLM cannot use them."""
    present = node.gpus or node.taken_gpus
    return get_node_gpus(node) if present and can_use_gpus(mode, str(node), builds) else ()
