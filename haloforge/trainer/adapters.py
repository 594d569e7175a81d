"""Puts a new or a saved LoRA adapter on a base model, with PEFT."""

from __future__ import annotations

import re
from collections.abc import Collection
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.trainer.settings import TrainerSettings

RANDOM_WEIGHT_STD = 0.08
"""The standard deviation of a random adapter's B matrices, large enough to stand out from rounding in BF16."""


def add_adapter(base: Any, settings: TrainerSettings) -> Any:
    """Return the base with a new adapter, whose initial weights depend only on the seed.

    Raises:
        BadInput: the model has none of the target modules.
    """
    import torch
    from peft import LoraConfig, get_peft_model

    from haloforge.trainer.sharding import hide_shards

    targets = settings.lora_target_modules
    config = LoraConfig(
        r=settings.lora_r,
        lora_alpha=settings.lora_alpha,  # type: ignore[arg-type, unused-ignore]
        lora_dropout=settings.lora_dropout,
        use_rslora=settings.lora_use_rslora,
        use_dora=settings.method == "dora",
        target_modules=list(targets) if targets else "all-linear",
        exclude_modules=_build_exclusion_pattern(base, targets) if targets else None,
        task_type="CAUSAL_LM",
    )
    with torch.random.fork_rng(), hide_shards(base):
        torch.manual_seed(settings.seed)
        try:
            return get_peft_model(base, config)
        except ValueError as e:
            raise BadInput(f"lora.target_modules does not fit {settings.model_dir}: {e}") from e


def load_adapter(base: Any, settings: TrainerSettings, folder: str | Path) -> Any:
    """Return the base with the saved adapter on it, ready to be trained further.

    Raises:
        BadInput: the adapter does not fit the base.
    """
    from peft import PeftModel

    from haloforge.trainer.sharding import load_adapter_on_shards

    load: Any = load_adapter_on_shards if settings.shard else PeftModel.from_pretrained
    try:
        return load(base, str(folder), is_trainable=True)
    except (ValueError, RuntimeError, KeyError) as e:
        raise BadInput(f"adapter {folder} does not fit base {settings.model_dir}: {e}") from e


def randomise_adapter(model: Any) -> None:
    """Fill the adapter's B matrices, which start as zeros, with seeded random values."""
    import torch

    generator = torch.Generator().manual_seed(0)
    with torch.no_grad():
        for name, weights in model.named_parameters():
            if ".lora_B." in name:
                weights.copy_(RANDOM_WEIGHT_STD * torch.randn(weights.shape, generator=generator))


def _build_exclusion_pattern(base: Any, targets: Collection[str]) -> str | None:
    """Return a regex for modules outside the decoder, such as a vision tower's, that have a target's name."""
    decoder = base.get_decoder()
    head = base.get_output_embeddings()
    if decoder is base:
        return None

    decoder_path = next(name for name, module in base.named_modules() if module is decoder).split(".")
    towers = set()
    for name, module in base.named_modules():
        parts = name.split(".")
        is_in_decoder = parts[: len(decoder_path)] == decoder_path
        if parts[-1] in targets and not is_in_decoder and module is not head:
            # A tower's name ends at the first part that differs from the decoder's path.
            differs = [part != decoder_part for part, decoder_part in zip(parts, decoder_path, strict=False)]
            common_depth = differs.index(True) if any(differs) else 0
            towers.add(".".join(parts[: common_depth + 1]))
    return "|".join(rf"{re.escape(tower)}\..*" for tower in sorted(towers)) or None
