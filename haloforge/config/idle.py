"""Warns of settings that were changed, but have no effect with the other settings or on the job's device."""

from __future__ import annotations

import logging

from haloforge.config.blocks import ADAPTER_METHODS
from haloforge.config.raft import RaftConfig
from haloforge.config.reading import find_changed_values
from haloforge.config.sft import SftConfig

log = logging.getLogger("haloforge")

Rule = tuple[object, str, str]
"""(whether the rule applies, the space-separated keys or blocks that then have no effect, the warning's end)."""


def warn_of_idle_settings(config: RaftConfig | SftConfig, *rules: Rule) -> None:
    """Log a warning for each changed setting that one of the rules names."""
    for key in find_changed_values(type(config), config.model_dump(mode="json")):
        names = {key, key.partition(".")[0]}
        for applies, keys, reason in rules:
            if applies and names.intersection(keys.split()):
                log.warning("%s has no effect %s", key, reason)
                break


def warn_of_no_effect(config: RaftConfig | SftConfig, keys: str, reason: str) -> None:
    """Log a warning for each changed setting among the space-separated `keys`."""
    warn_of_idle_settings(config, (True, keys, reason))


def is_for_training(key: str) -> bool:
    """Whether a setting only affects training, and so has no effect in a benchmark."""
    blocks = ("raft", "training", "method", "lora", "qlora", "sparse", "replay", "evaluation", "early_stopping")
    return key.partition(".")[0] in blocks


def list_training_rules(config: RaftConfig | SftConfig) -> list[Rule]:
    method = f"with method {config.method}"
    return [
        (config.method not in ADAPTER_METHODS, "lora.r lora.alpha lora.dropout lora.use_rslora", method),
        (config.method != "qlora", "qlora", method),
        (config.method != "sparse", "sparse", method),
        (config.qlora.bits == 8, "qlora.quant_type qlora.double_quant", "with qlora.bits: 8"),
        (not config.sparse.use_rigl, "sparse.mask_update_interval sparse.mask_update_fraction", "without use_rigl"),
        (
            not (config.replay.file or config.replay.own_answers),
            "replay.share",
            "without replay.file or replay.own_answers",
        ),
        (
            not config.early_stopping.enabled,
            "early_stopping.patience early_stopping.min_delta",
            "without early_stopping.enabled: true",
        ),
    ]


ON_POLICY_KEYS = "raft.min_prompts training.warmup_steps training.keep_optimizer training.average_steps"
ON_A_CPU: Rule = (
    True,
    "placement.engine_memory_gib placement.trainer_memory_gib generation.attention_backend "
    "training.dataloader_pin_memory",
    "without a GPU",
)
