"""The predecessor's `halo_forge.sft.trainer`, as a wrapper around `train_sft`."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any

from haloforge import api
from haloforge import config as schema
from haloforge.api.predecessor.fields import collect_settings, setting


@dataclass
class SFTConfig:
    """halo-forge's SFT settings. A field that is None takes haloforge's default."""

    model_name: str | None = setting("model.name", "Qwen/Qwen2.5-Coder-7B")
    trust_remote_code: bool | None = setting("model.trust_remote_code")
    attn_implementation: str | None = setting("model.attn_implementation")
    train_file: str | None = setting("data.train_file")
    validation_split: float = setting("data.validation_split", 0.05)
    max_seq_length: int = setting("data.max_seq_length", 2048)
    load_in_4bit: bool | None = setting("load_in_4bit")
    bnb_4bit_quant_type: str | None = setting("qlora.quant_type")
    bnb_4bit_use_double_quant: bool | None = setting("qlora.double_quant")
    lora_r: int = setting("lora.r", 16)
    lora_alpha: int = setting("lora.alpha", 32)
    lora_dropout: float = setting("lora.dropout", 0.05)
    target_modules: list[str] | None = setting("lora.target_modules")  # noqa: RUF009  (it returns a field)
    output_dir: str = setting("output_dir", "models/sft")
    num_epochs: int = setting("training.epochs", 3)
    batch_size: int = setting("training.batch_size", 2)
    gradient_accumulation_steps: int = setting("training.gradient_accumulation_steps", 16)
    learning_rate: float = setting("training.learning_rate", 2e-4)
    warmup_ratio: float = setting("training.warmup_ratio", 0.03)
    weight_decay: float = setting("training.weight_decay", 0.01)
    max_grad_norm: float = setting("training.max_grad_norm", 0.3)
    bf16: bool | None = setting("hardware.bf16")
    gradient_checkpointing: bool | None = setting("hardware.gradient_checkpointing")
    save_steps: int | None = setting("training.save_steps")
    save_total_limit: int = setting("training.save_total_limit", 3)
    eval_steps: int | None = setting("training.eval_steps")
    early_stopping_patience: int = setting("early_stopping.patience", 5)
    early_stopping_threshold: float = setting("early_stopping.min_delta", 0.001)

    @classmethod
    def from_yaml(cls, path: str | os.PathLike[str]) -> SFTConfig:
        """Read a config file. Keys without a field in this class go to `other_settings`, and still apply."""
        loaded = schema.load(schema.SftConfig, Path(path)).model_dump(mode="json", exclude_unset=True)
        values = schema.flatten(loaded)

        arguments = {}
        for config_field in fields(cls):
            key = config_field.metadata["key"]
            if key in values:
                arguments[config_field.name] = values.pop(key)

        config = cls(**arguments)
        config.other_settings = values
        return config

    def __post_init__(self) -> None:
        self.other_settings: dict[str, Any] = {}


class SFTTrainer:
    def __init__(self, config: SFTConfig | None = None) -> None:
        self.config = config or SFTConfig()
        self.statistics: Mapping[str, Any] = {}
        """After `train`, the content of sft_statistics.json."""

    def train(self, train_file: str | None = None, *, resume_from_checkpoint: str | None = None) -> str:
        """Fine-tune, and return the final model's folder."""
        settings = self.config.other_settings | collect_settings(self.config)
        result = api.train_sft(settings, tasks=train_file, resume=resume_from_checkpoint)
        self.statistics = result.statistics
        return str(result.model_path)
