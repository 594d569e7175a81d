"""Divides GPU memory between the engine and the trainer. This is pure arithmetic, done before anything loads.

Sizes that the user has set take precedence. A plan that cannot work is refused, with the figures. devices.py finds the
GPUs, needs.py estimates what a model needs, sizing.py suggests settings that would fit, and actors/cpu_plan.py divides
the CPUs.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Literal

from haloforge.config import PlacementBlock
from haloforge.core.errors import BadInput
from haloforge.hardware.devices import GIB, Gpu
from haloforge.hardware.needs import ENGINE_RUNTIME_BYTES, TRAINER_RUNTIME_BYTES, MemoryNeeds

MAX_ENGINE_GPU_SHARE = 0.9
"""The largest share of a GPU that an engine takes, even if it has the GPU to itself."""
SPARE_SHARE = 0.05
"""The share of free memory that is left unplanned. vLLM needs its share to be free after its runtime has taken some."""
MIN_SPARE_BYTES = int(0.75 * GIB)
WANTED_SAMPLES = 64
"""How many samples the KV cache should hold at once. With fewer, a GPU spends its time reading the weights."""
SLEEPING_RAM_SHARE = 0.8
"""The share of a machine's RAM that the weights of a sleeping engine and a sleeping trainer may fill."""

SleepMode = Literal["no", "restart", "sleep"]
"""What an engine does while the trainer needs its GPU: nothing, shut down and restart, or move its weights to RAM."""
_SLEEP_DESCRIPTIONS = {"restart": "ended while the trainer works", "sleep": "asleep while the trainer works"}


class NotEnoughMemory(BadInput):
    """The GPUs have too little memory."""


@dataclass(frozen=True, slots=True)
class GpuPlan:
    """The parts of the GPUs that the engine and the trainer get."""

    mode: Literal["cpu", "shared", "split", "alone"]
    engine_gpus: float = 0.0
    """Ray's `num_gpus` of the generator."""
    trainer_gpus: float = 0.0
    """Ray's `num_gpus` of each trainer rank."""
    engine_share: float | None = None
    """vLLM's gpu_memory_utilization; None without a GPU."""
    kv_cache_bytes: int | None = None
    """Size of the KV cache; None: what the engine's share leaves."""
    trainer_bytes: int | None = None
    """Memory limit of the trainer; None: no limit."""
    sleep_mode: SleepMode = "no"
    reason: str = ""
    """Why `placement: auto` chose this plan, if that is not obvious."""
    samples: int = 0
    """The number of full-length samples that the KV cache holds at once; 0 without a GPU."""
    requests: int = 0
    """The number of running requests that the KV cache holds, assuming that their answers are half finished."""
    max_requests: int | None = None
    """The most concurrent requests with which vLLM starts; None for no limit."""
    unified: bool = False
    """Whether the GPU shares the machine's RAM."""

    @property
    def name(self) -> str:
        """The plan's name, as the `placement` setting spells it."""
        return self.mode if self.sleep_mode == "no" else self.sleep_mode

    def describe(self) -> str:
        sleep_text = _SLEEP_DESCRIPTIONS.get(self.sleep_mode)
        if self.mode == "cpu":
            return f"cpu, the engine {sleep_text}" if sleep_text else "cpu"

        gpus = f"{self.engine_gpus:g} GPUs" if self.engine_gpus > 1 else "a GPU"
        size = f" {self.kv_cache_bytes / GIB:.1f} GiB," if self.kv_cache_bytes else ""
        engine = f"engine {self.engine_share or 0:.0%} of {gpus} (KV cache{size} for {self.samples} whole samples)"
        if self.mode == "alone":
            return engine

        if sleep_text:
            engine += f", {sleep_text}"
        trainer = f"trainer {self.trainer_bytes / GIB:.1f} GiB" if self.trainer_bytes else "trainer has its own GPU"
        reason = f" ({self.reason})" if self.reason else ""
        return f"{self.name}: {engine}; {trainer}{reason}"


