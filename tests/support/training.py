"""Settings and examples for the real trainer on tiny models."""

from __future__ import annotations

import random
from dataclasses import replace
from pathlib import Path

from haloforge.core.records import TrainingExample
from haloforge.judge.tasks.sft_rows import SftRow
from haloforge.trainer.plan import UpdatePlan
from haloforge.trainer.settings import TrainerSettings

PLAN = UpdatePlan(learning_rate=5e-3, epochs=1, batch_size=4, warmup_ratio=0.1, seed=3)


def settings(model: Path, **changes) -> TrainerSettings:
    return replace(TrainerSettings(str(model), dtype="float32", threads=1), **changes)


def examples(n: int, seed: int = 0, prompt: int = 6, completion: int = 14) -> list[TrainingExample]:
    """Different lengths of random tokens; id 0 (EOS and pad) ends every second completion only."""
    rng = random.Random(seed)

    def ids(longest: int) -> tuple[int, ...]:
        return tuple(rng.randrange(3, 380) for _ in range(rng.randint(2, longest)))

    return [TrainingExample(str(i), ids(prompt), ids(completion) + ((0,) if i % 2 else ())) for i in range(n)]


def flat(scores) -> list[float]:
    return [x for row in scores.logprobs for x in row]


def sft_rows(n: int) -> list[SftRow]:
    return [SftRow(f"write sum {i % 7}", f"int main return {i % 7}") for i in range(n)]


def adapter_tensors(trainer):
    """The trainer's adapter as PEFT names and stores it, copied."""
    from peft import get_peft_model_state_dict

    state = get_peft_model_state_dict(trainer._model, save_embedding_layers=False)
    return {name: tensor.detach().cpu().clone() for name, tensor in state.items()}
