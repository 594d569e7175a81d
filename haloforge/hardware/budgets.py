"""How the memory of GPUs is shared between the engine and the trainer. Pure arithmetic, done before anything loads.

What a user types wins. A plan that cannot work is refused with the figures. Not here: finding the GPUs
(haloforge.hardware.devices), what a model needs (haloforge.hardware.needs), the settings that would make it fit
(haloforge.hardware.sizing), and CPUs (haloforge.actors.cpu_plan).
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
"""The share of free memory that is left over, because vLLM wants its share to be free after its runtime took some."""
MIN_SPARE_BYTES = int(0.75 * GIB)
WANTED_SAMPLES = 64
"""How many samples the KV cache should hold at once. With fewer, a GPU spends its time reading the weights."""
SLEEPING_RAM_SHARE = 0.8
"""The share of a machine's RAM that the weights of a sleeping engine and a sleeping trainer may fill."""

SleepMode = Literal["no", "restart", "sleep"]
"""What an engine does while the trainer needs its GPU: nothing, end and start again, or keep its weights in RAM."""
_RESTING = {"restart": "ended while the trainer works", "sleep": "asleep while the trainer works"}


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
    """Why `placement: auto` chose it, where that is not plain."""
    samples: int = 0
    """Whole samples that the KV cache holds at once; 0 without a GPU."""
    requests: int = 0
    """The KV cache has room for this many running requests, whose answers are not whole yet."""
    most_requests: int | None = None
    """The most concurrent requests with which vLLM starts; None for no limit."""
    unified: bool = False
    """Whether the GPU shares the machine's RAM."""

    @property
    def name(self) -> str:
        """The plan's name, as the `placement` setting spells it."""
        return self.mode if self.sleep_mode == "no" else self.sleep_mode

    def describe(self) -> str:
        resting = _RESTING.get(self.sleep_mode)
        if self.mode == "cpu":
            return f"cpu, the engine {resting}" if resting else "cpu"

        gpus = f"{self.engine_gpus:g} GPUs" if self.engine_gpus > 1 else "a GPU"
        size = f" {self.kv_cache_bytes / GIB:.1f} GiB," if self.kv_cache_bytes else ""
        engine = f"engine {self.engine_share or 0:.0%} of {gpus} (KV cache{size} for {self.samples} whole samples)"
        if self.mode == "alone":
            return engine

        if resting:
            engine += f", {resting}"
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
    """Share out the GPUs of the generator's node, and of the trainer's where that is another one (else None).

    Args:
        workers, ranks: GPUs of the first engine and of the trainer; `need` is what each of them holds.
        ram: all RAM of the node, in bytes; None: enough.
        has_small_updates: small updates are requested, so the engine should not end between them.

    Raises:
        NotEnoughMemory: they have too little memory, with the figures.
        BadInput: there are not as many as the placement needs.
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
            first_is_larger = engine_gpus[0].total_bytes > other_gpus[0].total_bytes  # Ray gives out the first
            may_use_first_alone = is_auto and is_one_node and first_is_larger and not is_spread
            if not may_use_first_alone:
                raise

    # From here on, engine and trainer have one GPU between them.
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
    """Give the engine and each of the trainer's ranks GPUs of their own. The smallest of each side decides."""
    engine_gpu = min(engines, key=count_usable_bytes)
    trainer_gpu = min(ranks, key=count_usable_bytes)
    who = "trainer" if len(ranks) == 1 else "trainer, in each rank,"
    _require_memory(need.trainer, trainer_gpu.total_bytes, trainer_gpu, who)
    plan = plan_engine_gpu(block, kv_cache_gib, engine_gpu, need)
    limit = _to_bytes(block.trainer_memory_gib)
    return replace(plan, mode="split", engine_gpus=len(engines), trainer_gpus=1, trainer_bytes=limit or None)


def _choose_for_one_gpu(
    block: PlacementBlock, kv_cache_gib: float | None, gpu: Gpu, need: MemoryNeeds, ram: int | None, no_restart: bool
) -> GpuPlan:
    """Share the GPU if the cache then holds enough samples, or else take turns. `no_restart` prefers sleep."""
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

    wanted = (need.engine + need.trainer) / GIB
    free = count_usable_bytes(gpu) / GIB
    reason = f"by turns, because together they need {wanted:.1f} GiB, and {free:.1f} can be had"
    if not may_sleep:
        reason += f"; to sleep they would need {sleeping_ram / GIB:.0f} GiB of RAM"
    return replace(best, reason=reason)


def plan_engine_gpu(block: PlacementBlock, kv_cache_gib: float | None, gpu: Gpu, need: MemoryNeeds) -> GpuPlan:
    """Plan an engine without a trainer. Raises NotEnoughMemory if the model does not fit."""
    _require_memory(need.engine, int(MAX_ENGINE_GPU_SHARE * gpu.total_bytes), gpu, "engine")
    engine = min(_to_bytes(block.engine_memory_gib) or _limit_engine_bytes(gpu, need), count_usable_bytes(gpu))
    typed_cache = _to_bytes(kv_cache_gib) or None
    plan = GpuPlan("alone", engine_gpus=1, engine_share=_round_share(engine, gpu), kv_cache_bytes=typed_cache)
    return _count_cache(plan, typed_cache or engine - need.engine_bytes_without_cache, gpu, need)


