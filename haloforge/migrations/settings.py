"""The names under which releases up to 0.6 stored the settings of runs and of SFT."""

from __future__ import annotations

import copy
from collections.abc import Mapping
from typing import Any

_RENAMED_KEYS = {
    "raft.focus": "raft.dynamic_sampling",
    "raft.open_with_reference": "raft.prefill_from_reference",
    "generation.help": "generation.few_shot",
    "generation.help_cycles": "generation.few_shot_cycles",
    "training.output_dir": "output_dir",
    "training.num_train_epochs": "training.epochs",
    "training.per_device_train_batch_size": "training.batch_size",
    "training.bf16": "hardware.bf16",
    "training.gradient_checkpointing": "hardware.gradient_checkpointing",
    "system_prompt": "generation.system_prompt",
    "data.train_on_evaluation_data": "train_on_evaluation_data",
}
_STORED_BLOCKS = ("model", "placement", "cluster", "lora", "training", "hardware", "early_stopping")
"""The blocks that every release wrote into resolved_config.yaml."""


def is_stored_config(settings: Mapping[str, Any]) -> bool:
    """Whether these are the settings of a resolved_config.yaml, or of a copy of one: they spell out every block."""
    return all(isinstance(settings.get(block), dict) for block in _STORED_BLOCKS)


def upgrade_stored_settings(stored: Mapping[str, Any]) -> dict[str, Any]:
    """Return a copy of a stored config or identity, with the keys of format 2."""
    settings = copy.deepcopy(dict(stored))
    for former, current in _RENAMED_KEYS.items():
        block, key = _locate(settings, former)
        if key in block:
            _set(settings, current, block.pop(key))

    # Each of these two overruled the setting that takes its place.
    if _pop(settings, "raft.sample_weight") == "relative":
        _set(settings, "raft.objective", "rloo")
    if attention := _pop(settings, "hardware.attn_implementation"):
        _set(settings, "model.attn_implementation", attention)

    _pop(settings, "verifier.args.trl_form")
    return settings


def _locate(settings: dict[str, Any], path: str) -> tuple[dict[str, Any], str]:
    """Return the block that holds a dotted key, or an empty one, and the key's last part."""
    *parents, key = path.split(".")
    block = settings
    for name in parents:
        block = block[name] if isinstance(block.get(name), dict) else {}
    return block, key


def _pop(settings: dict[str, Any], path: str) -> Any:
    block, key = _locate(settings, path)
    return block.pop(key, None)


def _set(settings: dict[str, Any], path: str, value: Any) -> None:
    name, _, key = path.rpartition(".")
    block = settings.setdefault(name, {}) if name else settings
    block[key] = value
