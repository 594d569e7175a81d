"""Builds the arguments and the environment with which vLLM is started."""

from __future__ import annotations

import contextlib
import importlib.util
import math
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from haloforge.core.cpus import count_cpus
from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.usage_reports import OPT_OUTS
from haloforge.engine import vllm_internals
from haloforge.engine.drafts import MAX_DRAFT_TOKENS
from haloforge.engine.settings import EngineSettings, round_up_rank
from haloforge.hardware.builds import read_package_builds
from haloforge.hardware.devices import read_memory_bytes
from haloforge.hardware.formats import BYTES_PER_WEIGHT
from haloforge.hardware.packages import read_pins, require_kernel_compiler, require_libnuma
from haloforge.model.architectures import SUPPORT, Support, name_architecture
from haloforge.model.metadata import read_config
from haloforge.model.shape import ModelShape, read_model_shape
from haloforge.processes.tuning import THREAD_WAITING, limit_pinned_cache

WORKER_EXTENSION = "haloforge.engine.vllm_internals.served_lora.ServedLora"
CPU_WORKER = "haloforge.engine.vllm_internals.cpu_worker.Worker"
DRAFTS = {
    "method": "custom_class",
    "model": "haloforge.engine.vllm_internals.cpu_drafts.Proposer",
    "num_speculative_tokens": MAX_DRAFT_TOKENS,
}
DRAFTED_TYPES = frozenset({"granite", "granitemoehybrid", "llama", "mistral", "qwen2", "qwen3"})
"""Model types whose layers are plain attention. A wrong draft cannot be taken back out of a recurrent state."""
MIN_DRAFTED_PARAMETERS = 50_000_000
"""Drafts were not measured on smaller models, such as the demo's."""
START_LIMIT_VARIABLE = "VLLM_ENGINE_READY_TIMEOUT_S"
"""The start-up timeout in seconds. vLLM applies it only after the warm-up; `VllmEngine` includes the warm-up."""
SOCKET_NAME_LENGTH = 1 + 36
"""The length of the name of one of vLLM's sockets, with its leading slash."""
CPU_BLOCK_TOKENS = 32
"""The KV cache's block size on a CPU. Prefixes are shared in whole blocks, so vLLM's 128 is too large for short
prompts."""
TEXT_ARCHITECTURES = dict.fromkeys(("gemma4", "gemma4_moe"), "Gemma4ForCausalLM")
"""vLLM's text-only class for each architecture whose multimodal class would need torchvision."""


def build_engine_arguments(settings: EngineSettings) -> tuple[dict[str, Any], bool]:
    """Return vLLM's engine arguments, and whether it computes on a CPU.

    Raises:
        BadInput: this build of vLLM or this model does not support the settings.
    """
    from vllm.platforms import current_platform

    arguments = build_common_arguments(settings)
    if not current_platform.is_cpu():
        require_kernel_compiler()
        return arguments, False
    if settings.sleep_mode == "sleep":
        raise BadInput("placement is sleep, which needs a GPU: set it to restart or cpu")
    return arguments | build_cpu_arguments(settings), True


def build_common_arguments(settings: EngineSettings) -> dict[str, Any]:
    """Return the engine arguments for any device. A GPU needs no others."""
    arguments: dict[str, Any] = {
        "model": settings.model_dir,
        "dtype": settings.dtype,
        "max_model_len": settings.max_model_len,
        "max_num_seqs": settings.max_num_seqs,
        "trust_remote_code": settings.trust_remote_code,
        "enforce_eager": bool(settings.enforce_eager),
        "generation_config": "vllm",  # ignores the sampling defaults in the model's folder
        "gpu_memory_utilization": settings.gpu_memory_utilization,
        "kv_cache_memory_bytes": settings.kv_cache_memory_bytes,
        "enable_prefix_caching": True,
        "disable_log_stats": True,
        "worker_extension_cls": WORKER_EXTENSION,
        "language_model_only": not settings.images,  # saves the memory of vision and audio encoders
    }

    if settings.tempered_logprobs:
        arguments["logprobs_mode"] = "processed_logprobs"
    if settings.images:
        arguments |= {
            "limit_mm_per_prompt": {"image": settings.images, "video": 0, "audio": 0},
            "mm_processor_cache_gb": 1,
        }
    elif text_class := TEXT_ARCHITECTURES.get(name_architecture(read_config(settings.model_dir))):
        arguments["hf_overrides"] = {"architectures": [text_class]}
    if settings.lora:
        # With two slots, running requests finish on the previous adapter while new ones use the new adapter.
        arguments |= {
            "enable_lora": True,
            "max_loras": 2,
            "max_cpu_loras": 2,
            "max_lora_rank": round_up_rank(settings.max_lora_rank),
            "lora_target_modules": list(settings.lora_modules),
        }
    if settings.workers > 1:  # without "mp", vLLM inside an actor would ask Ray for more GPUs
        arguments |= {"tensor_parallel_size": settings.workers, "distributed_executor_backend": "mp"}
    if settings.sleep_mode == "sleep":
        arguments["enable_sleep_mode"] = True

    if settings.max_num_batched_tokens is not None:
        arguments["max_num_batched_tokens"] = settings.max_num_batched_tokens
    if settings.safetensors_load_strategy is not None:
        arguments["safetensors_load_strategy"] = settings.safetensors_load_strategy
    if settings.attention_backend is not None:
        arguments["attention_backend"] = find_attention_backend(settings.attention_backend)
    return arguments


