"""Creates an engine in this process, for commands that need a model's answers but not Ray."""

from __future__ import annotations

import os
from dataclasses import replace

from haloforge.core.cpus import count_cpus
from haloforge.engine.engine import VllmEngine
from haloforge.engine.settings import EngineSettings
from haloforge.hardware.budgets import compute_free_share
from haloforge.hardware.formats import STRIX_HALO_ATTENTION, choose_engine_dtype
from haloforge.hardware.measuring import measure_hardware


def make_local_engine(settings: EngineSettings, in_float32: bool = False) -> VllmEngine:
    """Create an engine for a full model with settings that suit this machine, and set the device's environment."""
    hardware = measure_hardware()
    device = hardware.device
    os.environ.update(device.variables)
    local_settings = replace(
        settings,
        dtype="float32" if in_float32 else choose_engine_dtype("auto", device),
        threads=count_cpus(),
        lora=False,
        attention_backend=STRIX_HALO_ATTENTION if device.is_strix_halo else None,
    )
    if hardware.gpus:
        local_settings = replace(local_settings, gpu_memory_utilization=compute_free_share(hardware.gpus[0]))
    return VllmEngine(local_settings)
