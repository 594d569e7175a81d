"""Creates, starts and closes the actors of one run: generators, verifiers and trainer."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from haloforge.actors.base_models import ensure_base_model
from haloforge.actors.cluster import Cluster, Node, pin_to_node
from haloforge.actors.engine_group import EngineGroup
from haloforge.actors.generator import RayGenerator
from haloforge.actors.joining_nodes import admit_joining_nodes
from haloforge.actors.planning import ClusterPlan
from haloforge.actors.pool import VerifierPool
from haloforge.actors.trainer import RayTrainer
from haloforge.core.errors import BadInput
from haloforge.engine.settings import EngineSettings, serves_adapters
from haloforge.engine.sync_check import check_tensors
from haloforge.evaluation.verifier_settings import build_verifier_arguments
from haloforge.hardware.budgets import MAX_ENGINE_GPU_SHARE, GpuPlan
from haloforge.hardware.devices import GIB, NO_GPU_ENVIRONMENT
from haloforge.hardware.needs import TRAINER_RUNTIME_BYTES
from haloforge.hardware.sizing import compute_step_tokens
from haloforge.model.checkpoint import StartPoint
from haloforge.model.metadata import read_adapter_shape
from haloforge.progress.terminal import is_debug_on
from haloforge.run.objectives import find_objective
from haloforge.trainer.settings import build_raft_update, build_trainer_settings

log = logging.getLogger("haloforge")


@dataclass(frozen=True)
class ActorGroup:
    generator: EngineGroup
    verifier: VerifierPool
    trainer: RayTrainer


@asynccontextmanager
async def start_actors(cluster: Cluster, start: StartPoint, plan: ClusterPlan) -> AsyncIterator[ActorGroup]:
    """Start all actors on their planned nodes, yield them once they are ready, and close them afterwards."""
    nodes = {plan.trainer, *dict(plan.engines)}
    bases = {node: await ensure_base_model(cluster, node, start.base_dir) for node in nodes}
    actors = ActorGroup(
        generator=_create_generators(start, plan, bases),
        verifier=create_verifier_pool(plan),
        trainer=create_trainer(start, plan, bases[plan.trainer]),
    )

    trainer_start = asyncio.ensure_future(actors.trainer.start())
    if plan.gpus.sleep_mode != "no":  # the trainer must be asleep before the engine takes the GPU's memory
        await trainer_start
    _, _, verifiers = await asyncio.gather(actors.generator.start(), trainer_start, actors.verifier.start())

    level = verifiers[0]["level"]
    sandbox = "" if level in (None, "", "ns") else f" (in a weaker sandbox, {level})"
    log.info("ready: engine, trainer, %d verifiers%s", len(verifiers), sandbox)

    async with _admit_joining_nodes(cluster, plan, actors.verifier):
        yield actors

    if plan.extra_engines:
        generated = sorted(actors.generator.generated.items())
        log.info("samples generated: %s", ", ".join(f"{count} by {name}" for name, count in generated))
    await asyncio.gather(actors.generator.close(), actors.trainer.close())


@asynccontextmanager
async def start_sampling_actors(
    cluster: Cluster, start: StartPoint, plan: ClusterPlan
) -> AsyncIterator[tuple[RayGenerator, VerifierPool]]:
    """Start a generator that serves the starting model, and the verifiers, but no trainer."""
    base = await ensure_base_model(cluster, plan.generator, start.base_dir)
    generator = create_generator(start, plan, base)
    verifiers = create_verifier_pool(plan)

    await asyncio.gather(generator.start(), verifiers.start())
    if start.adapter_dir:
        await generator.load_adapter(Path(start.adapter_dir), cycle=0)
        check_tensors(await generator.inspect_adapter())

    async with _admit_joining_nodes(cluster, plan, verifiers):
        yield generator, verifiers
    await generator.close()


def _create_generators(start: StartPoint, plan: ClusterPlan, bases: dict[Node, str]) -> EngineGroup:
    """Create a generator for each planned engine. `bases` has the path of the base model on each node."""
    return EngineGroup(
        [create_generator(start, plan, bases[node], number) for number, (node, _) in enumerate(plan.engines)]
    )


def _admit_joining_nodes(cluster: Cluster, plan: ClusterPlan, pool: VerifierPool) -> AbstractAsyncContextManager[None]:
    return admit_joining_nodes(cluster, pool, plan.languages, plan.config.verifiers.count, plan.tasks)


def create_generator(start: StartPoint, plan: ClusterPlan, base: str, number: int = 0) -> RayGenerator:
    """Create the actor of engine `number`. `base` is the path of the base model on that engine's node."""
    node, gpus = plan.engines[number]
    threads = [plan.cpus.generator_threads, *plan.cpus.extra_threads][number]
    cpus = threads * plan.cpus.share if number == 0 else 0

    settings = build_engine_settings(start, replace(plan, gpus=gpus))
    settings = replace(settings, model_dir=base, threads=threads)
    place = {**pin_to_node(node), "num_cpus": cpus, "num_gpus": gpus.engine_gpus}
    return RayGenerator(settings, place, build_actor_environment(plan, gpus), number)


