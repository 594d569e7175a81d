"""Reads the configs of a model or adapter and the headers of its weight files, without torch."""

from __future__ import annotations

import json
import math
from pathlib import Path
from typing import Any

from haloforge import migrations
from haloforge.core.errors import BadInput
from haloforge.migrations.format import Files, Record

MODEL_RECORD_FILE = "prompt_format.json"
_CONTEXT_KEYS = ("max_position_embeddings", "n_positions", "max_sequence_length", "seq_length")


def read_json_object(file: Path) -> dict[str, Any]:
    """Return the object in a JSON file, or an empty one if it cannot be read."""
    try:
        value = json.loads(file.read_text(encoding="utf-8"))
    except (OSError, ValueError):
        return {}
    return value if isinstance(value, dict) else {}


def read_model_record(model: Path) -> tuple[Record, Files]:
    """Return what haloforge has recorded in a model's folder, and the folder's files. Any model may be asked."""
    file = model.resolve() / MODEL_RECORD_FILE
    return migrations.MODEL.apply_steps(read_json_object(file), file)


def read_config(model_dir: str | Path) -> dict[str, Any]:
    return read_json_object(Path(model_dir, "config.json"))


def read_adapter_config(adapter_dir: str | Path) -> dict[str, Any]:
    return read_json_object(Path(adapter_dir, "adapter_config.json"))


def read_text_config(model_dir: str | Path) -> dict[str, Any]:
    """Read the model's config.json. For a multimodal model, `text_config` is merged into the top level."""
    config = read_config(model_dir)
    text = config.get("text_config")
    return {**config, **text} if isinstance(text, dict) else config


def read_context_length(model_dir: str | Path) -> int | None:
    """Return the longest sequence, in tokens, that the model's config.json allows; None where it names no limit."""
    config = read_config(model_dir)
    text = config.get("text_config")
    for source in (config, text if isinstance(text, dict) else {}):
        for key in _CONTEXT_KEYS:
            if isinstance(source.get(key), int):
                return int(source[key])
    return None


def read_adapter_shape(folder: str | Path) -> tuple[int, tuple[str, ...]]:
    """Return an adapter's rank, and the short names (such as `q_proj`) of the modules that it changes.

    The names come from its tensors, because PEFT's `target_modules` may also be a pattern or whole paths.

    Raises:
        BadInput: it is not a LoRA adapter.
    """
    rank = read_adapter_config(folder).get("r")
    if not isinstance(rank, int):
        raise BadInput(f"{folder} is not a LoRA adapter: its adapter_config.json has no r")
    names = read_tensor_shapes(Path(folder, "adapter_model.safetensors"))
    module_paths = [name.partition(".lora_")[0] for name in names if ".lora_" in name]
    modules = {path.rpartition(".")[2] for path in module_paths}
    return rank, tuple(sorted(modules))


def count_parameters(folder: str | Path) -> int:
    """Count a full model's parameters from its safetensors headers; without any, as file size ÷ 2 (16 bit)."""
    if shapes := read_weight_shapes(folder):
        return sum(map(math.prod, shapes.values()))
    return sum(file.stat().st_size for file in Path(folder).glob("*.bin")) // 2


def list_weight_files(folder: Path) -> list[Path]:
    """Return the safetensors files that transformers would load, whether or not they exist."""
    shards = read_json_object(folder / "model.safetensors.index.json").get("weight_map") or {"": "model.safetensors"}
    return [folder / file for file in sorted({*shards.values()})]


def read_weight_shapes(folder: str | Path) -> dict[str, list[int]]:
    """Return the shapes of a full model's tensors by name; empty if its weights are not safetensors."""
    shapes: dict[str, list[int]] = {}
    for file in list_weight_files(Path(folder)):
        shapes |= read_tensor_shapes(file)
    return shapes


def read_tensor_shapes(file: Path) -> dict[str, list[int]]:
    """Return the shapes by tensor name from a safetensors header; empty if the file is missing or damaged."""
    from safetensors import SafetensorError, safe_open

    try:
        with safe_open(file, "numpy") as tensors:
            return {name: tensors.get_slice(name).get_shape() for name in tensors.offset_keys()}
    except (OSError, SafetensorError):
        return {}


def find_faulty_weights(folder: Path) -> list[str]:
    """List a full model's missing or damaged weight files; `model.safetensors` if it has no weight files at all."""
    for name in ("model.safetensors", "pytorch_model.bin"):
        if (folder / name).is_file():
            return [] if is_complete_file(folder / name) else [name]
        index = folder / f"{name}.index.json"
        if index.is_file():
            shards = read_json_object(index).get("weight_map")
            if not isinstance(shards, dict) or not shards:
                return [index.name]
            shard_names = sorted({str(shard) for shard in shards.values()})
            return [shard for shard in shard_names if not is_complete_file(folder / shard)]
    return ["model.safetensors"]


def is_complete_file(file: Path) -> bool:
    """Whether a weight file is complete. A safetensors file must end exactly where its last tensor does."""
    if file.suffix != ".safetensors":
        return file.is_file() and file.stat().st_size > 0
    return bool(read_tensor_shapes(file))
