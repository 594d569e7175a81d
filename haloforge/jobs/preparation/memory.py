"""Refuses a job that this machine's memory cannot hold, before any weights are downloaded.

The checks apply only if the job will run on this machine alone. A cluster is surveyed once Ray is up.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from haloforge.config import RaftConfig, SftConfig
from haloforge.hardware import devices, formats
from haloforge.hardware.budgets import NotEnoughMemory
from haloforge.hardware.measuring import measure_alone
from haloforge.hardware.packages import require_kernel_compiler
from haloforge.hardware.sft_sizing import require_trainer_memory
from haloforge.jobs.preparation.prompt_language import RenderedPrompt
from haloforge.model.shape import UnknownModelSize
from haloforge.processes import engine_link


def require_raft_memory(config: RaftConfig, model_dir: str, first: RenderedPrompt) -> None:
    """Raise NotEnoughMemory, or MissingTool if a GPU's kernels cannot be compiled here."""
    engine_link.release_engine(only_gpu=True)
    if machine := measure_alone(config):
        with suppress(UnknownModelSize):
            machine.size_run(config, model_dir, first.longest_tokens, first.sizes).plan_and_warn()
        if machine.gpus:
            require_kernel_compiler()


def require_sft_memory(config: SftConfig, model_dir: str, longest_row: int) -> None:
    """Raise NotEnoughMemory if the trainer does not fit."""
    if engine_link.is_engine_server_offered():
        engine_link.release_engine(only_gpu=_has_spare_ram(config, model_dir, longest_row))
    if machine := measure_alone(config):
        largest_gpu = max(machine.gpus, key=lambda gpu: gpu.total_bytes, default=None)
        ram = devices.read_memory_bytes(Path("/"), "MemTotal")
        bf16 = formats.choose_trainer_bf16(config.hardware.bf16, machine.device)
        resolved = config.with_values({"hardware.bf16": bf16})
        require_trainer_memory(resolved, model_dir, largest_gpu, ram, longest_row)


def _has_spare_ram(config: SftConfig, model_dir: str, longest_row: int) -> bool:
    """Whether the trainer's weights take at most half of the RAM that is free while the engine keeps running."""
    available = devices.read_memory_bytes(Path("/"), "MemAvailable") or 0
    try:
        require_trainer_memory(config, model_dir, None, max(1, available // 2), longest_row)
    except NotEnoughMemory:
        return False
    return True
