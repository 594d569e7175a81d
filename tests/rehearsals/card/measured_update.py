"""Measures the memory of a hollow model's updates. Takes a config's file, and the trainer's limit and samples."""

from __future__ import annotations

import json
import random
import sys
from dataclasses import replace
from pathlib import Path

import torch

from haloforge.config import RaftConfig
from haloforge.core.records import TrainingExample
from haloforge.trainer.model_trainer import ModelTrainer
from haloforge.trainer.plan import CyclePart, plan_part
from haloforge.trainer.settings import build_raft_update, build_trainer_settings
from tests.rehearsals.card.hollow_model import PROMPT_TOKENS


def make_examples(count: int, answer_tokens: int) -> list[TrainingExample]:
    chance = random.Random(0)

    def draw(tokens: int) -> tuple[int, ...]:
        return tuple(chance.choices(range(30_000), k=tokens))

    return [TrainingExample(str(number), draw(PROMPT_TOKENS), draw(answer_tokens)) for number in range(count)]


def main(config_file: str, limit_bytes: str, samples: str) -> None:
    config = RaftConfig.model_validate_json(Path(config_file).read_text())
    settings = build_trainer_settings(config, "hollow", 1, int(limit_bytes))
    trainer = ModelTrainer(replace(settings, on_gpu=True))
    # The trainer still sizes its passes by the limit. But the allocator's cache may grow as it likes.
    torch.cuda.set_per_process_memory_fraction(1.0)

    examples = make_examples(int(samples), config.generation.max_new_tokens)
    for number in (1, 2):  # the second update has the optimizer's state
        plan = plan_part(build_raft_update(config), CyclePart(number, 20))
        trainer.update(examples, plan, Path("adapter"))

    found = {
        "tensors": torch.cuda.max_memory_allocated(),
        "with the cache": torch.cuda.max_memory_reserved(),
        "checkpointing": trainer._model.is_gradient_checkpointing,
    }
    Path("found.json").write_text(json.dumps(found))


if __name__ == "__main__":
    main(*sys.argv[1:])
