"""Measures the GPUs and the RAM that this machine has for a run."""

from __future__ import annotations

import logging
import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from haloforge.config import RaftConfig, SftConfig
from haloforge.hardware import builds, devices, formats
from haloforge.hardware.devices import Gpu
from haloforge.hardware.formats import Device
from haloforge.hardware.needs import (
    UNKNOWN_PROMPTS,
    PromptSizes,
)
from haloforge.hardware.sizing import Sizing

log = logging.getLogger("haloforge")


@dataclass(frozen=True)
class HardwareBudget:
    """The memory that a machine has for models."""

    gpus: Sequence[Gpu]
    """The GPUs that a run can use."""
    device: Device
    ram: int
    """Free RAM in bytes."""
    total_ram: int | None = None
    """Total RAM in bytes; None for another machine, where it is unknown."""

    def size_run(
        self, config: RaftConfig, model_dir: str, prompt_tokens: int, prompts: PromptSizes = UNKNOWN_PROMPTS
    ) -> Sizing:
        """Size a run on this machine alone, in the number formats of its device."""
        config = formats.apply_device_formats(config, self.device, self.device)
        return Sizing(config, model_dir, prompt_tokens, self.gpus, ram=self.total_ram, prompts=prompts)


def measure_hardware(gpus: Sequence[Gpu] | None = None, mode: str = "auto") -> HardwareBudget:
    """Return the budget of this machine, or of one with these GPUs. `mode` is the placement mode."""
    ram = devices.read_memory_bytes(Path("/"), "MemAvailable")
    if gpus is not None:
        return HardwareBudget(gpus, Device(gpu=True, bf16=True), ram)

    all_gpus = devices.detect_all_gpus() if mode != "cpu" else ()
    target = builds.read_torch_target()
    usable = devices.select_usable_gpus(all_gpus, target)
    unusable = [gpu.name for gpu in all_gpus if gpu not in usable]
    if target is None and unusable:
        log.info(
            "no torch is installed yet, so these figures are for %s alone, not for %s",
            ", ".join(gpu.name for gpu in usable),
            ", ".join(unusable),
        )
    if usable and not builds.can_use_gpus(mode, "this machine", builds.read_package_builds()):
        usable = ()

    device = formats.detect_device(bool(usable))
    total_ram = devices.read_memory_bytes(Path("/"), "MemTotal")
    return HardwareBudget(usable, device, ram, total_ram)


def measure_alone(config: RaftConfig | SftConfig) -> HardwareBudget | None:
    """Measure this machine, or return None if the config names a cluster or nodes: the run is then checked there."""
    placement = config.placement
    nodes = [placement.trainer_node, getattr(placement, "generator_node", None)]  # an SFT config has no generator_node
    named = (config.cluster.address, os.environ.get("RAY_ADDRESS"), *nodes)
    return None if any(named) else measure_hardware(mode=placement.mode)
