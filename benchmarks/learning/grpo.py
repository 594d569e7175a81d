"""TRL's GRPO as the control of a finished run: `python -m benchmarks.learning.grpo RUN`.

It gets the run's model, bare tasks, adapter and learning rate, haloforge's reward, and as many seconds as the run has
sampled and trained. Then it answers the run's held-out tasks greedily.
"""

from __future__ import annotations

import asyncio
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from benchmarks.learning.answers import find_passing, read_run
from haloforge.config import RaftConfig
from haloforge.judge.records import SampleRequest
from haloforge.rewards import code_reward, load_rows
from haloforge.run.loop.preparation import read_all_tasks
from haloforge.run.tasks import find_task_file

SAMPLES_PER_STEP = 32


def train(config: RaftConfig, base: str, seconds: float, into: str) -> int:
    """Write an adapter. Returns the number of samples that were drawn."""
    import torch
    from datasets import Dataset
    from peft import LoraConfig
    from transformers import TrainerCallback
    from trl import GRPOConfig, GRPOTrainer

    class Clock(TrainerCallback):
        def on_step_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
            control.should_training_stop = time.monotonic() - began >= seconds

    system = [{"role": "system", "content": text} for text in [config.generation.system_prompt] if text]
    rows = load_rows(find_task_file(str(config.prompts), "prompts"))
    trainer = GRPOTrainer(
        base,
        reward_funcs=code_reward,
        train_dataset=Dataset.from_list([row | {"prompt": [*system, *row["prompt"]]} for row in rows]),
        peft_config=LoraConfig(
            r=config.lora.r, lora_alpha=config.lora.alpha, target_modules="all-linear", task_type="CAUSAL_LM"
        ),
        callbacks=[Clock()],
        args=GRPOConfig(
            output_dir=into,
            seed=config.seed,
            max_steps=10**6,
            learning_rate=config.training.learning_rate,
            lr_scheduler_type="constant",
            per_device_train_batch_size=config.training.batch_size,
            gradient_accumulation_steps=SAMPLES_PER_STEP // config.training.batch_size,
            num_generations=config.raft.samples_per_prompt,
            temperature=config.generation.temperature,
            max_completion_length=config.generation.max_new_tokens,
            gradient_checkpointing=False,
            logging_steps=1,
            save_strategy="no",
            report_to="none",
            use_cpu=not torch.cuda.is_available(),
            bf16=config.hardware.bf16,
        ),
    )
    began = time.monotonic()
    steps: int = trainer.train().global_step
    trainer.model.save_pretrained(into)
    return steps * SAMPLES_PER_STEP


def main(run: Path) -> None:
    folder, config = read_run(run)
    stages = [entry["seconds"] for entry in folder.statistics["cycles"][1:]]
    seconds = sum(stage["generate_and_verify"] + stage["train"] for stage in stages)
    held_out = read_all_tasks(config, {}).held_out
    requests = [
        SampleRequest(task.id, task, 1, 0, seed=0, temperature=0.0, max_new_tokens=config.generation.max_new_tokens)
        for tasks in held_out.values()
        for task in tasks.values()
    ]
    with TemporaryDirectory() as adapter:
        samples = train(config, folder.statistics["run"]["base"], seconds, adapter)
        solved = {request.id for request in asyncio.run(find_passing(run, Path(adapter), requests))}
    rates = ", ".join(f"{name} {len(solved & tasks.keys()) / len(tasks):.2f}" for name, tasks in held_out.items())
    print(f"GRPO for {seconds / 60:.1f} minutes, {samples} samples: {rates}")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