def build_cpu_arguments(settings: EngineSettings) -> dict[str, Any]:
    """Return the engine arguments that only vLLM's CPU build needs.

    Raises:
        BadInput: CPU attention does not support the model's head size. vLLM would start, and die at the first request.
    """
    require_libnuma()
    _require_cpu_needs(settings)

    shape = read_model_shape(settings.model_dir)
    head_sizes = vllm_internals.list_cpu_head_sizes()
    if shape.head_dim not in head_sizes:
        sizes = ", ".join(map(str, head_sizes))
        raise BadInput(
            f"{settings.model_dir} has attention heads of size {shape.head_dim}, but vLLM on a CPU supports only "
            f"{sizes}: use another model or a GPU"
        )

    kv_bytes_per_token = shape.count_kv_bytes(BYTES_PER_WEIGHT[settings.dtype])
    kv_cache_bytes = settings.kv_cache_memory_bytes or _compute_kv_cache_bytes(settings, kv_bytes_per_token)
    arguments: dict[str, Any] = {
        # Chunked prefill would rewind the request's random generator, which is not possible on a CPU.
        "enable_chunked_prefill": False,
        "block_size": CPU_BLOCK_TOKENS,
        "max_num_batched_tokens": settings.max_num_batched_tokens or max(settings.max_model_len, 4096),
        "kv_cache_memory_bytes": kv_cache_bytes,
        "distributed_executor_backend": "uni" if settings.workers == 1 else "mp",
    }
    if shape.state_layers:  # vLLM caches recurrent states only with chunked prefill
        arguments["enable_prefix_caching"] = False
    if settings.enforce_eager is not False:
        arguments |= {"enforce_eager": True, "worker_cls": CPU_WORKER}
        if _gains_from_drafts(settings, shape):
            arguments["speculative_config"] = dict(DRAFTS)
    return arguments


def _gains_from_drafts(settings: EngineSettings, shape: ModelShape) -> bool:
    """Whether this engine on a CPU is of the kind on which drafts were measured to save time."""
    # Some of Granite's models have states or experts. Beside drafts, vLLM cannot ban an image's tokens.
    is_plain = shape.model_type in DRAFTED_TYPES and not shape.state_layers and shape.experts == 1
    is_measured = settings.dtype == "float32" and settings.workers == 1 and shape.weights >= MIN_DRAFTED_PARAMETERS
    return is_plain and is_measured and not settings.images


def _require_cpu_needs(settings: EngineSettings) -> None:
    """Raise if the architecture needs something that is missing here. vLLM would hide the cause, or crash later."""
    needs = SUPPORT.get(name_architecture(read_config(settings.model_dir)), Support()).cpu_needs
    if "a GPU" in needs:
        raise BadInput(f"vLLM runs {settings.model_dir} only on a GPU: choose another model")
    if "torchvision" in needs and importlib.util.find_spec("torchvision") is None:
        raise MissingTool(
            f"vLLM needs torchvision for {settings.model_dir}, even without images: pip install --no-deps "
            f"torchvision=={read_pins('cuda')['torchvision']} --index-url https://download.pytorch.org/whl/cpu"
        )
    if "AMX" in needs and "amx_tile" not in Path("/proc/cpuinfo").read_text():
        raise BadInput(f"vLLM runs the 4-bit experts of {settings.model_dir} only on a GPU, or on a CPU with AMX")
    if "bfloat16" in needs and settings.dtype != "bfloat16":
        raise BadInput(
            f"vLLM on a CPU cannot run {settings.model_dir} in {settings.dtype}: set generation.dtype to bfloat16"
        )


