"""Chooses the number format for a device: BF16 where that is native, and never where it has to be emulated.

Emulated BF16 gives the same results several times more slowly, with no hint at the cause. This module asks the kernel
and nvidia-smi, without torch. `apply_device_formats` writes the choices into a config.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal

from haloforge.config import RaftConfig, SftConfig
from haloforge.core.errors import BadInput
from haloforge.hardware import builds, devices
from haloforge.hardware.devices import STRIX_HALO_TARGET, choose_vendor, query_nvidia_smi, read_amd_targets

Dtype = Literal["bfloat16", "float16", "float32"]
BYTES_PER_WEIGHT = {"float32": 4, "bfloat16": 2, "float16": 2}
STRIX_HALO_VARIABLES = {
    "TORCH_ROCM_AOTRITON_ENABLE_EXPERIMENTAL": "1",
    "VLLM_ROCM_USE_AITER": "0",
    "GPU_PINNED_MIN_XFER_SIZE": "4194304",
    "PYTHONNOUSERSITE": "1",
    "HIP_FORCE_DEV_KERNARG": "1",
    "MIOPEN_FIND_MODE": "FAST",
    "ROCPROFILER_QUEUE_INTERPOSITION": "0",
}
"""Environment variables for engine and trainer; docs/guides/strix-halo.md has the reasons."""
STRIX_HALO_ATTENTION = "TRITON_ATTN"
"""On Strix Halo, the default backend uses a slow kernel for sliding windows, and head sizes other than 128."""
BF16_CPU_FLAGS = {"avx512_bf16", "amx_bf16", "bf16"}
"""The x86 and ARM processor flags that indicate native BF16 matrix products."""
MIN_BF16_CAPABILITY = 8.0
"""NVIDIA's first compute capability with BF16."""


@dataclass(frozen=True, slots=True)
class Device:
    """The device that computes: a GPU, or the processor of a node."""

    gpu: bool
    bf16: bool
    """Whether the device supports BF16 natively."""
    is_strix_halo: bool = False
    variables: Mapping[str, str] = field(default_factory=dict)
    """The environment variables that processes on this device need, except those that its node has already set."""

    def describe(self) -> str:
        return "this GPU" if self.gpu else "this processor"


def detect_device(use_gpu: bool, root: Path = Path("/")) -> Device:
    """Return the device that an engine or a trainer on this node computes with; `root` is for tests."""
    if not use_gpu:
        return Device(gpu=False, bf16=cpu_has_bf16(root))
    if STRIX_HALO_TARGET not in read_amd_targets(root) or builds.read_torch_target() == "cuda":
        return Device(gpu=True, bf16=gpu_has_bf16(root))
    unset = {name: value for name, value in STRIX_HALO_VARIABLES.items() if name not in os.environ}
    return Device(gpu=True, bf16=gpu_has_bf16(root), is_strix_halo=True, variables=unset)


def cpu_has_bf16(root: Path = Path("/")) -> bool:
    flags = re.search(r"^(?:flags|Features)\s*:(.*)$", devices.read_kernel_file(root / "proc/cpuinfo"), re.M)
    return bool(flags and BF16_CPU_FLAGS & set(flags[1].split()))


def gpu_has_bf16(root: Path = Path("/")) -> bool:
    """Whether every usable GPU of this node supports BF16. True if the driver does not say."""
    support_by_vendor = {
        "nvidia": [nvidia_has_bf16(capability) for (capability,) in query_nvidia_smi("compute_cap")],
        "amd": [amd_has_bf16(target) for target in read_amd_targets(root)],
    }
    present_vendors = [vendor for vendor, support in support_by_vendor.items() if support]
    vendor = choose_vendor(present_vendors, builds.read_torch_target())
    return vendor is None or all(support_by_vendor[vendor])


def nvidia_has_bf16(capability: str) -> bool:
    """Whether a compute capability from nvidia-smi supports BF16; True if it is not a number."""
    return not re.fullmatch(r"\d+(\.\d+)?", capability) or float(capability) >= MIN_BF16_CAPABILITY


def amd_has_bf16(target: int) -> bool:
    """Whether a gfx target (major × 10000 + minor × 100 + stepping) supports BF16: CDNA, or RDNA 3 and later."""
    return target >= 110000 or 90008 <= target < 100000


def choose_engine_dtype(wanted: Literal["auto"] | Dtype, device: Device) -> Dtype:
    """Return the engine's dtype: the user's choice, or else the fastest that the device supports.

    Raises BadInput if vLLM would refuse the user's choice on this device.
    """
    if wanted == "auto":
        if device.bf16:
            return "bfloat16"
        return "float16" if device.gpu else "float32"

    if device.gpu and wanted == "float32":
        raise BadInput(
            "generation.dtype is float32, in which vLLM serves no LoRA on a GPU: set generation.dtype: auto; a run "
            "that was begun in float32 goes on with placement: cpu"
        )
    if device.gpu and wanted == "bfloat16" and not device.bf16:
        raise BadInput(
            "generation.dtype is bfloat16, in which this GPU does not compute: set generation.dtype: float16, or auto"
        )
    return wanted


def choose_trainer_bf16(wanted: Literal["auto"] | bool, device: Device) -> bool:
    return device.bf16 if wanted == "auto" else wanted


def list_emulated_formats(choices: dict[str, Any], device: Device) -> list[str]:
    """Return a notice for each setting whose 16-bit format the device has to emulate.

    Args:
        choices: the settings' values by key, as the user gave them.
    """
    if device.bf16:
        return []
    emulated = {"bfloat16", True} if device.gpu else {"bfloat16", "float16", True}
    return [
        f"{key} is {str(value).lower()}, which {device.describe()} has to emulate: everything will take several times "
        f"as long as with {key}: auto"
        for key, value in choices.items()
        if value in emulated
    ]


def list_slow_quantisation(config: RaftConfig | SftConfig, device: Device) -> list[str]:
    """Return a notice if the trainer's base has a format that is slow on this device."""
    if device.is_strix_halo and config.method == "qlora" and config.qlora.bits == 8:
        return ["a base in 8 bits is slow on Strix Halo; where the model fits, method: lora is quicker"]
    return []


def apply_device_formats(config: RaftConfig, engine: Device, trainer: Device) -> RaftConfig:
    """Return the config with dtypes and attention backend chosen for these devices, unless the user set them."""
    values: dict[str, Any] = {"generation.dtype": choose_engine_dtype(config.generation.dtype, engine)}
    if engine.is_strix_halo and config.generation.attention_backend is None:
        values["generation.attention_backend"] = STRIX_HALO_ATTENTION
    return config.with_values({**values, "hardware.bf16": choose_trainer_bf16(config.hardware.bf16, trainer)})
