"""Holds all use of vLLM's private API. tests/test_internals.py checks it against the installed release.

This module serves the process that owns the engine, and loads vLLM only when a function is called. The other
modules run inside vLLM's workers.
"""

from __future__ import annotations

import multiprocessing
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any


def import_engine() -> None:
    """Import the modules that `start_engine` needs."""
    import vllm.v1.engine.async_llm
    import vllm.v1.engine.core  # noqa: F401


def start_engine(arguments: Mapping[str, Any], forks: bool = False) -> Any:
    """Start vLLM's AsyncLLM, which raises ValueError for bad arguments and RuntimeError if a process dies.

    Args:
        forks: whether to fork the engine's process, which saves importing everything again. That is only safe before
            torch has started its threads. vLLM never forks inside a Ray actor, because some of its executors use Ray.
            Our executor does not, so `get_mp_context` is patched.
    """
    from vllm import AsyncEngineArgs
    from vllm.v1.engine import utils
    from vllm.v1.engine.async_llm import AsyncLLM

    original_get_context = utils.get_mp_context
    utils.get_mp_context = partial(multiprocessing.get_context, "fork") if forks else original_get_context
    try:
        return AsyncLLM.from_engine_args(AsyncEngineArgs(**arguments))
    finally:
        utils.get_mp_context = original_get_context


def get_dead_engine_error() -> type[Exception]:
    """Return the exception that requests raise once the engine's process has died."""
    from vllm.v1.engine.exceptions import EngineDeadError

    return EngineDeadError


def is_repetitive(token_ids: Sequence[int], rule: Any) -> bool:
    """Apply vLLM's RepetitionDetectionParams to the end of these tokens, as its scheduler does."""
    from vllm.v1.core.sched.utils import check_sequence_repetition

    return bool(check_sequence_repetition(token_ids, rule))


def list_cpu_head_sizes() -> list[int]:
    from vllm.v1.attention.backends.cpu_attn import CPUAttentionBackend

    return CPUAttentionBackend.get_supported_head_sizes()


def list_attention_backends() -> Mapping[str, Any]:
    """Return the values of the engine's `attention_backend` argument by name."""
    from vllm.v1.attention.backends.registry import AttentionBackendEnum

    return AttentionBackendEnum.__members__


def can_serve_adapters(architecture: str) -> bool | None:
    """Tell whether vLLM supports LoRA for this architecture, or return None if that is unknown."""
    from vllm import ModelRegistry
    from vllm.model_executor.models.interfaces import supports_lora

    if architecture not in ModelRegistry.models:
        return None
    try:
        return bool(supports_lora(ModelRegistry.models[architecture].load_model_cls()))
    except ImportError:  # some vision models need image packages that may be missing
        return None
