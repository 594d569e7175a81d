"""Resolves `lora.target_modules: auto` to the names of a model's own linear layers.

The names are read from the headers of the weight files, which takes no time or memory. torch is loaded only for an
unusual architecture whose weights are not safetensors.
"""

from __future__ import annotations

import logging
import re
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from math import prod

from haloforge.config import RaftConfig, SftConfig
from haloforge.core.errors import BadInput
from haloforge.model.checkpoint import TOKEN_LAYERS, StartPoint
from haloforge.model.lazy_weights import build_on_meta_device
from haloforge.model.metadata import read_adapter_config, read_config, read_text_config, read_weight_shapes
from haloforge.model.shape import PROJECTIONS

log = logging.getLogger("haloforge")

USUAL_MODEL_TYPES = {"llama", "mistral", "qwen2", "qwen3", "gemma", "gemma2"}
"""The model types whose layers have exactly the linear modules in PROJECTIONS."""
_IN_LAYER = re.compile(r"(.+?)\.(\d+)\.(.+)")
"""Matches a tensor name in a stack of layers, and captures the stack, the layer's number and the name within it."""
_WEIGHT = re.compile(r"\.(weight|qweight|weight_packed)$")
_EXPERTS = re.compile(r"\bexperts?\b|\brouter\b|moe")
_ATTENTION = re.compile(r"attn|attention")
_UNSUPPORTED = re.compile(r"(in_proj\w*|kv_b_proj|index_qk_proj|hyper_connection\.\w+)$")
"""Matches layers that vLLM splits or fuses differently, or whose adapter it does not apply to every token."""

Shapes = Mapping[str, list[int]]


@dataclass(frozen=True, slots=True)
class Targets:
    """The names of the modules that get an adapter, and a description of those that get none."""

    names: tuple[str, ...]
    left_out: tuple[str, ...] = ()


def resolve_targets[ConfigT: (RaftConfig, SftConfig)](config: ConfigT, model_dir: str) -> ConfigT:
    """Return the config with `auto` replaced by this model's module names, and log what is left out."""
    target_modules = config.lora.target_modules
    if target_modules != "auto":
        return config
    targets = find_linear_layers(model_dir, config.model.trust_remote_code)
    if targets.left_out:
        log.info("the adapter is on %s; it leaves out %s", ", ".join(targets.names), ", ".join(targets.left_out))
    return config.with_values({"lora.target_modules": targets.names})


def check_lora_settings(config: RaftConfig | SftConfig, start: StartPoint) -> None:
    """Warn of target modules that the model lacks, and of settings that a continued adapter overrides.

    Raises:
        BadInput: the model has none of the target modules.
    """
    if start.adapter_dir:
        _warn_of_overridden(config, start.adapter_dir)
    elif config.lora.target_modules != "auto":
        _check_targets(config.lora.target_modules, start.base_dir)


def _warn_of_overridden(config: RaftConfig | SftConfig, adapter: str) -> None:
    adapter_config = {"use_rslora": False} | read_adapter_config(adapter)
    for name, value in config.lora.model_dump(mode="json", exclude_unset=True).items():
        adapter_value = adapter_config.get(name, adapter_config.get(f"lora_{name}"))
        if isinstance(value, list) and isinstance(adapter_value, list):
            is_same = set(value) == set(adapter_value)
        else:
            is_same = value in (adapter_value, "auto")
        if not is_same:
            log.warning(
                "lora.%s %s has no effect: the adapter %s is continued with %s", name, value, adapter, adapter_value
            )
    if config.method == "dora" and not adapter_config.get("use_dora"):
        log.warning("method dora has no effect: the adapter %s is continued as a plain LoRA", adapter)


