"""TRL's side of bench_pace: `GRPOTrainer` with haloforge's reward and LoRA, until the minutes are used up.

Run again with more minutes, it goes on from its last checkpoint. The rate is constant after the warm-up, so that equals
one longer training, and the second start is not counted.
"""

from __future__ import annotations

import argparse
import time
from functools import partial
from pathlib import Path
from typing import Any

import psutil
import torch
from datasets import Dataset
from peft import LoraConfig
from transformers import TrainerCallback, TrainerControl, TrainerState, TrainingArguments
from trl import GRPOConfig, GRPOTrainer

from benchmarks.pace.timeline import Checkpoint, add_to_timeline, read_timeline
from haloforge.config import RaftConfig
from haloforge.rewards import load_rows, make_code_reward

OURS = RaftConfig()
SAMPLES_PER_STEP = 16
SAMPLES_PER_PASS = 4
WARMUP_STEPS = 8
MAX_NEW_TOKENS = 48
"""Enough for one line. haloforge's side keeps its default limit, and so pays for the answers that go on."""
MINUTES_BETWEEN_CHECKPOINTS = 15


class Clock(TrainerCallback):
    """Saves checkpoints by the clock, and ends the training when the time is up."""

    def __init__(self, folder: Path, minutes: float) -> None:
        self.folder = folder
        self.limit = minutes
        self.earlier = read_timeline(folder)
        self.began = psutil.Process().create_time()
        self.last_saved = self.earlier[-1].minutes if self.earlier else 0.0

    def _read_minutes(self) -> float:
        return (time.time() - self.began) / 60

    def on_train_begin(self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **_: Any) -> None:
        if self.earlier:
            self.began = time.time() - 60 * self.last_saved

    def on_step_end(self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **_: Any) -> None:
        minutes = self._read_minutes()
        is_due = minutes // MINUTES_BETWEEN_CHECKPOINTS > self.last_saved // MINUTES_BETWEEN_CHECKPOINTS
        control.should_training_stop = minutes >= self.limit
        control.should_save = is_due or control.should_training_stop

    def on_save(self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **_: Any) -> None:
        self.last_saved = self._read_minutes()
        name = f"checkpoint-{state.global_step}"
        add_to_timeline(self.folder, Checkpoint(name, self.last_saved, state.global_step * SAMPLES_PER_STEP))


def build_settings(folder: Path, rate: float) -> GRPOConfig:
    return GRPOConfig(
        output_dir=str(folder),
        max_steps=100_000,  # the clock ends the training
        learning_rate=rate,
        lr_scheduler_type="constant_with_warmup",
        warmup_steps=WARMUP_STEPS,
        num_generations=OURS.raft.samples_per_prompt,
        temperature=OURS.generation.temperature,
        max_completion_length=MAX_NEW_TOKENS,
        per_device_train_batch_size=SAMPLES_PER_PASS,
        gradient_accumulation_steps=SAMPLES_PER_STEP // SAMPLES_PER_PASS,
        gradient_checkpointing=False,
        router_aux_loss_coef=0.0,  # TRL takes Granite 4 for a mixture of experts, and fails
        model_init_kwargs={"dtype": torch.float32},
        bf16=False,
        use_cpu=not torch.cuda.is_available(),
        use_vllm=True,
        vllm_mode="colocate",
        vllm_max_model_length=1024,
        logging_steps=1,
        save_strategy="no",
        report_to="none",
        disable_tqdm=True,
    )


def fit_vllm_to_cpu() -> None:
    """TRL has no setting for vLLM's dtype or eager mode. Without them a CPU compiles, and may emulate BF16."""
    from trl.generation import vllm_generation

    vllm_generation.LLM = partial(vllm_generation.LLM, dtype="float32", enforce_eager=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("model")
    parser.add_argument("tasks")
    parser.add_argument("output", type=Path)
    parser.add_argument("--rate", type=float, required=True)
    parser.add_argument("--minutes", type=float, required=True)
    arguments = parser.parse_args()

    if not torch.cuda.is_available():
        fit_vllm_to_cpu()

    clock = Clock(arguments.output, arguments.minutes)
    trainer = GRPOTrainer(
        arguments.model,
        reward_funcs=make_code_reward("auto", cache=False),
        args=build_settings(arguments.output, arguments.rate),
        train_dataset=Dataset.from_list(load_rows(arguments.tasks)),
        peft_config=LoraConfig(r=OURS.lora.r, lora_alpha=OURS.lora.alpha, target_modules="all-linear"),
        callbacks=[clock],
    )
    last = str(arguments.output / clock.earlier[-1].name) if clock.earlier else None
    trainer.train(resume_from_checkpoint=last)


if __name__ == "__main__":
    main()
