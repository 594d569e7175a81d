"""Captures the output of vLLM's processes in a file, and finds in it why they failed.

vLLM's own exception only says that the cause is "above", in output that the user does not see.
"""

from __future__ import annotations

import contextlib
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path

_ERROR = re.compile(r"\b[\w.]*(?:Error|Exception): \S.*|(?:Memory access fault|HW Exception) by GPU.*")
"""Matches the last line of a Python traceback, such as "ValueError: …", or a GPU fault that ROCm reports."""
_POINTS_TO_EARLIER_ERROR = re.compile(
    r"(?:[Ss]ee|check) (?:the )?(?:root cause|stack trace|above)|initialization failed due to"
)
"""Matches errors that only point to an earlier one."""
DEVICE_ERROR = re.compile(r"AcceleratorError|\b(CUDA|HIP|NCCL|cuDNN) error|BLAS_STATUS_|Triton Error|by GPU node")
"""Matches the errors of a GPU or its driver. The process cannot go on after one, but a new process often can."""
_COMPILER_ERROR = re.compile(r"InductorError|torch\._(dynamo|inductor)\.")


@contextlib.contextmanager
def redirect_output(file: Path) -> Iterator[None]:
    """Send this process's output to the file inside the block. Processes started there keep writing to it."""
    sys.stdout.flush()
    sys.stderr.flush()
    saved_fds = {fd: os.dup(fd) for fd in (1, 2)}
    try:
        with file.open("ab") as target:
            for fd in saved_fds:
                os.dup2(target.fileno(), fd)
        yield
    finally:
        sys.stdout.flush()
        sys.stderr.flush()
        for fd, saved_fd in saved_fds.items():
            os.dup2(saved_fd, fd)
            os.close(saved_fd)


def find_last_error(file: Path) -> str | None:
    try:
        text = file.read_text(encoding="utf-8", errors="replace")
    except OSError:
        return None
    errors = [error for error in _ERROR.findall(text) if not _POINTS_TO_EARLIER_ERROR.search(error)]
    return errors[-1].strip() if errors else None


def is_out_of_memory(error: str) -> bool:
    return "OutOfMemory" in error or "out of memory" in error.lower()


def may_come_from_graphs(error: str | None) -> bool:
    """Whether graph capture or compilation may have caused this error. `error` is None after a crash by a signal."""
    return error is None or bool(DEVICE_ERROR.search(error) or _COMPILER_ERROR.search(error))


def find_request_limit(error: str) -> int | None:
    """Return how many requests fit the Mamba cache, if the error says that this limit was exceeded."""
    match = re.search(r"exceeds available Mamba cache blocks \((\d+)\)", error)
    return int(match[1]) if match else None


def suggest_setting(error: str, cache_bytes: int | None = None) -> str | None:
    """Suggest a setting for an error about memory or a missing compiler, or return None for any other."""
    if "Could not find nvcc" in error:
        return "set generation.attention_backend to TRITON_ATTN, or install NVIDIA's CUDA toolkit"
    if match := re.search(r"estimated maximum model length is (\d+)", error):
        return f"set generation.max_model_len to {match[1]} or less"
    if match := re.search(r"Free memory on device \S+ \(([\d.]+)/[\d.]+ GiB\)", error):
        return f"set placement.engine_memory_gib to {0.95 * float(match[1]):.1f} or less, or end what else uses the GPU"
    if is_out_of_memory(error):
        size = f"{0.75 * cache_bytes / 2**30:.2g} or less" if cache_bytes else "less than `haloforge plan` shows"
        return f"set generation.kv_cache_gib to {size}, or choose a smaller model"
    return None
