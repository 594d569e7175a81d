"""The predecessor's `halo_forge.rlvr.raft_trainer`, as a wrapper around `train_raft`."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from haloforge import api
from haloforge.api.arguments import Tasks, VerifierLike
from haloforge.api.predecessor.fields import collect_settings, setting

DEFAULT_CHECKPOINT = "models/sft/final_model"
DEFAULT_BASE = "Qwen/Qwen2.5-Coder-7B"


@dataclass
class RAFTConfig:
    """halo-forge's settings. Without a model, RAFT starts from models/sft/final_model, or else Qwen2.5-Coder-7B."""

    base_model: str | None = setting("model.name")
    sft_checkpoint: str | None = setting("sft_checkpoint")
    output_dir: str = setting("output_dir", "models/raft")
    num_cycles: int = setting("raft.num_cycles", 3)
    samples_per_prompt: int = setting("raft.samples_per_prompt", 8)
    reward_threshold: float | None = setting("raft.reward_threshold")
    keep_top_percent: float = setting("raft.keep_top_percent", 0.5)
    max_new_tokens: int | None = setting("generation.max_new_tokens")
    temperature: float | None = setting("generation.temperature")
    generation_batch_size: int | None = setting("generation.batch_size")
    temperature_start: float | None = setting("generation.temperature_start")
    temperature_end: float | None = setting("generation.temperature_end")
    train_epochs: int = setting("training.epochs", 1)
    train_batch_size: int = setting("training.batch_size", 2)
    gradient_accumulation_steps: int = setting("training.gradient_accumulation_steps", 16)
    learning_rate: float = setting("training.learning_rate", 5e-5)
    lr_decay_per_cycle: float = setting("raft.lr_decay", 0.85)
    system_prompt: str | None = setting("generation.system_prompt")
    min_samples_per_cycle: int | None = setting("raft.min_samples")


class RAFTTrainer:
    def __init__(
        self, verifier: VerifierLike, config: RAFTConfig | None = None, sft_checkpoint: str | None = None
    ) -> None:
        self.verifier = verifier
        self.config = config or RAFTConfig()
        self.sft_checkpoint = sft_checkpoint
        self.statistics: Mapping[str, Any] = {}
        """After `run`, the content of raft_statistics.json."""

    def run(self, prompts: Tasks, num_cycles: int | None = None) -> str | None:
        """Train on the prompts, and return the best model's folder, or None if no sample could be trained on."""
        settings = collect_settings(self.config) | {"raft.num_cycles": num_cycles or self.config.num_cycles}
        if self.sft_checkpoint:
            settings["sft_checkpoint"] = self.sft_checkpoint
        if not settings.keys() & {"sft_checkpoint", "model.name"}:
            settings["model.name"] = DEFAULT_CHECKPOINT if os.path.isdir(DEFAULT_CHECKPOINT) else DEFAULT_BASE

        result = api.train_raft(settings, tasks=prompts, verifier=self.verifier)
        self.statistics = result.statistics
        return str(result.model_path) if result.model_path else None