def _check_targets(targets: tuple[str, ...], model_dir: str) -> None:
    """Check that the target modules exist. Before a download, that is known only for the usual model types."""
    shapes = read_weight_shapes(model_dir)
    matrices = [name for name, shape in shapes.items() if _WEIGHT.search(name) and len(shape) > 1]
    modules = {"." + _WEIGHT.sub("", name) for name in matrices}
    available = select_linear_layers(shapes).names
    if not available:
        if read_text_config(model_dir).get("model_type") not in USUAL_MODEL_TYPES:
            return
        available = PROJECTIONS
        modules = {f".{name}" for name in (*PROJECTIONS, *TOKEN_LAYERS)}
        targets = tuple(name.rpartition(".")[2] for name in targets)
    modules.add(".lm_head")  # a head that is tied to the embedding is not stored

    def exists(target: str) -> bool:
        return any(module.endswith(f".{target}") for module in modules)

    absent = [name for name in targets if not exists(name)]
    problem = f"{model_dir} has no such modules; it has {', '.join(available)}: choose from these, or leave it at auto"
    if len(absent) == len(targets):
        raise BadInput(f"lora.target_modules is {', '.join(targets) or 'empty'}, but {problem}")
    if absent:
        log.warning("in lora.target_modules, %s has no effect: %s", ", ".join(absent), problem)


def select_linear_layers(shapes: Shapes) -> Targets:
    """Select every linear layer of the language model on which vLLM can serve an adapter, except the output head.

    In a mixture of experts only attention is selected, because PEFT would make one adapter for all experts, which vLLM
    refuses. The language model is taken to be the stack of layers with the most weights, as vision towers are stacks
    too.
    """
    weights_by_stack: Counter[str] = Counter()
    modules_by_stack: dict[str, set[str]] = {}
    for name, shape in shapes.items():
        if match := _IN_LAYER.match(name):
            stack, _, name_in_layer = match.groups()
            weights_by_stack[stack] += prod(shape)
            if len(shape) == 2 and _WEIGHT.search(name):
                modules_by_stack.setdefault(stack, set()).add(_WEIGHT.sub("", name_in_layer))
    if not weights_by_stack:
        return Targets(())

    stack, _ = weights_by_stack.most_common(1)[0]
    modules = modules_by_stack.get(stack, set())
    left_out = [f"all of {other}" for other in sorted(modules_by_stack) if other != stack]

    if any(_EXPERTS.search(name) for name in shapes if name.startswith(f"{stack}.")):
        attention = {name for name in modules if _ATTENTION.search(name)}
        others = ", ".join(_list_last_names(modules - attention))
        left_out.insert(0, f"the experts and all else but attention ({others})")
        modules = attention

    unsupported = {name for name in modules if _UNSUPPORTED.search(name)}
    if unsupported:
        left_out.insert(0, ", ".join(_list_last_names(unsupported)))
        modules = modules - unsupported
    return Targets(_list_last_names(modules), tuple(left_out))


def _list_last_names(modules: set[str]) -> tuple[str, ...]:
    """List the distinct last components of the module names, the usual projections first."""
    names = {module.rpartition(".")[2] for module in modules}
    usual = [name for name in PROJECTIONS if name in names]
    others = sorted(names - set(PROJECTIONS))
    return tuple(usual + others)


def find_linear_layers(model_dir: str, trust_remote_code: bool) -> Targets:
    """Find the model's layers that get an adapter, or raise BadInput if it has none."""
    targets = _find_servable_layers(model_dir, trust_remote_code)
    if read_text_config(model_dir).get("attention_k_eq_v"):
        # In the larger Gemma 4 models k_proj also makes the values, but vLLM applies its adapter to the keys only.
        return Targets(tuple(name for name in targets.names if name != "k_proj"), ("k_proj", *targets.left_out))
    return targets


def _find_servable_layers(model_dir: str, trust_remote_code: bool) -> Targets:
    targets = select_linear_layers(read_weight_shapes(model_dir))
    if targets.names:
        return targets
    if read_config(model_dir).get("model_type") in USUAL_MODEL_TYPES:
        return Targets(PROJECTIONS)
    tensors = build_on_meta_device(model_dir, trust_remote_code).state_dict()
    targets = select_linear_layers({name: list(tensor.shape) for name, tensor in tensors.items()})
    if targets.names:
        return targets
    raise BadInput(f"no linear layers are found in {model_dir}: name those to adapt in lora.target_modules")