def plan_gpus(
    block: PlacementBlock,
    kv_cache_gib: float | None,
    engine_gpus: Sequence[Gpu],
    trainer_gpus: Sequence[Gpu] | None,
    need: MemoryNeeds,
    workers: int = 1,
    ranks: int = 1,
    ram: int | None = None,
    has_small_updates: bool = False,
) -> GpuPlan:
    """Divide the GPUs between the engine and the trainer.

    Args:
        trainer_gpus: the GPUs of the trainer's node, or None if that is the engine's node.
        need: the memory needed on each GPU.
        workers: the number of GPUs of the first engine.
        ranks: the number of GPUs of the trainer.
        ram: the node's total RAM in bytes. None assumes that there is enough.
        has_small_updates: the user has asked for small updates, so the engine should not restart between them.

    Raises:
        NotEnoughMemory: the GPUs have too little memory. The message has the figures.
        BadInput: there are fewer GPUs than the placement needs.
    """
    is_one_node = trainer_gpus is None
    is_auto = block.mode == "auto"
    other_gpus = engine_gpus[workers:] if trainer_gpus is None else trainer_gpus
    can_split = bool(engine_gpus and other_gpus)
    both_have_a_gpu = can_split or (is_one_node and bool(engine_gpus))

    if block.mode == "cpu" or (is_auto and not both_have_a_gpu):
        return GpuPlan("cpu")
    if block.mode == "restart" and not engine_gpus and not other_gpus:
        return GpuPlan("cpu", sleep_mode="restart")

    splits = block.mode == "split" or (is_auto and can_split)
    is_spread = workers * ranks > 1
    can_spread = splits and len(engine_gpus) >= workers and len(other_gpus) >= ranks
    if is_spread and not can_spread:
        counts = f"{len(engine_gpus)}" if is_one_node else f"{len(engine_gpus)} and {len(other_gpus)}"
        raise BadInput(
            f"generation.tensor_parallel {workers} and training.ranks {ranks} need {workers} + {ranks} GPUs of their "
            f"own, with placement auto or split; it is {block.mode}, and the GPUs are {counts}"
        )

    if splits:
        _require_two_gpus(len(engine_gpus), len(other_gpus), is_one_node)
        try:
            return _plan_split(block, kv_cache_gib, engine_gpus[:workers], other_gpus[:ranks], need)
        except NotEnoughMemory:
            first_is_larger = engine_gpus[0].total_bytes > other_gpus[0].total_bytes  # Ray assigns the first GPU
            may_use_first_alone = is_auto and is_one_node and first_is_larger and not is_spread
            if not may_use_first_alone:
                raise

    # From here on, engine and trainer share one GPU.
    if not is_one_node:
        raise BadInput(
            f"placement {block.mode} uses one GPU, so generator and trainer run on one node: name only one node"
        )
    if not engine_gpus:
        raise BadInput(
            f"placement {block.mode} needs a GPU, but Ray counts none on the generator's node: start Ray there with "
            f"--num-gpus=1, or set placement: {'cpu' if block.mode == 'shared' else 'restart'}"
        )
    if block.mode in ("sleep", "restart"):
        return _plan_one_gpu(block.mode, block, kv_cache_gib, engine_gpus[0], need)
    if block.mode == "shared":
        return _plan_one_gpu("no", block, kv_cache_gib, engine_gpus[0], need)
    return _choose_for_one_gpu(block, kv_cache_gib, engine_gpus[0], need, ram, has_small_updates)


def _plan_split(
    block: PlacementBlock, kv_cache_gib: float | None, engines: Sequence[Gpu], ranks: Sequence[Gpu], need: MemoryNeeds
) -> GpuPlan:
    """Give the engine and each trainer rank GPUs of their own. Each side is planned for its smallest GPU."""
    engine_gpu = min(engines, key=count_usable_bytes)
    trainer_gpu = min(ranks, key=count_usable_bytes)
    role = "trainer" if len(ranks) == 1 else "trainer, in each rank,"
    _require_memory(need.trainer, trainer_gpu.total_bytes, trainer_gpu, role)
    plan = plan_engine_gpu(block, kv_cache_gib, engine_gpu, need)
    limit = _to_bytes(block.trainer_memory_gib)
    return replace(plan, mode="split", engine_gpus=len(engines), trainer_gpus=1, trainer_bytes=limit or None)


