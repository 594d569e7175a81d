"""The settings of an engine, and the rules for which adapters vLLM can serve."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

from haloforge.config.blocks import Method
from haloforge.core.errors import BadInput
from haloforge.hardware.budgets import SleepMode
from haloforge.model.metadata import read_adapter_config, read_text_config
from haloforge.model.shape import EXPERT_COUNT_KEYS, PROJECTIONS

VLLM_RANKS = (1, 8, 16, 32, 64, 128, 256, 320, 512)
"""The adapter ranks that vLLM supports. Any other rank is padded with zeros to the next larger one."""


MODELS_WITHOUT_ADAPTERS = {"falcon"}
"""The model types on which vLLM serves no adapters."""


def serves_adapters(
    method: Method, base_dir: str | Path, adapter_dir: str | Path | None = None, on_gpu: bool = True
) -> bool:
    """Tell whether vLLM can serve the method's result as an adapter. Otherwise it gets merged full models.

    On a CPU, vLLM serves no adapters on a mixture of experts. If training continues the adapter in `adapter_dir`, its
    kind (LoRA or DoRA) decides, not `method`.
    """
    config = read_text_config(base_dir)
    if method in ("sparse", "full") or config.get("model_type") in MODELS_WITHOUT_ADAPTERS:
        return False
    if not on_gpu and _is_mixture_of_experts(config):
        return False
    if adapter_dir:
        return not read_adapter_config(adapter_dir).get("use_dora")
    return method != "dora"


def _is_mixture_of_experts(config: Mapping[str, Any]) -> bool:
    return any((config.get(key) or 0) > 1 for key in EXPERT_COUNT_KEYS)


def round_up_rank(rank: int) -> int:
    """Round a rank up to the next one that vLLM supports, or raise BadInput if there is none."""
    for allowed in VLLM_RANKS:
        if rank <= allowed:
            return allowed
    raise BadInput(
        f"the adapter has rank {rank}, but vLLM serves at most {VLLM_RANKS[-1]}: set lora.r to {VLLM_RANKS[-1]} or less"
    )


@dataclass(frozen=True)
class EngineSettings:
    """How one engine is started. vLLM detects the device itself."""

    model_dir: str
    dtype: Literal["bfloat16", "float16", "float32"] = "bfloat16"
    """The dtype of the base's and the adapter's weights in the engine."""
    max_model_len: int = 2048
    """The most tokens of prompt and answer together, plus one position that scoring needs."""
    max_num_seqs: int = 128
    """The most requests that run at once. Others wait inside the engine."""
    threads: int = 1
    """The worker's OpenMP threads on a CPU. It has no effect on a GPU."""
    workers: int = 1
    """The tensor-parallel size. On a CPU the workers share the threads."""
    max_lora_rank: int = 16
    """The adapters' rank. A larger value than needed costs compute."""
    lora_modules: tuple[str, ...] = PROJECTIONS
    """The modules that adapters may target, as in PEFT's `target_modules`. A missing one fails the sync check. Other
    modules get no LoRA layers, because vLLM cannot score prompts with one on the output head."""
    lora: bool = True
    """With False, the engine serves only the base model."""
    gpu_memory_utilization: float = 0.9
    """The share of a GPU's memory for weights, activations and KV cache together. It has no effect on a CPU."""
    kv_cache_memory_bytes: int | None = None
    """The size of the KV cache. None means what `gpu_memory_utilization` leaves on a GPU, and on a CPU enough for
    `max_num_seqs` full sequences, within a quarter of the free memory."""
    max_num_batched_tokens: int | None = None
    """The most tokens in one step. None means vLLM's choice on a GPU, and at least 4096 on a CPU."""
    attention_backend: str | None = None
    """The name of vLLM's attention backend. None leaves the choice to vLLM."""
    safetensors_load_strategy: str | None = None
    """How weight files are read (lazy, eager or prefetch). None leaves the choice to vLLM."""
    enforce_eager: bool | None = None
    """Whether to skip graph capture and compilation. None skips them on a CPU, where they need a C++ compiler."""
    images: int = 0
    """The most images in a prompt. With 0 the vision encoder is not loaded."""
    max_pixels: int | None = None
    """Larger images are scaled down to this many pixels."""
    sleep_mode: SleepMode = "no"
    """How `VllmEngine.sleep` frees memory: not at all, by vLLM's sleep mode, or by stopping the engine."""
    trust_remote_code: bool = False
    system_prompt: str | None = None
    stop: tuple[str, ...] = ()
    """Stop strings, which remain part of the answer."""
    stop_repetition: bool = False
    tempered_logprobs: bool = False
    """Whether a sample's log-probabilities are those that it was drawn with, after temperature and top-p. Otherwise
    they are the model's own, as scores always are."""
    template: Mapping[str, Any] | None = None
    """The variables of the chat template (`ModelBlock.template`)."""
    scratch_dir: str | None = None
    """The parent of the sockets' folder, or None for the temporary folder. Socket paths are limited to 107 bytes."""
    debug: bool = False
    """Whether to show vLLM's whole log instead of only its errors."""
