"""Checks, before a model is trained, that this machine can export it afterwards."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.core.files import measure_free_disk
from haloforge.export import check, gguf
from haloforge.hardware.devices import GIB
from haloforge.hardware.measuring import measure_hardware
from haloforge.model.shape import ModelShape, UnknownModelSize, read_model_shape

DISK_BYTES_PER_WEIGHT = 6
"""2 bytes for the merged model, 2 for the f16 file, and under 2 for the two quantised files that may coexist."""
Q8_0_BYTES_PER_WEIGHT = 34 / 32
"""The size of Q8_0, the largest quantisation. llama.cpp reads all active weights for each token, so they need RAM."""
RAM_BYTES_PER_EMBEDDING_WEIGHT = 8
"""Converter and quantiser hold the largest tensor in float32, and copies of it in 16 bits."""


def check_export_needs(model_dir: str | Path, folder: Path) -> None:
    """Check disk, RAM and tools for a quantised and measured GGUF export, and fetch the tools that are missing.

    Args:
        model_dir: the base model's folder; its config.json is enough.
        folder: where the export will be written; it need not exist.

    Raises:
        BadInput: the disk or the RAM is too small.
        MissingTool: converter, quantiser or runtime is missing. This is checked last, so a merged export would work.
    """
    with suppress(UnknownModelSize):
        _require_resources(read_model_shape(model_dir), folder)
    check.require_llama_cpp()
    gguf.find_tools(gguf.SMALLEST)


def _require_resources(shape: ModelShape, folder: Path) -> None:
    needed = DISK_BYTES_PER_WEIGHT * shape.weights
    free = measure_free_disk(folder)
    if needed > free:
        raise BadInput(
            f"the export needs up to {needed / 1e9:.1f} GB, and {folder} has {free / 1e9:.1f} GB left: make room, or "
            "choose an --output on another disk"
        )

    active_weights = shape.weights * shape.active_experts / shape.experts
    inference_bytes = Q8_0_BYTES_PER_WEIGHT * active_weights
    conversion_bytes = RAM_BYTES_PER_EMBEDDING_WEIGHT * shape.vocabulary * shape.hidden
    ram = max(inference_bytes, conversion_bytes)
    total = measure_hardware().total_ram
    if total and ram > total:
        raise BadInput(
            f"the export needs {ram / GIB:.1f} GiB of RAM, and this machine has {total / GIB:.1f} GiB: choose a "
            "smaller --model"
        )
