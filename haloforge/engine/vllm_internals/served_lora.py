"""Code that runs inside vLLM's worker processes: compares the served LoRA with a file, installs our LoRA for CPUs.

vLLM mixes `ServedLora` into its worker class (`worker_extension_cls`), and the engine calls its methods by name,
because vLLM refuses to send callables. With tensor parallelism, each worker compares its own shards.
"""

from __future__ import annotations

import json
import math
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

if TYPE_CHECKING:
    import torch


class ServedLora:
    """A mixin for vLLM's worker, which provides `model_runner`."""

    model_runner: Any

    def haloforge_compare_lora(self, adapter_id: int, folder: str) -> dict[str, Any]:
        """Compare every stacked LoRA buffer of the adapter's slot with the PEFT folder, element by element.

        The expected tensors come from the file alone. They are cast to the engine's dtype, B is scaled by alpha/r (or
        alpha/sqrt(r) with rsLoRA) as vLLM does, and both are padded with zeros to the served rank. Each slice of a
        fused module is compared separately.

        Returns the count `matched`, and the sorted tensor names `missing`, `differing` and `extra`.

        Raises:
            ValueError: the folder uses something beyond plain LoRA weights.
        """
        manager = self.model_runner.lora_manager._adapter_manager
        slot = manager.lora_index_to_id.index(adapter_id) if adapter_id in manager.lora_index_to_id else None
        mapper = getattr(manager.model, "hf_to_vllm_mapper", None)
        expected = _read_expected_tensors(Path(folder), manager.lora_config.lora_dtype, mapper)

        served: dict[str, torch.Tensor] = {}
        for name, module in manager.modules.items():
            parts = manager.packed_modules.get(name, [name])  # vLLM fuses, say, q_proj, k_proj and v_proj
            if getattr(module, "tp_size", 1) > 1:
                expected |= _cut_shards(module, parts, expected)
            for part, a, b in zip(parts, module.lora_a_stacked, module.lora_b_stacked, strict=True):
                if slot is not None:
                    served[f"{part}.lora_A"] = a[slot, 0]  # (served rank, in)
                    served[f"{part}.lora_B"] = b[slot, 0]  # (out, served rank)

        names_by_outcome: dict[str, list[str]] = {"matched": [], "missing": [], "differing": []}
        for name, tensor in expected.items():
            outcome = _compare_tensor(tensor, served.get(name))
            names_by_outcome[outcome].append(name)
        extra = [name for name, tensor in served.items() if name not in expected and tensor.any()]

        return {
            "matched": len(names_by_outcome["matched"]),
            "missing": sorted(names_by_outcome["missing"]),
            "differing": sorted(names_by_outcome["differing"]),
            "extra": sorted(extra),
        }

    def haloforge_take_text_names(self) -> None:
        """Make vLLM accept adapters that name a multimodal model's modules as its text-only variant does.

        For Qwen3.5, transformers trains the text part alone as `model.layers…`, while vLLM serves the whole model as
        `language_model.model.layers…` and would silently ignore the adapter.
        """
        manager = self.model_runner.lora_manager._adapter_manager
        mapper = getattr(manager.model, "hf_to_vllm_mapper", None)
        manager.model.hf_to_vllm_mapper = add_text_names(mapper, manager.modules)

    def haloforge_use_dense_lora(self) -> int:
        """Serve LoRA through cpu_lora.py; returns the number of modules that it took over."""
        from haloforge.engine.vllm_internals.cpu_lora import install_dense_wrapper

        return install_dense_wrapper(self.model_runner.lora_manager._adapter_manager)


def add_text_names(mapper: Any, modules: Iterable[str]) -> Any:
    """Extend vLLM's name mapper so that it also accepts the module names of the text-only model."""
    from vllm.model_executor.models.utils import WeightsMapper

    multimodal_prefix = "language_model.model.layers."
    if not any(name.startswith(multimodal_prefix) for name in modules):
        return mapper
    text_mapper = WeightsMapper(orig_to_new_prefix={"model.layers.": multimodal_prefix})
    return text_mapper if mapper is None else mapper | text_mapper


def get_renames(mapper: Any) -> Any:
    """Return the part of a model's `hf_to_vllm_mapper` that renames an adapter's modules, or None without a mapper.

    Up to vLLM 0.27, which the container compiles if it finds no wheel, the method was `get_unstacked_mapper`.
    """
    if mapper is None:
        return None
    if hasattr(mapper, "get_rename_mapper"):
        return mapper.get_rename_mapper()
    return mapper.get_unstacked_mapper()


def _compare_tensor(expected: torch.Tensor, served: torch.Tensor | None) -> Literal["matched", "missing", "differing"]:
    """Compare a tensor of the file with the engine's buffer, which may be larger and must then be padded with zeros."""
    import torch

    if served is None:
        return "missing"
    if not served.any():  # a buffer that nothing was loaded into holds zeros
        return "missing" if expected.any() else "matched"

    if expected.ndim != served.ndim:
        return "differing"
    if any(size > buffer_size for size, buffer_size in zip(expected.shape, served.shape, strict=True)):
        return "differing"

    padded = torch.zeros_like(served)
    padded[tuple(slice(size) for size in expected.shape)] = expected
    return "matched" if torch.equal(padded, served) else "differing"


def _cut_shards(module: Any, parts: list[str], full_tensors: dict[str, torch.Tensor]) -> dict[str, torch.Tensor]:
    """Cut this worker's shard from the module's tensors as vLLM does. Part (b) of the sync check verifies the cut."""
    shards = {}
    for side, cut in (("lora_A", module.slice_lora_a), ("lora_B", module.slice_lora_b)):
        for index, part in enumerate(parts):
            name = f"{part}.{side}"
            if name not in full_tensors:
                continue
            if len(parts) == 1:
                shards[name] = cut(full_tensors[name])
            else:  # a fused module cuts a list with a tensor for each of its parts
                shards[name] = cut([full_tensors[name]] * len(parts))[index]
    return shards


def _read_expected_tensors(folder: Path, dtype: torch.dtype, mapper: Any) -> dict[str, torch.Tensor]:
    """Read an adapter's tensors as the engine must hold them: `lora_A` (r, in) and `lora_B` (out, r) of each module.

    `mapper` is the model's `hf_to_vllm_mapper`, or None if vLLM renames nothing.
    """
    from safetensors.torch import load_file
    from vllm.lora.utils import parse_fine_tuned_lora_name

    renames = get_renames(mapper)
    config = json.loads((folder / "adapter_config.json").read_text(encoding="utf-8"))
    for key in ("rank_pattern", "alpha_pattern", "modules_to_save", "use_dora", "lora_bias"):
        if config.get(key):
            raise ValueError(f"{folder}: {key} is set; only plain LoRA is compared")
    rank = config["r"]
    scaling = config["lora_alpha"] / (math.sqrt(rank) if config.get("use_rslora") else rank)

    expected = {}
    for key, tensor in load_file(folder / "adapter_model.safetensors").items():
        if not key.endswith((".lora_A.weight", ".lora_B.weight")):
            raise ValueError(f"{folder}: tensor {key} is not a plain LoRA weight")
        module, is_a = parse_fine_tuned_lora_name(key, renames)
        tensor = tensor.to(dtype)
        if is_a:
            expected[f"{module}.lora_A"] = tensor
        else:  # vLLM scales B in the engine's dtype: the same rounding, in the same order
            expected[f"{module}.lora_B"] = tensor * scaling
    return expected
