"""Lists the features that work with each architecture in the registry, as tested by tests/end_to_end/test_families.py.

The trainer does not use this table. It probes the loaded model, so it handles any other architecture too.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Literal


@dataclass(frozen=True, slots=True)
class Support:
    packing: bool = True
    """Whether several samples can be packed into one row."""
    prefix_tree: bool = True
    """Whether samples can share the computation of a common prefix, as long as they fit a sliding window."""
    sync: Literal["adapter", "merged on a CPU", "merged"] = "adapter"
    """How an update reaches vLLM."""
    cpu_needs: tuple[Literal["torchvision", "AMX", "bfloat16", "a GPU"], ...] = ()
    """What vLLM's CPU build needs for it: the torchvision package, Intel's AMX instructions, or the bfloat16 dtype.

    "a GPU" means that the CPU build cannot run it at all.
    """
    quantised: bool = True
    """Whether its GGUF file can be quantised."""

    def list_limits(self, serves: bool = True) -> list[str]:
        """Say what does not work, and what happens instead. `serves` is False for a training without vLLM."""
        unsupported = [
            name for name, works in (("packing", self.packing), ("prefix sharing", self.prefix_tree)) if not works
        ]
        slower = "slower on a GPU" if self.prefix_tree else "slower"  # a CPU does not pack by default
        limits = [f"it trains without {' or '.join(unsupported)}, which is {slower}"] if unsupported else []
        if serves and "a GPU" in self.cpu_needs:
            return [*limits, "vLLM runs it only on a GPU"]
        if serves and self.sync != "adapter":
            where = "" if self.sync == "merged" else "on a CPU, "
            limits.append(f"{where}vLLM restarts on a merged model after each training")
        if serves and self.cpu_needs:
            limits.append(f"on a CPU, vLLM needs {' and '.join(self.cpu_needs)}")
        if not self.quantised:
            limits.append("its GGUF file takes no --quantize, because its experts have 4 bits already")
        return limits


SUPPORT = {
    "falcon": Support(packing=False, prefix_tree=False, sync="merged"),
    "gemma3": Support(cpu_needs=("torchvision",)),
    "gemma3_text": Support(),
    "gemma4": Support(),
    "gemma4_moe": Support(sync="merged on a CPU"),
    "gpt_oss": Support(
        packing=False, prefix_tree=False, sync="merged on a CPU", cpu_needs=("AMX", "bfloat16"), quantised=False
    ),
    "granitemoehybrid": Support(packing=False),
    "llama": Support(),
    "mistral": Support(),
    "mixtral": Support(sync="merged on a CPU"),
    "phi3": Support(),
    "qwen2": Support(),
    "qwen3": Support(),
    "qwen3_5": Support(packing=False, prefix_tree=False, cpu_needs=("torchvision", "bfloat16")),
    "qwen3_5_moe": Support(
        packing=False, prefix_tree=False, sync="merged on a CPU", cpu_needs=("torchvision", "bfloat16")
    ),
    "qwen3_moe": Support(sync="merged on a CPU"),
    "qwen4_exp": Support(packing=False, prefix_tree=False, sync="merged on a CPU", cpu_needs=("a GPU",)),
    "smollm3": Support(),
    "starcoder2": Support(),
}


def name_architecture(config: Mapping[str, Any]) -> str:
    """Return a config.json's `model_type`, with a suffix where models of that type differ in their layers."""
    text = config.get("text_config") or config
    name = str(config.get("model_type"))
    if name == "granitemoehybrid" and {"mamba", "linear_attention"} & {*(text.get("layer_types") or ())}:
        return f"{name}_mamba"
    if name == "gpt_oss" and "quantization_config" not in config:
        return f"{name}_unquantised"
    return f"{name}_moe" if text.get("enable_moe_block") else name
