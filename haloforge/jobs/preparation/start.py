"""The model that a job starts from, and whether its method can train it."""

from __future__ import annotations

import logging
from pathlib import Path

from haloforge.config import RaftConfig, SftConfig
from haloforge.config.blocks import ADAPTER_METHODS
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.demo.folder import DemoFolder
from haloforge.engine.settings import round_up_rank, serves_adapters
from haloforge.model.architectures import SUPPORT, name_architecture
from haloforge.model.checkpoint import TOKEN_LAYERS, StartPoint, find_model, resolve_start_point
from haloforge.model.foreign_adapters import require_usable_adapter
from haloforge.model.metadata import read_adapter_config, read_adapter_shape, read_config, read_text_config
from haloforge.model.prompt_format import inherit_prompt_format
from haloforge.model.shape import read_model_shape
from haloforge.run.folders.run import RunFolder
from haloforge.trainer.loading import require_bitsandbytes

log = logging.getLogger("haloforge")


def find_start(config: RaftConfig, demo: DemoFolder | None = None) -> StartPoint:
    """Find the model that the config names. `demo` is the demo's data, if the config names that."""
    name = str(config.start_point)
    if name.startswith(paths.BUILTIN_PREFIX):
        if demo is None:
            raise BadInput(f"{name!r} is not a built-in model; use {paths.BUILTIN_PREFIX}practice/base, or your own")
        return demo.start
    base = config.model.name if config.sft_checkpoint and config.model.name else None
    return resolve_start_point(find_model(name), find_model(base) if base else None, other_base=config.model.base)


def find_resumed_start(config: RaftConfig, demo: DemoFolder | None, run: RunFolder) -> StartPoint:
    """Like `find_start`. If a relative name finds nothing from here, take the folders that the run has recorded."""
    try:
        return find_start(config, demo)
    except BadInput:
        record = run.statistics["run"]
        folder = record.get("start", record["base"])
        if not (folder and Path(folder).is_dir()):
            raise
        return resolve_start_point(folder, other_base=config.model.base and record["base"])


def use_trained_prompt_format(config: RaftConfig) -> RaftConfig:
    """Give a new run the prompt format that its start model was trained with. A resumed run has stored it."""
    if not config.start_point or not config.prompts or config.start_point.startswith(paths.BUILTIN_PREFIX):
        return config
    return inherit_prompt_format(config, find_start(config))


def require_method(config: RaftConfig | SftConfig, start: StartPoint) -> None:
    """Raise BadInput if the method cannot train this starting model, or MissingTool if its package is missing."""
    adapter = start.adapter_dir
    if adapter and config.method not in ADAPTER_METHODS:
        raise BadInput(
            f"{adapter} is an adapter, and method {config.method} cannot train it: use method lora, or a full model"
        )
    require_usable_adapter(start, is_served=isinstance(config, RaftConfig))

    if config.method == "qlora":
        require_bitsandbytes()
    if config.method == "sparse" and read_model_shape(start.base_dir).experts > 1:
        raise BadInput(
            f"method sparse works on linear layers, and {start.base_dir} has most of its weights in experts, which "
            "are not linear layers: use method lora"
        )
    if config.method not in ADAPTER_METHODS and read_text_config(start.base_dir).get("quantization_config"):
        raise BadInput(
            f"method {config.method} changes the weights themselves, and {start.base_dir} stores them quantised: use "
            "method lora, or an unquantised model"
        )
    if config.training.shard and adapter and read_adapter_config(adapter).get("use_dora"):
        raise BadInput(f"{adapter} is a DoRA, which needs whole weights: leave training.shard out")

    if isinstance(config, RaftConfig) and serves_adapters(config.method, start.base_dir, adapter):
        rank, modules = read_adapter_shape(adapter) if adapter else (config.lora.r, ())
        # raises if vLLM cannot serve this rank
        round_up_rank(rank)
        if set(modules) & set(TOKEN_LAYERS):
            raise BadInput(
                f"adapter {adapter} has LoRA on the output head, with which vLLM cannot score tokens for the check of "
                f"the weight sync: make a full model of it with `haloforge export {adapter} --format merged`, and use "
                "that"
            )


def warn_of_limits(config: RaftConfig | SftConfig, start: StartPoint) -> None:
    """Warn of the known limits of the model's architecture, or that it is untested."""
    if not (model_config := read_config(start.base_dir)):
        return
    name = name_architecture(model_config)
    if name not in SUPPORT:
        log.warning("the architecture %s is not tested from training to export: try both on a short run first", name)
    elif limits := SUPPORT[name].list_limits(serves=isinstance(config, RaftConfig)):
        log.warning("this model's architecture (%s) has limits: %s", name, "; ".join(limits))
