"""Places a run's additional engines; budgets.py plans the first one. This is pure arithmetic."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.hardware.budgets import GpuPlan, NotEnoughMemory, plan_engine_gpu
from haloforge.hardware.devices import GIB, Gpu
from haloforge.hardware.needs import MemoryNeeds


@dataclass(frozen=True)
class FreeResources:
    """The resources that a machine has free for engines; empty if it cannot run this run's engine."""

    gpus: Sequence[Gpu] = ()
    cpus: int = 0
    ram_bytes: int = 0


EnginePlace = tuple[int, GpuPlan]
"""The index of an engine's machine, and the engine's share of the GPUs there."""


def place_engines(
    config: RaftConfig,
    need: MemoryNeeds,
    first: GpuPlan,
    machines: Sequence[FreeResources],
    generator: int,
    trainer: int,
) -> list[EnginePlace]:
    """Place all engines, the first on machine `generator`. Raises BadInput if more are requested than fit."""
    requested = config.generation.engines
    if first.mode == "cpu":
        spare = _find_cpu_places(config, need, machines, generator, trainer)
    else:
        spare = _find_gpu_places(config, need, first, machines, generator, trainer)
    if config.placement.generator_node:
        spare = [(machine, share) for machine, share in spare if machine == generator]
    if requested and requested > 1 + len(spare):
        unit = "CPUs" if first.mode == "cpu" else "GPUs that the trainer does not use"
        raise BadInput(
            f"generation.engines is {requested}, but there is room for {1 + len(spare)}: each needs "
            f"{config.generation.tensor_parallel} of the {unit}, with {need.engine / GIB:.1f} GiB; lower or unset it"
        )
    return [(generator, first), *spare][:requested]


def _find_cpu_places(
    config: RaftConfig, need: MemoryNeeds, machines: Sequence[FreeResources], generator: int, trainer: int
) -> list[EnginePlace]:
    """Return places for additional engines on CPUs.

    By default, each machine without the generator or the trainer gets one. If `generation.engines` is set, any machine
    may get several, in round-robin order.
    """
    workers = config.generation.tensor_parallel
    capacities = [min(machine.cpus, machine.ram_bytes // need.engine) // workers for machine in machines]

    # A slot is the number of engines that come before this one on its machine.
    slots = []
    for index, capacity in enumerate(capacities):
        first_free_slot = 1 if index == generator else 0
        slots += [(slot, index) for slot in range(first_free_slot, capacity)]

    if config.generation.engines is None:
        slots = [(slot, index) for slot, index in slots if slot == 0 and index != trainer]
    return [(index, GpuPlan("cpu")) for _, index in sorted(slots)]


def _find_gpu_places(
    config: RaftConfig,
    need: MemoryNeeds,
    first: GpuPlan,
    machines: Sequence[FreeResources],
    generator: int,
    trainer: int,
) -> list[EnginePlace]:
    """Return places on spare GPUs. Ray chooses among a machine's GPUs, so an engine must fit the smallest."""
    workers = config.generation.tensor_parallel
    places: list[EnginePlace] = []
    for index, machine in enumerate(machines):
        taken_gpus = 0.0
        if index == generator:
            taken_gpus += first.engine_gpus
        if index == trainer:
            taken_gpus += first.trainer_gpus * config.training.ranks
        count = int(len(machine.gpus) - taken_gpus) // workers

        # With unequal GPUs, Ray might give an extra engine the one that the shared plan was sized for.
        has_unequal_gpus = len({gpu.total_bytes for gpu in machine.gpus}) > 1
        may_displace = index == generator and first.mode == "shared" and has_unequal_gpus
        if count <= 0 or may_displace:
            continue

        smallest = min(machine.gpus, key=lambda gpu: gpu.free_bytes)
        with suppress(NotEnoughMemory):
            plan = plan_engine_gpu(config.placement, config.generation.kv_cache_gib, smallest, need)
            places += [(index, replace(plan, engine_gpus=workers))] * count
    return places