def _choose_for_one_gpu(
    block: PlacementBlock, kv_cache_gib: float | None, gpu: Gpu, need: MemoryNeeds, ram: int | None, no_restart: bool
) -> GpuPlan:
    """Run engine and trainer side by side if the KV cache then holds enough samples, or else let them take turns.

    With `no_restart`, restarting the engine is the last resort.
    """
    sleeping_ram = (need.weights + need.base) / SLEEPING_RAM_SHARE
    may_sleep = ram is None or gpu.unified or sleeping_ram <= ram
    modes: tuple[SleepMode, ...] = ("no", "sleep", "restart") if may_sleep else ("no", "restart")

    plans: dict[SleepMode, GpuPlan] = {}
    for sleep_mode in modes:
        with suppress(NotEnoughMemory):
            plans[sleep_mode] = _plan_one_gpu(sleep_mode, block, kv_cache_gib, gpu, need)
    if not plans:
        return _plan_one_gpu("restart", block, kv_cache_gib, gpu, need)  # raises, with the figures

    def rate(plan: GpuPlan) -> float:
        """Score a plan. Restarting the engine rules out small updates, which halve the samples that a run needs."""
        samples = min(plan.samples, WANTED_SAMPLES, need.requests)
        if plan.sleep_mode != "restart":
            return samples
        return -1 if no_restart else samples / 2

    best = max(plans.values(), key=rate)
    if best.sleep_mode == "no":
        return best
    if "no" in plans:
        return replace(best, reason=f"by turns, because side by side the cache holds {plans['no'].samples} samples")

    needed_gib = (need.engine + need.trainer) / GIB
    free_gib = count_usable_bytes(gpu) / GIB
    reason = f"by turns, because together they need {needed_gib:.1f} GiB, and {free_gib:.1f} can be had"
    if not may_sleep:
        reason += f"; to sleep they would need {sleeping_ram / GIB:.0f} GiB of RAM"
    return replace(best, reason=reason)


def plan_engine_gpu(block: PlacementBlock, kv_cache_gib: float | None, gpu: Gpu, need: MemoryNeeds) -> GpuPlan:
    """Plan an engine without a trainer. Raises NotEnoughMemory if the model does not fit."""
    _require_memory(need.engine, int(MAX_ENGINE_GPU_SHARE * gpu.total_bytes), gpu, "engine")
    engine = min(_to_bytes(block.engine_memory_gib) or _limit_engine_bytes(gpu, need), count_usable_bytes(gpu))
    configured_cache = _to_bytes(kv_cache_gib) or None
    plan = GpuPlan("alone", engine_gpus=1, engine_share=_round_share(engine, gpu), kv_cache_bytes=configured_cache)
    return _count_cache(plan, configured_cache or engine - need.engine_bytes_without_cache, gpu, need)