def build_cpu_variables(settings: EngineSettings) -> dict[str, str]:
    """Return the environment variables for vLLM's CPU build. Some are read when torch is loaded."""
    # With multiprocessing on, vLLM would start a separate worker only to give it its own thread settings. The engine's
    # process already has those settings, so the model can run there.
    threads = min(settings.threads, count_cpus())  # a Ray that the user started may report more CPUs than exist
    environ = {"OMP_NUM_THREADS": str(threads), "VLLM_ENABLE_V1_MULTIPROCESSING": "0"}
    if settings.workers > 1:
        threads_per_worker = max(1, threads // settings.workers)
        environ = {"OMP_NUM_THREADS": str(threads_per_worker), "VLLM_CPU_OMP_THREADS_BIND": "nobind"}

    environ |= {name: os.environ.get(name, value) for name, value in THREAD_WAITING.items()}
    environ["THP_MEM_ALLOC_ENABLE"] = "1"  # huge pages, because each step's logits are mapped anew
    if settings.enforce_eager is not False:
        # Otherwise scoring compiles a kernel on first use, which takes 18 s with g++ and kills the engine without it.
        environ["TORCHDYNAMO_DISABLE"] = "1"
    return environ


def find_attention_backend(name: str) -> Any:
    """Return vLLM's attention backend of that name, or raise BadInput with the known names."""
    backends = vllm_internals.list_attention_backends()
    if name not in backends:
        raise BadInput(f"generation.attention_backend is {name!r}; this vLLM supports {', '.join(sorted(backends))}")
    return backends[name]


def _compute_kv_cache_bytes(settings: EngineSettings, bytes_per_token: int) -> int:
    """Size the KV cache for `max_num_seqs` full sequences within a quarter of the free memory, or at least for one."""
    padded_length = math.ceil(settings.max_model_len / 128) * 128
    tokens = (settings.max_num_seqs + 1) * padded_length
    affordable_bytes = read_memory_bytes(Path("/"), "MemAvailable") // 4
    least_bytes = (padded_length + 128) * bytes_per_token  # vLLM keeps one block empty
    return min(tokens * bytes_per_token, max(affordable_bytes, least_bytes))


@contextlib.contextmanager
def set_environment(scratch: str, settings: EngineSettings) -> Iterator[None]:
    """Set the environment for vLLM's processes inside the block. Afterwards, vLLM's own changes are undone too."""
    original_environ = dict(os.environ)
    debug = settings.debug

    if read_package_builds().get("vllm") == "cpu":
        os.environ.update(build_cpu_variables(settings))
    else:
        # A forked child cannot use a GPU once its parent has as much as counted them. vLLM forks unless it sees a
        # context, and so misses that. The engine inherits this variable, and spawns its own workers too.
        os.environ["VLLM_WORKER_MULTIPROC_METHOD"] = "spawn"
    if settings.sleep_mode == "sleep":
        os.environ.update(limit_pinned_cache())
    os.environ.update(
        OPT_OUTS,
        VLLM_RPC_BASE_PATH=scratch,
        TMPDIR=scratch,
        HF_HUB_OFFLINE="1",
        TOKENIZERS_PARALLELISM="false",
        VLLM_LOGGING_LEVEL="DEBUG" if debug else original_environ.get("VLLM_LOGGING_LEVEL", "ERROR"),
    )
    # FlashInfer's sampler compiles itself with nvcc when vLLM warms up. Seeded and greedy requests never use it.
    os.environ.setdefault("VLLM_USE_FLASHINFER_SAMPLER", "0")
    os.environ.setdefault(START_LIMIT_VARIABLE, "1800")  # a first start compiles kernels for minutes
    if not debug:
        os.environ.setdefault("PYTHONWARNINGS", "ignore::FutureWarning")

    try:
        yield
    finally:
        os.environ.clear()
        os.environ.update(original_environ)
