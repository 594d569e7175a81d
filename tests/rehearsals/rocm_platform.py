"""Makes vLLM's CPU build use its own ROCm platform class. Only the queries of the device are fakes."""

from __future__ import annotations

import sys
from types import ModuleType
from unittest.mock import MagicMock

COMPILED_MODULES = (
    "_C",
    "_C_stable_libtorch",
    "_rocm_C",
    "_moe_C",
    "_moe_C_stable_libtorch",
    "vllm_flash_attn._vllm_fa2_C",
)


def pose_as_strix_halo() -> None:
    """Nothing may have imported vLLM yet."""
    sys.modules.update({f"vllm.{name}": ModuleType(name) for name in COMPILED_MODULES})
    sys.modules["amdsmi"] = MagicMock(
        amdsmi_get_processor_handles=lambda: [0],
        amdsmi_get_gpu_asic_info=lambda _: {"target_graphics_version": "gfx1151", "device_id": "0x1586"},
        amdsmi_get_gpu_memory_total=lambda *_: 2**29,  # the BIOS carve-out, as on the real machine
    )
    from vllm import platforms

    platforms.resolve_current_platform_cls_qualname = lambda: "vllm.platforms.rocm.RocmPlatform"
    platforms._current_platform = None
    answers = {"device_count": 1, "is_cumem_allocator_available": True, "is_pin_memory_available": False}
    for query, answer in answers.items():
        setattr(type(platforms.current_platform), query, staticmethod(lambda *_, answer=answer, **__: answer))
    _keep_triton()


def _keep_triton() -> None:
    """Undo vLLM's decision to do without Triton where that finds no driver."""
    import triton
    from triton.language.extra import libdevice
    from vllm import triton_utils

    triton_utils.HAS_TRITON = triton_utils.importing.HAS_TRITON = True
    triton_utils.triton, triton_utils.tl, triton_utils.tldevice = triton, triton.language, libdevice
