"""Keys that earlier releases spelled differently. They keep working in configs, in `--set` and in stored folders."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

FORMER_RAFT_KEYS = {
    "raft.focus": "raft.dynamic_sampling",
    "raft.open_with_reference": "raft.prefill_from_reference",
    "generation.help": "generation.few_shot",
    "generation.help_cycles": "generation.few_shot_cycles",
}
FORMER_SFT_KEYS = {
    "training.output_dir": "output_dir",
    "training.num_train_epochs": "training.epochs",
    "training.per_device_train_batch_size": "training.batch_size",
    "training.bf16": "hardware.bf16",
    "training.gradient_checkpointing": "hardware.gradient_checkpointing",
    "system_prompt": "generation.system_prompt",
    "data.train_on_evaluation_data": "train_on_evaluation_data",
}
FORMER_KEYS = FORMER_RAFT_KEYS | FORMER_SFT_KEYS
"""Former key → current key. No former key means anything else in either schema."""
TRL_FORM = "trl_form"
"""A former key of `verifier.args`, which turned on what is now the default."""


def upgrade_stored_settings(settings: Mapping[str, Any]) -> dict[str, Any]:
    """A copy of a folder's stored config or identity, with today's keys."""
    upgraded = rename_former_keys(settings)
    verifier = upgraded.get("verifier")
    if isinstance(verifier, dict) and verifier.get("args"):
        verifier["args"] = {key: value for key, value in verifier["args"].items() if key != TRL_FORM}
    return upgraded


def rename_former_keys(settings: Mapping[str, Any]) -> dict[str, Any]:
    """A copy of nested settings in which every former key has its current name."""
    renamed = {name: dict(value) if isinstance(value, dict) else value for name, value in settings.items()}
    for former, current in FORMER_KEYS.items():
        old_block, _, old_key = former.rpartition(".")
        new_block, _, new_key = current.rpartition(".")
        source = renamed.get(old_block) if old_block else renamed
        if isinstance(source, dict) and old_key in source:
            target = renamed.setdefault(new_block, {}) if new_block else renamed
            if isinstance(target, dict) and new_key not in target:
                target[new_key] = source.pop(old_key)
    return renamed
