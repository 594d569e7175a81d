"""The stand-in's part within each Python process. `install` hooks it into torch, Triton and vLLM as they load."""

import ctypes
import importlib
import sys
from importlib.machinery import PathFinder

LIBRARIES = ("libcudart.so.13", "libcublasLt.so.13", "libcublas.so.13", "libnccl.so.2")
HOOKS = {
    "torch": ("operators", "intercept_torch"),
    "triton.backends.nvidia.compiler": ("triton_backend", "replace_stages"),
    "vllm._C_stable_libtorch": ("operators", "intercept_vllm"),
    "vllm.vllm_flash_attn._vllm_fa2_C": ("operators", "intercept_vllm"),
    "vllm.distributed.device_communicators.cuda_wrapper": ("operators", "choose_runtime"),
}
"""Our module and function, which is given the module of this name once that is imported."""


class HookFinder:
    @staticmethod
    def find_spec(name, path, target=None):
        spec = PathFinder.find_spec(name, path) if name in HOOKS else None
        if spec is None:
            return None
        execute = spec.loader.exec_module

        def execute_with_hook(module):
            if name == "torch":  # the loader takes a library that is loaded already for torch's own of that name
                for library in LIBRARIES:
                    ctypes.CDLL(library, ctypes.RTLD_GLOBAL)
            execute(module)

            hook_module, hook = HOOKS[name]
            getattr(importlib.import_module(f"{__name__}.{hook_module}"), hook)(module)

        spec.loader.exec_module = execute_with_hook
        return spec


def install():
    if HookFinder not in sys.meta_path:  # in a venv, Python reads each .pth file twice
        sys.meta_path.insert(0, HookFinder)
