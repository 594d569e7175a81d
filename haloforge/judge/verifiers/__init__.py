"""Verifiers: they reward a program by compiling and running it in the sandbox.

    verifier = get_verifier("gcc", max_workers=2)
    result = verifier.verify("```c\\nint main(void) { return 0; }\\n```")

This package imports neither torch, vllm nor ray. It re-exports the names of registry.py, lazily to avoid an import
cycle: the registry imports every language, and the languages import the other modules of this package.
"""

from __future__ import annotations

import importlib.util
from typing import TYPE_CHECKING, Any

from haloforge.core.removed_names import REMOVED_NAMES, refuse_attribute

if TYPE_CHECKING:
    from haloforge.judge.verifiers.registry import *  # noqa: F403


def __getattr__(name: str) -> Any:
    is_private_or_submodule = name.startswith("_") or importlib.util.find_spec(f"{__name__}.{name}")
    if name in REMOVED_NAMES or (is_private_or_submodule and name != "__all__"):
        refuse_attribute(__name__, name)
    return getattr(importlib.import_module(f"{__name__}.registry"), name)


def __dir__() -> list[str]:
    return [*globals(), *__getattr__("__all__")]
