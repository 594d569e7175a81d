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
from haloforge.evaluation.verifier_settings import build_verifier_arguments
from haloforge.hardware import formats
from haloforge.hardware.budgets import GpuPlan
from haloforge.hardware.builds import can_use_gpus, require_cpu_engine
from haloforge.hardware.devices import Gpu, read_memory_bytes
from haloforge.hardware.formats import Device, apply_device_formats
from haloforge.hardware.needs import UNKNOWN_PROMPTS, PromptSizes
from haloforge.hardware.sizing import Sizing, apply_gpu_plan, compute_sequence_limit
from haloforge.hardware.spreading import FreeResources, place_engines
from haloforge.judge.api.answers import languages_of
from haloforge.judge.api.tasks import get_kind
from haloforge.judge.api.verdicts import Fingerprints
from haloforge.model.shape import UnknownModelSize, read_model_shape
from haloforge.model.vision import count_max_images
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
    tasks: Collection[Task] = ()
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
    tasks: Collection[Task],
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
        needed_gpus = 2 if placement.mode == "split" and trains else 1
        await cluster.wait_for_gpus(needed_gpus, f"placement {placement.mode}")
    generator, trainer = _choose_nodes(cluster, config, trains)

    languages = languages_of(task for task in tasks if not get_kind(task).has_environment)
    surveyed = await survey_cluster(cluster, config.verifier.type, build_verifier_arguments(config), languages)
    by_node = {survey.node: survey for survey in surveyed}
    check_packages("generator", by_node[generator])
    if trains:
        check_packages("trainer", by_node[trainer])

    # The GPUs of the first engine and of the trainer.
    builds = by_node[generator].description["builds"]
    gpus = GpuPlan("cpu")
    engine_gpus: tuple[Gpu, ...] = ()
    if placement.mode != "cpu":
        engine_gpus = _usable_gpus(placement.mode, generator, builds)
        trainer_builds = {"torch": by_node[trainer].description["builds"]["torch"]}
        trainer_gpus = None if trainer is generator else _usable_gpus(placement.mode, trainer, trainer_builds)
        trains_on_gpu = bool(engine_gpus if trainer_gpus is None else trainer_gpus)
        resolved_config = apply_device_formats(
            config,
            detect_node_device(cluster, generator, bool(engine_gpus)),
            detect_node_device(cluster, trainer, trains_on_gpu),
        )
        ram = read_memory_bytes(Path("/"), "MemTotal") if generator is trainer is cluster.here else None
        sizing = Sizing(
            resolved_config, model_dir, prompt_tokens, engine_gpus, trainer_gpus, trains=trains, ram=ram, prompts=sizes
        )
        gpus = sizing.plan_and_warn()

    on_gpu = gpus.mode != "cpu"
    if not on_gpu:
        _check_cpu_run(config, generator, builds)
    engine_device = detect_node_device(cluster, generator, on_gpu)
    trainer_device = detect_node_device(cluster, trainer, on_gpu)

    # Further engines. `place_engines` and `plan_cpus` name a node by its index in the cluster.
    generator_index = cluster.nodes.index(generator)
    extra_places: Sequence[tuple[int, GpuPlan]] = []
    may_have_more_engines = config.generation.engines or len(cluster.nodes) > 1 or generator.gpus > 1
    if trains and may_have_more_engines:
        resolved_config = apply_device_formats(config, engine_device, trainer_device)
        sizing = Sizing(resolved_config, model_dir, prompt_tokens, engine_gpus, prompts=sizes)
        rooms = [_measure_room(cluster, survey, engine_device) for survey in surveyed]
        places = place_engines(config, sizing.need, gpus, rooms, generator_index, cluster.nodes.index(trainer))
        extra_places = places[1:]
    extra_engines = tuple((cluster.nodes[index], share) for index, share in extra_places)

    # The CPUs, of which verifiers get those that the engines leave.
    one_thread = 1 if not on_gpu and _is_narrow(model_dir) else None
    trainer_threads = one_thread or trainer.cpus
    generator_threads = config.generation.threads or one_thread
    free_cpus = [node.free_cpus for node in cluster.nodes]
    can_verify = [not survey.lacks for survey in surveyed]
    cpus = plan_cpus(
        free_cpus,
        can_verify,
        generator_index,
        trainer_threads,
        generator_threads,
        config.verifiers.count,
        on_gpu=on_gpu,
        extra_engines=[index for index, _ in extra_places],
    )
    verifiers = tuple(cluster.nodes[index] for index in cpus.verifier_nodes)

    log.info("placement: %s", gpus.describe())
    ranks = f" in {config.training.ranks} ranks" if config.training.ranks > 1 else ""
    trainer_text = f", trainer on {trainer}{ranks}" if trains else ""
    log.info("generator on %s with %d CPUs%s", generator, cpus.generator_threads, trainer_text)
    for number, (node, share) in enumerate(extra_engines, start=1):
        log.info("generator-%d on %s: %s", number, node, share.describe())
    for node in cluster.nodes:
        log.info("verifiers on %s: %d", node, verifiers.count(node))
    _warn_of_slow_formats(config, engine_device, trainer_device if trains else None)

    config = apply_device_formats(config, engine_device, trainer_device)
    config = resolve_targets(apply_gpu_plan(config, gpus), model_dir)
    trainer_dtype = "bfloat16" if config.hardware.bf16 else "float32"
    log.info("number formats: engine %s%s", config.generation.dtype, f", trainer {trainer_dtype}" if trains else "")

    plan = ClusterPlan(
        config=config,
        generator=generator,
        trainer=trainer,
        verifiers=verifiers,
        cpus=cpus,
        gpus=gpus,
        max_model_len=compute_sequence_limit(config, model_dir, prompt_tokens),
        images=count_max_images(tasks),
        nodes=_describe_nodes(surveyed),
        verifier_fingerprints={survey.node.ip: survey.fingerprint for survey in surveyed if survey.node in verifiers},
        extra_engines=extra_engines,
        tasks=tasks,
        languages=languages,
        variables={**engine_device.variables, **trainer_device.variables},
    )
    await send_images(cluster, {generator, trainer, *verifiers, *dict(extra_engines)}, tasks)
    return plan


