"""Estimates what a machine can do with a model before any download, using a run's memory planner and defaults."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import get_args

from haloforge.config import RaftConfig
from haloforge.config.blocks import ADAPTER_METHODS, Method
from haloforge.engine.settings import serves_adapters
from haloforge.hardware.budgets import WANTED_SAMPLES
from haloforge.hardware.devices import GIB, Gpu
from haloforge.hardware.formats import Device
from haloforge.hardware.measuring import HardwareBudget
from haloforge.hardware.sizing import ASSUMED_PROMPT_TOKENS, Sizing
from haloforge.model.known import KnownModel

LARGEST_GPU = Gpu("the largest GPU", "", 288 * GIB, 288 * GIB)
"""An engine uses a single GPU, so the largest one (AMD's MI355X) bounds what haloforge can serve."""
MODERN_GPU = Device(gpu=True, bf16=True)
LARGEST_MACHINE = HardwareBudget([LARGEST_GPU], MODERN_GPU, ram=0)
MAX_CPU_WEIGHTS = 0.65e9
"""The largest parameter count for which a run on a CPU takes hours rather than days."""
MODEL_USES = {"raft": "improve it with RAFT", "sft": "fine-tune it with LoRA", "sample": "measure it and draw samples"}


@dataclass(frozen=True, slots=True)
class ModelFit:
    min_gpu_bytes: int
    """Bytes of the smallest GPU on which RAFT works."""
    uses: frozenset[str]
    """The MODEL_USES for which the machine has enough memory."""
    quick_uses: frozenset[str]
    """The uses whose KV cache can keep a GPU busy. RAFT also needs LoRA syncs without engine restarts."""
    passable_uses: frozenset[str]
    """The uses in which the KV cache holds at least half the samples that keep a GPU busy."""


def assess_model(model: KnownModel, machine: HardwareBudget) -> ModelFit | None:
    """Return what the machine can do with the model, or None if the model's sizes are unknown."""
    if not model.config:
        return None
    with model.folder() as folder:
        min_gpu_bytes = _make_sizing(folder).min_gpu_bytes
        sizing = _make_sizing(folder, machine)
        if machine.gpus:
            engine_only = replace(sizing, trains=False)
            max_free_bytes = max(gpu.free_bytes for gpu in machine.gpus)
            fits = {"raft": sizing.fits(), "sft": sizing.need.trainer <= max_free_bytes, "sample": engine_only.fits()}
            quick = fits | {
                "raft": _is_quick(sizing) and serves_adapters("lora", folder),
                "sample": _is_quick(engine_only),
            }
            passable = fits | {"raft": _is_passable(sizing), "sample": _is_passable(engine_only)}
        else:
            need = sizing.need
            needed_bytes = {"raft": need.engine + need.trainer, "sft": need.trainer, "sample": need.engine}
            passable = quick = fits = {use: size <= machine.ram for use, size in needed_bytes.items()}

    return ModelFit(
        min_gpu_bytes, uses=_select_uses(fits), quick_uses=_select_uses(quick), passable_uses=_select_uses(passable)
    )


def _select_uses(is_possible: dict[str, bool]) -> frozenset[str]:
    return frozenset(use for use in is_possible if is_possible[use])


def _is_quick(sizing: Sizing) -> bool:
    if not sizing.fits():
        return False
    plan = sizing.plan()
    return plan.samples >= WANTED_SAMPLES and plan.sleep_mode != "restart"


def _is_passable(sizing: Sizing) -> bool:
    return sizing.fits() and sizing.plan().samples >= WANTED_SAMPLES // 2


def _make_sizing(folder: str, machine: HardwareBudget = LARGEST_MACHINE, method: Method = "lora") -> Sizing:
    """Size a run with the default settings."""
    return machine.size_run(RaftConfig(method=method), folder, ASSUMED_PROMPT_TOKENS)


def estimate_gpu_by_method(model: KnownModel) -> dict[Method, int | None]:
    """Return, per method, the bytes of the smallest GPU for RAFT, or None if the method cannot train the model."""
    bytes_by_method: dict[Method, int | None] = {}
    with model.folder() as folder:
        for method in get_args(Method):
            # Sparse training does not support mixtures of experts, and quantised models can only train adapters.
            is_supported = method != "sparse" or (model.shape is not None and model.shape.experts == 1)
            is_supported &= method in ADAPTER_METHODS or "quantization_config" not in model.config
            bytes_by_method[method] = _make_sizing(folder, method=method).min_gpu_bytes if is_supported else None
    return bytes_by_method


def explain_unusable(model: KnownModel) -> str | None:
    """Return why haloforge cannot use the model on any machine, or None if it can."""
    if model.refused:
        return model.refused
    if model.config:
        with model.folder() as folder:
            sizing = replace(_make_sizing(folder), trains=False)
            if not sizing.fits():
                return (
                    f"it needs several GPUs ({sizing.need.engine / GIB:.0f} GiB for the engine alone), and haloforge's "
                    "engine uses one"
                )
    return None


def recommend_models(
    models: Iterable[KnownModel], machine: HardwareBudget, use: str, count: int = 3, any_licence: bool = False
) -> list[KnownModel]:
    """Return each family's largest model that runs at full speed here. If no family has one, any that fits will do.

    Without a GPU, the registry's CPU models are listed first. Then come code models, then tested architectures.

    Args:
        any_licence: also choose models that do not allow commercial use, or whose licence is not known.
    """
    families = _list_fitting_by_family(models, machine, use)

    def is_allowed(model: KnownModel) -> bool:
        return any_licence or model.allows_commercial_use

    def rank(model: KnownModel) -> tuple[bool, bool, bool]:
        suits_cpu_machine = model.for_cpu and not machine.gpus
        return not suits_cpu_machine, not model.for_programs, model.support is None

    largest_quick = []
    largest_fitting = []
    for family in families:
        allowed = [model for model, _ in family if is_allowed(model)]
        largest_fitting += allowed[-1:]
        largest_quick += _list_quick(family, use, is_allowed)[-1:]
    return sorted(largest_quick or largest_fitting, key=rank)[:count]


def _list_fitting_by_family(
    models: Iterable[KnownModel], machine: HardwareBudget, use: str
) -> list[list[tuple[KnownModel, ModelFit]]]:
    """Return, for each family, the models that the machine can use in this way, the smallest first."""
    max_weights = float("inf") if machine.gpus else MAX_CPU_WEIGHTS
    sized_models = [(model.shape.weights, model) for model in models if model.id and model.shape]
    families: dict[str, list[tuple[KnownModel, ModelFit]]] = {model.family: [] for _, model in sized_models}

    for size, model in sorted(sized_models, key=lambda pair: pair[0]):
        if size > max_weights or explain_unusable(model):
            continue
        model_fit = assess_model(model, machine)
        if model_fit and use in model_fit.uses:
            families[model.family].append((model, model_fit))
    return list(families.values())


def _list_quick(
    family: Sequence[tuple[KnownModel, ModelFit]], use: str, is_allowed: Callable[[KnownModel], bool]
) -> list[KnownModel]:
    """Return the models of a family (sorted by size) that run at full speed and have an allowed licence.

    If a quick model's licence is not allowed, the next larger model replaces it, provided that it is at least passable.
    """
    quick_models = []
    is_replacement = False
    for model, model_fit in family:
        if is_allowed(model) and use in (model_fit.passable_uses if is_replacement else model_fit.quick_uses):
            quick_models.append(model)
        is_replacement = use in model_fit.quick_uses and not is_allowed(model)
    return quick_models
