"""Scales a LoRA adapter, which interpolates between the base model and the trained one."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

from haloforge.core.files import make_folder
from haloforge.model.metadata import read_adapter_config
from haloforge.trainer.model_trainer import TRAINING_STATE


def is_scalable(adapter: Path) -> bool:
    """Whether the adapter is a LoRA whose whole update is proportional to its alpha."""
    config = read_adapter_config(adapter)
    return "lora_alpha" in config and not any(map(config.get, ("use_dora", "alpha_pattern", "modules_to_save")))


def scale_adapter(adapter: Path, factor: float, into: Path) -> None:
    """Copy the adapter with its update multiplied by `factor`."""
    config = read_adapter_config(adapter)
    config["lora_alpha"] *= factor
    with make_folder(into) as partial:
        shutil.copytree(adapter, partial, ignore=shutil.ignore_patterns(*TRAINING_STATE), dirs_exist_ok=True)
        (partial / "adapter_config.json").write_text(json.dumps(config, indent=2) + "\n", encoding="utf-8")
