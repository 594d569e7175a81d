"""What a machine can do with a model: estimated as for a run, with the default settings and before any download."""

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
from haloforge.hardware.sizing import ASSUMED_PROMPT_TOKENS, HardwareBudget, Sizing
from haloforge.model.known import KnownModel

LARGEST_GPU = Gpu("the largest GPU", "", 288 * GIB, 288 * GIB)
"""haloforge's engine uses one GPU. None has more memory than AMD's MI355X."""
MODERN_GPU = Device(gpu=True, bf16=True)
LARGEST_MACHINE = HardwareBudget([LARGEST_GPU], MODERN_GPU, ram=0)
MAX_CPU_WEIGHTS = 0.65e9
"""The most parameters with which a run on a CPU takes hours and not days."""
MODEL_USES = {"raft": "improve it with RAFT", "sft": "fine-tune it with LoRA", "sample": "measure it and draw samples"}


@dataclass(frozen=True, slots=True)
class ModelFit:
    least_gpu: int
    """Bytes of the smallest GPU on which RAFT works."""
    uses: frozenset[str]
    """The MODEL_USES for which the machine has enough memory."""
    quick_uses: frozenset[str]
    """The uses that keep a GPU busy; RAFT must also allow small updates."""
    passable_uses: frozenset[str]
    """The uses in which the KV cache holds at least half the samples that keep a GPU busy."""


def assess_model(model: KnownModel, machine: HardwareBudget) -> ModelFit | None:
    """Return what the machine can do with the model, or None if the model's sizes are unknown."""
    if not model.config:
        return None
    with model.folder() as folder:
        least = _make_sizing(folder).least_gpu
        here = _make_sizing(folder, machine)
        if machine.gpus:
            alone = replace(here, trains=False)
            largest = max(gpu.free_bytes for gpu in machine.gpus)
            fits = {"raft": here.fits(), "sft": here.need.trainer <= largest, "sample": alone.fits()}
            quick = fits | {"raft": _is_quick(here) and serves_adapters("lora", folder), "sample": _is_quick(alone)}
            passable = fits | {"raft": _is_passable(here), "sample": _is_passable(alone)}
        else:
            need = here.need
            wanted = {"raft": need.engine + need.trainer, "sft": need.trainer, "sample": need.engine}
            passable = quick = fits = {use: size <= machine.ram for use, size in wanted.items()}
    uses = (frozenset(use for use, good in found.items() if good) for found in (fits, quick, passable))
    return ModelFit(least, *uses)


def _is_quick(sizing: Sizing) -> bool:
    return sizing.fits() and (plan := sizing.plan()).samples >= WANTED_SAMPLES and plan.sleep_mode != "restart"


def _is_passable(sizing: Sizing) -> bool:
    return sizing.fits() and sizing.plan().samples >= WANTED_SAMPLES // 2


def _make_sizing(folder: str, machine: HardwareBudget = LARGEST_MACHINE, method: Method = "lora") -> Sizing:
    """Size a run with the default settings."""
    return machine.size_run(RaftConfig(method=method), folder, ASSUMED_PROMPT_TOKENS)


def estimate_gpu_by_method(model: KnownModel) -> dict[Method, int | None]:
    """Return, per method, the bytes of the smallest GPU for RAFT, or None if the method cannot train the model."""
    found: dict[Method, int | None] = {}
    with model.folder() as folder:
        for method in get_args(Method):
            able = method != "sparse" or (model.shape is not None and model.shape.experts == 1)
            able &= method in ADAPTER_METHODS or "quantization_config" not in model.config
            found[method] = _make_sizing(folder, method=method).least_gpu if able else None
    return found


def explain_unusable(model: KnownModel) -> str | None:
    """Return why haloforge cannot use the model on any machine, or None if it can."""
    if model.refused:
        return model.refused
    if model.config:
        with model.folder() as folder:
            run = replace(_make_sizing(folder), trains=False)
            if not run.fits():
                return (
                    f"it needs several GPUs ({run.need.engine / GIB:.0f} GiB for the engine alone), and haloforge's "
                    "engine uses one"
                )
    return None


def recommend_models(
    models: Iterable[KnownModel], machine: HardwareBudget, use: str, count: int = 3, any_licence: bool = False
) -> list[KnownModel]:
    """Return the largest model of each family that the machine can use at full speed; if there is none, at all.

    Families made for programs and tested ones come first, and without a GPU the registry's choice for it.

    Args:
        any_licence: also choose models that do not allow commercial use, or whose licence is not known.
    """
    limit = float("inf") if machine.gpus else MAX_CPU_WEIGHTS
    sized = [(model.shape.weights, model) for model in models if model.id and model.shape]
    families: dict[str, list[tuple[KnownModel, ModelFit]]] = {model.family: [] for _, model in sized}
    for size, model in sorted(sized, key=lambda pair: pair[0]):
        if size <= limit and not explain_unusable(model) and (found := assess_model(model, machine)):
            families[model.family] += [(model, found)] if use in found.uses else []

    def is_allowed(model: KnownModel) -> bool:
        return any_licence or model.allows_commercial_use

    chosen = [model for fits in families.values() for model in _list_quick(fits, use, is_allowed)[-1:]]
    chosen = chosen or [model for fits in families.values() for model in [m for m, _ in fits if is_allowed(m)][-1:]]
    chosen.sort(key=lambda m: (not m.for_cpu or bool(machine.gpus), not m.for_programs, m.support is None))
    return chosen[:count]


def _list_quick(
    family: Sequence[tuple[KnownModel, ModelFit]], use: str, is_allowed: Callable[[KnownModel], bool]
) -> list[KnownModel]:
    """Return a family's quick models. The next larger one stands in for one that its licence rules out, if passable."""
    quick = []
    replaces = False
    for model, found in family:
        if is_allowed(model) and use in (found.passable_uses if replaces else found.quick_uses):
            quick.append(model)
        replaces = use in found.quick_uses and not is_allowed(model)
    return quick
