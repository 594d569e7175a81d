"""The parts of vLLM that it promises to nobody, and what is expected of each; all else comes from `vllm` itself.

Here is what the engine's owner needs. served_lora.py and cpu_lora.py run inside of vLLM's workers.
tests/test_internals.py holds them against the installed release. vLLM is loaded only when a function is called.
"""

from __future__ import annotations

import multiprocessing
from collections.abc import Mapping
from functools import partial
from typing import Any


def import_engine() -> None:
    """Load what `start_engine` needs."""
    import vllm.v1.engine.async_llm
    import vllm.v1.engine.core  # noqa: F401


def start_engine(arguments: Mapping[str, Any], forks: bool = False) -> Any:
    """vLLM's asynchronous engine. Expected: ValueError for what it refuses, RuntimeError where a process dies.

    Args:
        forks: the engine's process is a fork of this one, and so need not import everything again. Only where torch
            has not computed yet: its threads would be missing there. In a Ray actor vLLM never forks by itself, because
            some of its executors would talk to Ray; ours does not. Expected: it asks `get_mp_context`.
    """
    from vllm import AsyncEngineArgs
    from vllm.v1.engine import utils
    from vllm.v1.engine.async_llm import AsyncLLM

    usual = utils.get_mp_context
    utils.get_mp_context = partial(multiprocessing.get_context, "fork") if forks else usual
    try:
        return AsyncLLM.from_engine_args(AsyncEngineArgs(**arguments))
    finally:
        utils.get_mp_context = usual


def get_dead_engine_error() -> type[Exception]:
    """What requests raise once the engine's process has died."""
    from vllm.v1.engine.exceptions import EngineDeadError

    return EngineDeadError


def list_cpu_head_sizes() -> list[int]:
    """Sizes of attention heads that the build for CPUs can compute."""
    from vllm.v1.attention.backends.cpu_attn import CPUAttentionBackend

    return CPUAttentionBackend.get_supported_head_sizes()


def list_attention_backends() -> Mapping[str, Any]:
    """By name, what the engine's argument `attention_backend` takes."""
    from vllm.v1.attention.backends.registry import AttentionBackendEnum

    return AttentionBackendEnum.__members__


def can_serve_adapters(architecture: str) -> bool | None:
    """Whether vLLM's class for this architecture takes LoRA adapters; None where it cannot tell."""
    from vllm import ModelRegistry
    from vllm.model_executor.models.interfaces import supports_lora

    if architecture not in ModelRegistry.models:
        return None
    try:
        return bool(supports_lora(ModelRegistry.models[architecture].load_model_cls()))
    except ImportError:  # some that see need packages for images
        return None
