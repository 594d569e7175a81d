"""Loads the base model for training, on the right device and in the right precision."""

from __future__ import annotations

import importlib.util
import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from haloforge.core.errors import BadInput, MissingTool, RunStopped
from haloforge.model.metadata import read_text_config
from haloforge.trainer.settings import TrainerSettings

if TYPE_CHECKING:
    import torch

KERNEL_PACKAGES = {"linear_attention": ("fla", "flash-linear-attention"), "mamba": ("mamba_ssm", "mamba-ssm")}
"""The module and the package that hold the GPU kernels of a layer type."""


def find_device(settings: TrainerSettings) -> torch.device:
    """Return the device to train on, and limit a GPU's memory to the trainer's share.

    Raises:
        RunStopped: a GPU was planned, but torch finds none.
    """
    import torch

    if not torch.cuda.is_available():
        if settings.on_gpu:
            gpu_build = f"for CUDA {torch.version.cuda}" if torch.version.cuda else f"for ROCm {torch.version.hip}"
            build = gpu_build if torch.version.cuda or torch.version.hip else "for CPUs only"
            raise RunStopped(
                f"the trainer was given a GPU, but torch {torch.__version__}, built {build}, finds none that it can "
                "use: install the packages for this GPU (requirements/cuda.txt or requirements/rocm.txt) and a driver "
                "that is new enough for them, or set placement: cpu"
            )
        return torch.device("cpu")

    device = torch.device("cuda")
    if settings.gpu_memory_bytes is not None:
        total = torch.cuda.get_device_properties(device).total_memory
        torch.cuda.set_per_process_memory_fraction(min(1.0, settings.gpu_memory_bytes / total))
    return device


def load_base(settings: TrainerSettings, device: torch.device, notices: list[str]) -> Any:
    """Load the model in evaluation mode, with only the weights that the method trains left trainable.

    Raises:
        BadInput: the model does not load.
    """
    import torch
    from transformers import AutoModelForCausalLM, AutoModelForImageTextToText

    model_class = AutoModelForImageTextToText if settings.images else AutoModelForCausalLM
    dtype = getattr(torch, settings.dtype) if settings.has_adapter else torch.float32
    quantisation = _quantisation_arguments(settings, device) if settings.method == "qlora" else {}

    def load(attention: str) -> Any:
        return model_class.from_pretrained(
            settings.model_dir,
            dtype=dtype,
            attn_implementation=attention,
            trust_remote_code=settings.trust_remote_code,
            use_kernels=_wants_hub_kernels(),
            **quantisation,
        )

    try:
        model = load(settings.attn_implementation or "sdpa")
    except ImportError as e:
        raise BadInput(
            f"attn_implementation {settings.attn_implementation} needs a package that is not installed: {e}"
        ) from e
    except ValueError as e:
        if "attention" not in str(e):
            raise BadInput(f"{settings.model_dir} does not load as a language model: {e}") from e
        if settings.attn_implementation:
            raise BadInput(
                f"attn_implementation {settings.attn_implementation} does not work with {settings.model_dir}: {e}"
            ) from e
        model = load("eager")
        notices.append(f"{settings.model_dir} has no sdpa attention, so eager is used")
    except OSError as e:
        raise BadInput(f"{settings.model_dir} does not load as a model: {e}") from e

    model.requires_grad_(settings.method == "full")
    for layer in model.modules():
        if hasattr(layer, "support_avx512bf16_for_cpu"):  # else bitsandbytes picks a kernel that has no gradient
            layer.support_avx512bf16_for_cpu = False

    if settings.method == "sparse":
        for layer in _linear_layers(model):
            layer.weight.requires_grad_()

    checkpointing = settings.gradient_checkpointing
    set_checkpointing(model, device.type != "cpu" if checkpointing == "auto" else checkpointing)
    if settings.shard:
        from haloforge.trainer.sharding import shard_base

        shard_base(model, device)
    # A quantised model was loaded straight onto the device.
    return model.eval() if quantisation else model.to(device).eval()


def _wants_hub_kernels() -> bool:
    """Whether the user has asked for kernels from the Hugging Face Hub, with transformers' own environment variable.

    Newer releases of transformers use them by default, which would download and run unpinned code.
    """
    return os.environ.get("USE_HUB_KERNELS", "").upper() in ("1", "ON", "TRUE", "YES")


def set_checkpointing(model: Any, wanted: bool) -> None:
    if wanted and not model.is_gradient_checkpointing:
        model.gradient_checkpointing_enable({"use_reentrant": False})
    elif model.is_gradient_checkpointing and not wanted:
        model.gradient_checkpointing_disable()


def list_missing_kernels(settings: TrainerSettings) -> list[str]:
    """Return a warning for each missing package whose GPU kernels the model's layers would use."""
    if not settings.on_gpu:
        return []
    layer_types = read_text_config(settings.model_dir).get("layer_types") or ()
    return [
        f"the model's {layer_type} layers train on slow reference kernels; for quick ones: pip install {package}"
        for layer_type, (module, package) in KERNEL_PACKAGES.items()
        if layer_type in layer_types and importlib.util.find_spec(module) is None
    ]


def _quantisation_arguments(settings: TrainerSettings, device: torch.device) -> dict[str, Any]:
    """Return the arguments with which transformers quantises the base's linear layers."""
    import torch
    from transformers import BitsAndBytesConfig

    require_bitsandbytes()
    config = BitsAndBytesConfig(
        load_in_4bit=settings.quantised.bits == 4,
        load_in_8bit=settings.quantised.bits == 8,
        bnb_4bit_quant_type=settings.quantised.quant_type,
        bnb_4bit_use_double_quant=settings.quantised.double_quant,
        bnb_4bit_compute_dtype=getattr(torch, settings.dtype),
    )
    return {"quantization_config": config, "device_map": {"": device}}


def require_bitsandbytes() -> None:
    """Raise MissingTool unless bitsandbytes is installed."""
    if importlib.util.find_spec("bitsandbytes") is None:
        raise MissingTool(
            "method qlora needs a package that this Python lacks: pip install bitsandbytes==0.51.0, or use method lora"
        )


def _linear_layers(model: Any) -> Iterator[Any]:
    """Yield the linear layers except the output head, which may be tied to the embedding."""
    import torch

    head = model.get_output_embeddings()
    return (module for module in model.modules() if isinstance(module, torch.nn.Linear) and module is not head)


def unwrap_adapter(model: Any) -> Any:
    """Return the transformers model inside a PEFT model, adapter layers included. Other models are returned as is."""
    return model.get_base_model() if hasattr(model, "get_base_model") else model


@contextmanager
def restore_attributes(owner: Any, *names: str) -> Iterator[None]:
    """Undo any patches that the block makes to these instance attributes, so that the class's methods apply again."""
    originals = {name: vars(owner)[name] for name in names if name in vars(owner)}
    try:
        yield
    finally:
        for name in names:
            vars(owner).pop(name, None)
        vars(owner).update(originals)