def takes_adapters(start: StartPoint, plan: ClusterPlan) -> bool:
    """Whether weight sync can send the engine an adapter. If not, the engine loads a full model each time."""
    return serves_adapters(plan.config.method, start.base_dir, start.adapter_dir, plan.gpus.mode != "cpu")


def sync_restarts_engine(start: StartPoint, plan: ClusterPlan) -> bool:
    """Whether every weight sync restarts the engine."""
    return plan.gpus.sleep_mode == "restart" or not takes_adapters(start, plan)


def create_trainer(start: StartPoint, plan: ClusterPlan, base: str) -> RayTrainer:
    """Create the trainer's actors. `base` is the path of the base model on their node."""
    config = plan.config
    sends_adapters = takes_adapters(start, plan)
    if config.training.shard and (plan.images or not sends_adapters):
        reason = "the prompts have images" if plan.images else "vLLM serves no adapters on this model here"
        raise BadInput(f"training.shard is not possible, because {reason}: leave it out, or use method qlora")

    threads_per_rank = max(1, plan.cpus.trainer_threads // config.training.ranks)
    settings = build_trainer_settings(
        config,
        start.base_dir,
        threads_per_rank,
        compute_allocator_limit(plan),
        merged=not sends_adapters,
        images=bool(plan.images),
    )
    update_plan = build_raft_update(config)
    loss = find_objective(config.raft).make_loss(config.raft)

    return RayTrainer(
        replace(settings, model_dir=base),
        replace(update_plan, loss=loss),
        place={**pin_to_node(plan.trainer), "num_gpus": plan.gpus.trainer_gpus},
        env=build_actor_environment(plan, plan.gpus),
        sleeps=plan.gpus.sleep_mode != "no",
        ranks=config.training.ranks,
        keeps_base=plan.gpus.sleep_mode == "sleep" and not plan.gpus.unified,
    )


def compute_allocator_limit(plan: ClusterPlan) -> int | None:
    """Return the limit for torch's allocator in the trainer: the user's, or else the plan's without the runtime."""
    limit = plan.gpus.trainer_bytes
    if limit is None or plan.config.placement.trainer_memory_gib:
        return limit
    return limit - TRAINER_RUNTIME_BYTES


def create_verifier_pool(plan: ClusterPlan) -> VerifierPool:
    cpus = [plan.cpus.share if node is plan.generator else 1.0 for node in plan.verifiers]
    pool = VerifierPool(plan.verifiers, plan.config.verifier.type, build_verifier_arguments(plan.config), cpus)
    pool.fingerprints |= plan.verifier_fingerprints
    return pool


def build_actor_environment(plan: ClusterPlan, gpus: GpuPlan) -> dict[str, str]:
    """Return the environment variables for generator and trainer. CUDA numbers GPUs as nvidia-smi does."""
    devices = NO_GPU_ENVIRONMENT if gpus.mode == "cpu" else {"CUDA_DEVICE_ORDER": "PCI_BUS_ID"}
    return {**devices, **plan.variables, **plan.config.hardware.env}


def build_engine_settings(start: StartPoint, plan: ClusterPlan) -> EngineSettings:
    """Return the engine's settings. If the run starts from an adapter, its rank and modules override `lora:`."""
    config = plan.config
    generation = config.generation

    rank = config.lora.r
    modules = config.lora.target_modules
    lora = takes_adapters(start, plan)
    if start.adapter_dir and lora:
        rank, modules = read_adapter_shape(start.adapter_dir)
    assert generation.dtype != "auto"
    assert modules != "auto"

    step_tokens = generation.max_num_batched_tokens
    if plan.gpus.mode != "cpu":
        step_tokens = compute_step_tokens(config, plan.max_model_len, on_gpu=True)
    configured_cache_bytes = int(generation.kv_cache_gib * GIB) if generation.kv_cache_gib else None

    return EngineSettings(
        model_dir=start.base_dir,
        dtype=generation.dtype,
        max_model_len=plan.max_model_len,
        max_num_seqs=min(config.in_flight, plan.gpus.max_requests or config.in_flight),
        threads=plan.cpus.generator_threads,
        workers=generation.tensor_parallel,
        max_lora_rank=rank,
        lora_modules=modules,
        lora=lora,
        gpu_memory_utilization=plan.gpus.engine_share or MAX_ENGINE_GPU_SHARE,
        kv_cache_memory_bytes=plan.gpus.kv_cache_bytes or configured_cache_bytes,
        max_num_batched_tokens=step_tokens,
        attention_backend=generation.attention_backend,
        enforce_eager=generation.enforce_eager,
        safetensors_load_strategy=generation.safetensors_load_strategy,
        trust_remote_code=config.model.trust_remote_code,
        system_prompt=generation.system_prompt,
        stop=tuple(generation.stop),
        stop_repetition=generation.stop_repetition,
        tempered_logprobs=find_objective(config.raft).has_advantages,
        template=config.model.template,
        images=plan.images,
        max_pixels=config.model.max_pixels,
        sleep_mode=plan.gpus.sleep_mode,
        debug=is_debug_on(),
    )