def _count_cache(plan: GpuPlan, cache_bytes: int, gpu: Gpu, need: MemoryNeeds) -> GpuPlan:
    """Return the plan with the number of samples and requests that a KV cache of `cache_bytes` holds."""
    max_requests = max(1, cache_bytes // need.state_block_bytes) if need.state_block_bytes else None
    samples = max(0, need.count_samples(cache_bytes))
    requests = cache_bytes // (need.request_bytes or need.cache)
    return replace(plan, samples=samples, requests=requests, max_requests=max_requests, unified=gpu.unified)


def count_usable_bytes(gpu: Gpu) -> int:
    spare_bytes = max(int(SPARE_SHARE * gpu.free_bytes), MIN_SPARE_BYTES)
    return max(0, gpu.free_bytes - spare_bytes)


def compute_free_share(gpu: Gpu) -> float:
    """Return the share of a GPU for an engine that has no plan. vLLM starts only if all of it is free."""
    return min(MAX_ENGINE_GPU_SHARE, _round_share(count_usable_bytes(gpu), gpu))


def _limit_engine_bytes(gpu: Gpu, need: MemoryNeeds) -> int:
    """Return the most bytes that an engine may take. With unified memory it takes no more than it can use."""
    limit = int(MAX_ENGINE_GPU_SHARE * gpu.total_bytes)
    return min(limit, need.max_engine_bytes) if gpu.unified else limit


def _plan_one_gpu(
    sleep_mode: SleepMode, block: PlacementBlock, kv_cache_gib: float | None, gpu: Gpu, need: MemoryNeeds
) -> GpuPlan:
    """Plan engine and trainer on one GPU, side by side or taking turns.

    When they take turns, each gets all memory except what the sleeping one keeps on the GPU.
    """
    usable_bytes = count_usable_bytes(gpu)
    takes_turns = sleep_mode != "no"
    without_cache = need.engine_bytes_without_cache
    configured_engine = _to_bytes(block.engine_memory_gib)
    configured_trainer = _to_bytes(block.trainer_memory_gib)
    configured_cache = _to_bytes(kv_cache_gib)

    # With unified memory, weights that were moved to RAM still take up the GPU's memory.
    engine_weights = need.weights if gpu.unified else 0
    trainer_weights = need.base + need.adapter if gpu.unified else 0
    held_by_engine = ENGINE_RUNTIME_BYTES + engine_weights if sleep_mode == "sleep" else 0
    if takes_turns:
        trainer_bytes = configured_trainer or usable_bytes - held_by_engine
        held_by_trainer = TRAINER_RUNTIME_BYTES + trainer_weights
    else:
        full_engine = configured_engine or max(need.max_engine_bytes, without_cache + configured_cache)
        spare_bytes = max(0, usable_bytes - full_engine - need.trainer)
        trainer_bytes = configured_trainer or need.trainer + min(need.trainer_headroom, spare_bytes)
        held_by_trainer = trainer_bytes

    engine_room = usable_bytes - held_by_trainer
    trainer_room = usable_bytes - held_by_engine
    min_engine = without_cache + max(configured_cache, need.cache)
    min_trainer = configured_trainer or need.trainer
    engine_bytes = configured_engine or min(engine_room, max(_limit_engine_bytes(gpu, need), min_engine))
    both_fit = min_engine <= engine_bytes <= engine_room and min_trainer <= trainer_room
    if not both_fit:
        with_trainer = f", beside {held_by_trainer / GIB:.1f} of the sleeping trainer" if takes_turns else ""
        with_engine = f", beside {held_by_engine / GIB:.1f} of the sleeping engine" if held_by_engine else ""
        your_cache = f", of yours {kv_cache_gib:g}" if kv_cache_gib else ""
        budgets = {"engine_memory_gib": block.engine_memory_gib, "trainer_memory_gib": block.trainer_memory_gib}
        budget_text = " and ".join(f"placement.{key} is {size:g}" for key, size in budgets.items() if size)
        your_budgets = f", and {budget_text}" if budget_text else ""
        placement = sleep_mode if takes_turns else "shared"
        raise NotEnoughMemory(
            f"placement {placement} does not fit {gpu.name}: the engine needs at least "
            f"{min_engine / GIB:.1f} GiB (weights {need.weights / GIB:.1f}, KV cache for {need.longest_tokens} "
            f"tokens {need.cache / GIB:.1f}{your_cache}){with_trainer}, and the trainer {min_trainer / GIB:.1f}"
            f"{with_engine}, but only {usable_bytes / GIB:.1f} of {gpu.total_bytes / GIB:.1f} GiB can be had"
            f"{your_budgets}"
        )

    cache_bytes = configured_cache or engine_bytes - without_cache
    plan = GpuPlan(
        "shared",
        engine_gpus=0.5,
        trainer_gpus=0.5,
        engine_share=_round_share(engine_bytes, gpu),
        kv_cache_bytes=cache_bytes,
        trainer_bytes=trainer_bytes,
        sleep_mode=sleep_mode,
    )
    return _count_cache(plan, cache_bytes, gpu, need)


def _require_two_gpus(for_engine: int, for_trainer: int, is_one_node: bool) -> None:
    if is_one_node and not for_trainer:
        way = "set placement: shared" if for_engine else "set placement: cpu, or start Ray with --num-gpus"
        raise BadInput(
            f"placement split needs 1 GPU for the generator and 1 for the trainer; their node has {for_engine}: {way}"
        )
    if not for_engine or not for_trainer:
        raise BadInput(
            f"placement split needs a GPU on both nodes; the generator's has {for_engine}, the trainer's {for_trainer}"
            ": choose other nodes (placement.generator_node, placement.trainer_node), or set placement: cpu"
        )


def _require_memory(needed: int, limit: int, gpu: Gpu, role: str) -> None:
    available = min(limit, count_usable_bytes(gpu))
    if needed > available:
        raise NotEnoughMemory(
            f"the {role} needs about {needed / GIB:.1f} GiB, but {gpu.name} has room for {available / GIB:.1f}"
        )


def _round_share(size_bytes: int, gpu: Gpu) -> float:
    """Convert bytes to vLLM's share of the GPU, rounded down."""
    return math.floor(1000 * (size_bytes + 1) / gpu.total_bytes) / 1000


def _to_bytes(gib: float | None) -> int:
    """Convert an optional size from GiB to bytes. An unset size is 0."""
    return int((gib or 0) * GIB)