def _count_cache(plan: GpuPlan, cache_bytes: int, gpu: Gpu, need: MemoryNeeds) -> GpuPlan:
    most_requests = max(1, cache_bytes // need.state_block_bytes) if need.state_block_bytes else None
    samples = max(0, need.count_samples(cache_bytes))
    requests = cache_bytes // (need.request_bytes or need.cache)
    return replace(plan, samples=samples, requests=requests, most_requests=most_requests, unified=gpu.unified)


def count_usable_bytes(gpu: Gpu) -> int:
    return max(0, gpu.free_bytes - max(int(SPARE_SHARE * gpu.free_bytes), MIN_SPARE_BYTES))


def _limit_engine_bytes(gpu: Gpu, need: MemoryNeeds) -> int:
    """Return the most bytes that an engine may take. With unified memory it takes no more than it can use."""
    most = int(MAX_ENGINE_GPU_SHARE * gpu.total_bytes)
    return min(most, need.max_engine_bytes) if gpu.unified else most


def _plan_one_gpu(
    sleep_mode: SleepMode, block: PlacementBlock, kv_cache_gib: float | None, gpu: Gpu, need: MemoryNeeds
) -> GpuPlan:
    """Plan engine and trainer on one GPU: side by side, or by turns, each with all but what the other keeps."""
    usable_bytes = count_usable_bytes(gpu)
    by_turns = sleep_mode != "no"
    without_cache = need.engine_bytes_without_cache
    typed_engine = _to_bytes(block.engine_memory_gib)
    typed_trainer = _to_bytes(block.trainer_memory_gib)
    typed_cache = _to_bytes(kv_cache_gib)

    # Weights that wait in RAM are still in the way where that is the GPU's memory too.
    engine_weights = need.weights if gpu.unified else 0
    trainer_weights = need.base + need.adapter if gpu.unified else 0
    held_by_engine = ENGINE_RUNTIME_BYTES + engine_weights if sleep_mode == "sleep" else 0
    if by_turns:
        trainer_bytes = typed_trainer or usable_bytes - held_by_engine
        held_by_trainer = TRAINER_RUNTIME_BYTES + trainer_weights
    else:
        full_engine = typed_engine or max(need.max_engine_bytes, without_cache + typed_cache)
        spare_bytes = max(0, usable_bytes - full_engine - need.trainer)
        trainer_bytes = typed_trainer or need.trainer + min(need.welcome, spare_bytes)
        held_by_trainer = trainer_bytes

    engine_room = usable_bytes - held_by_trainer
    trainer_room = usable_bytes - held_by_engine
    least_engine = without_cache + max(typed_cache, need.cache)
    least_trainer = typed_trainer or need.trainer
    engine_bytes = typed_engine or min(engine_room, max(_limit_engine_bytes(gpu, need), least_engine))
    both_fit = least_engine <= engine_bytes <= engine_room and least_trainer <= trainer_room
    if not both_fit:
        with_trainer = f", beside {held_by_trainer / GIB:.1f} of the sleeping trainer" if by_turns else ""
        with_engine = f", beside {held_by_engine / GIB:.1f} of the sleeping engine" if held_by_engine else ""
        your_cache = f", of yours {kv_cache_gib:g}" if kv_cache_gib else ""
        budgets = {"engine_memory_gib": block.engine_memory_gib, "trainer_memory_gib": block.trainer_memory_gib}
        typed = " and ".join(f"placement.{key} is {size:g}" for key, size in budgets.items() if size)
        raise NotEnoughMemory(
            f"placement {sleep_mode if by_turns else 'shared'} does not fit {gpu.name}: the engine needs at least "
            f"{least_engine / GIB:.1f} GiB (weights {need.weights / GIB:.1f}, KV cache for {need.longest_tokens} "
            f"tokens {need.cache / GIB:.1f}{your_cache}){with_trainer}, and the trainer {least_trainer / GIB:.1f}"
            f"{with_engine}, but only {usable_bytes / GIB:.1f} of {gpu.total_bytes / GIB:.1f} GiB can be had"
            + (f", and {typed}" if typed else "")
        )

    cache_bytes = typed_cache or engine_bytes - without_cache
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


def _require_memory(wanted: int, limit: int, gpu: Gpu, who: str) -> None:
    have = min(limit, count_usable_bytes(gpu))
    if wanted > have:
        raise NotEnoughMemory(
            f"the {who} needs about {wanted / GIB:.1f} GiB, but {gpu.name} has room for {have / GIB:.1f}"
        )


def _round_share(wanted: int, gpu: Gpu) -> float:
    """Convert bytes to vLLM's share of the GPU, rounded down."""
    return math.floor(1000 * (wanted + 1) / gpu.total_bytes) / 1000


def _to_bytes(gib: float | None) -> int:
    """Convert a size that the user may have set. An unset one is 0."""
    return int((gib or 0) * GIB)