def _choose_nodes(cluster: Cluster, config: RaftConfig, trains: bool) -> tuple[Node, Node]:
    """Return the generator's node and the trainer's. Unless the config names them, both are the first with a GPU."""
    placement = config.placement
    default_node = cluster.here
    if placement.mode != "cpu":
        default_node = next((node for node in cluster.nodes if node.gpus), cluster.here)
    generator = cluster.node(placement.generator_node, "placement.generator_node", default_node)
    trainer = cluster.node(placement.trainer_node, "placement.trainer_node", generator) if trains else generator
    return generator, trainer


def _check_cpu_run(config: RaftConfig, generator: Node, builds: Mapping[str, str]) -> None:
    """Raise BadInput if the run must not or cannot use CPUs, and warn of the settings that have no effect there."""
    if config.cluster.gpus:
        raise BadInput(
            f"cluster.gpus is {config.cluster.gpus}, but the run would use the CPUs of {generator}: check "
            "`placement`, and `haloforge doctor` there, or set cluster.gpus: 0"
        )
    require_cpu_engine(config.placement.mode, str(generator), builds)
    warn_of_idle_settings(config, ON_A_CPU)


def _warn_of_slow_formats(config: RaftConfig, engine: Device, trainer: Device | None) -> None:
    notices = list(formats.list_emulated_formats({"generation.dtype": config.generation.dtype}, engine))
    if trainer is not None:
        notices += formats.list_emulated_formats({"hardware.bf16": config.hardware.bf16}, trainer)
        notices += formats.list_slow_quantisation(config, trainer)
    for notice in notices:
        log.warning("%s", notice)


def _describe_nodes(surveyed: Sequence[SurveyedNode]) -> dict[str, dict[str, Any]]:
    descriptions = {}
    for survey in surveyed:
        if survey.description:
            descriptions[survey.node.ip] = {
                key: survey.description[key] for key in ("host", "cpus", "tools", "versions")
            }
    return descriptions


def _is_narrow(model_dir: str) -> bool:
    """Whether the model's hidden size is so small that one thread is faster than several."""
    try:
        return read_model_shape(model_dir).hidden < MIN_THREADED_WIDTH
    except UnknownModelSize:
        return False


def _measure_room(cluster: Cluster, surveyed: SurveyedNode, first_device: Device) -> FreeResources:
    """Return the node's resources for extra engines, or none if it cannot compute like the first engine's device."""
    node = surveyed.node
    description = surveyed.description
    if not description or description["absent"]:
        return FreeResources()

    has_gpu_build = description["builds"]["vllm"] == "gpu"
    if has_gpu_build != first_device.gpu or (first_device.gpu and not node.gpus):
        return FreeResources()
    if first_device.bf16 and not detect_node_device(cluster, node, first_device.gpu).bf16:
        log.info("no engine on %s: it does not compute in bfloat16", node)
        return FreeResources()

    try:
        return FreeResources(get_node_gpus(node) if first_device.gpu else (), node.free_cpus, description["ram"])
    except BadInput as e:
        log.warning("no engine on %s: %s", node, e)
        return FreeResources()


def _usable_gpus(mode: str, node: Node, builds: Mapping[str, str]) -> tuple[Gpu, ...]:
    """Return the node's free GPUs, or none if the installed builds of torch and vLLM cannot use them."""
    has_gpus = node.gpus or node.taken_gpus
    return get_node_gpus(node) if has_gpus and can_use_gpus(mode, str(node), builds) else ()
