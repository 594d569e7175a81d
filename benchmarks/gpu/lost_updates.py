"""Measures how much of an update reaches the engine's answers, which no comparison of tensors can show.

vLLM adds a LoRA's output to one that is already rounded to BF16, so a small update could be rounded away. Here a
float32 trainer takes some steps, and both sides say how far these moved the log-probability of each sampled token. The
slope of the engine's moves over the trainer's is the share of the update that arrives. Rounding that is only noise
leaves the slope at 1.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np

from benchmarks.pace.scoring import make_engine_settings
from haloforge.config import recipe
from haloforge.core.records import TrainingExample
from haloforge.engine.engine import VllmEngine
from haloforge.evaluation.evaluate import make_requests
from haloforge.readiness.on_device import Figures
from haloforge.rewards.rows import read_tasks
from haloforge.trainer.model_trainer import ModelTrainer
from haloforge.trainer.plan import UpdatePlan
from haloforge.trainer.settings import TrainerSettings

UPDATE_STEPS = (1, 7, 32, 1)
"""The optimizer steps of each update in turn. The last one is small beside the adapter that it changes."""
RATE = recipe.REFINING_SHARE * recipe.LEARNING_RATES["lora"]
"""The lowest rate of a default run."""
ANSWERS = 160
MAX_NEW_TOKENS = 128


async def measure_lost_updates(model: Path, tasks: Path, folder: Path) -> Figures:
    trainer = ModelTrainer(TrainerSettings(str(model), dtype="float32"))
    trainer.save(folder / "untrained")
    engine = VllmEngine(make_engine_settings(str(model), folder / "untrained"))
    await engine.start()
    try:
        examples = await _sample_examples(engine, tasks)

        async def score() -> tuple[np.ndarray, np.ndarray]:
            return np.concatenate(trainer.score(examples).logprobs), np.concatenate(await engine.score(examples))

        exact, served = await score()
        figures: Figures = {"tokens": len(exact), "noise, nats rms": round(_find_rms(served - exact), 4)}
        steps_taken = 0
        for number, steps in enumerate(UPDATE_STEPS, 1):
            adapter = folder / f"update-{number}"
            plan = UpdatePlan(
                RATE, batch_size=recipe.SAMPLES_PER_STEP, min_steps=0, scheduler="constant", number=number
            )
            trainer.update(_take_examples(examples, steps_taken, steps), plan, adapter)
            await engine.load_adapter(adapter, cycle=0)

            new_exact, new_served = await score()
            figures[f"steps {steps_taken + 1} to {steps_taken + steps}"] = compare_moves(
                new_exact - exact, new_served - served
            )
            exact, served = new_exact, new_served
            steps_taken += steps
        return figures
    finally:
        await engine.close()


async def _sample_examples(engine: VllmEngine, tasks: Path) -> list[TrainingExample]:
    requests = make_requests(read_tasks(tasks)[:ANSWERS], MAX_NEW_TOKENS)
    samples = await asyncio.gather(*(engine.sample(replace(request, temperature=1.0)) for request in requests))
    return [TrainingExample(sample.id, sample.prompt_token_ids, sample.token_ids) for sample in samples]


def _take_examples(examples: Sequence[TrainingExample], steps_taken: int, steps: int) -> list[TrainingExample]:
    """Return the examples of the next steps, going round if they are used up."""
    first = steps_taken * recipe.SAMPLES_PER_STEP
    return [examples[(first + offset) % len(examples)] for offset in range(steps * recipe.SAMPLES_PER_STEP)]


def compare_moves(exact: np.ndarray, served: np.ndarray) -> str:
    """Give the least-squares slope of `served` over `exact`, with a 95% interval that allows for unequal noise."""
    slope = exact @ served / (exact @ exact)
    error = np.linalg.norm(exact * (served - slope * exact)) / (exact @ exact)
    return f"{slope:.0%} ± {196 * error:.0f} of a move of {_find_rms(exact):.4f} nats rms arrives"


def _find_rms(values: np.ndarray) -> float:
    return float(np.sqrt(np.mean(values**2)))
