"""Refuses a job that this machine's memory cannot hold, before any weights are downloaded.

The checks apply only if the job will run on this machine alone. A cluster is surveyed once Ray is up.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from haloforge.config import RaftConfig, SftConfig
from haloforge.hardware import devices, formats
from haloforge.hardware.measuring import measure_alone
from haloforge.hardware.packages import require_kernel_compiler
from haloforge.hardware.sft_sizing import require_trainer_memory
from haloforge.jobs.preparation.prompt_language import RenderedPrompt
from haloforge.model.shape import UnknownModelSize


def require_raft_memory(config: RaftConfig, model_dir: str, first: RenderedPrompt) -> None:
    """Raise NotEnoughMemory, or MissingTool if a GPU's kernels cannot be compiled here."""
    if machine := measure_alone(config):
        with suppress(UnknownModelSize):
            machine.size_run(config, model_dir, first.longest_tokens, first.sizes).plan_and_warn()
        if machine.gpus:
            require_kernel_compiler()


def require_sft_memory(config: SftConfig, model_dir: str, longest_row: int) -> None:
    """Raise NotEnoughMemory if the trainer does not fit."""
    if machine := measure_alone(config):
        largest_gpu = max(machine.gpus, key=lambda gpu: gpu.total_bytes, default=None)
        ram = devices.read_memory_bytes(Path("/"), "MemTotal")
        bf16 = formats.choose_trainer_bf16(config.hardware.bf16, machine.device)
        resolved = config.with_values({"hardware.bf16": bf16})
        require_trainer_memory(resolved, model_dir, largest_gpu, ram, longest_row)
