"""TRL's side of bench_pace and bench_gpu: `GRPOTrainer` with haloforge's reward and LoRA, until it has gone far enough.

Run again with more minutes, it goes on from its last checkpoint. The rate is constant after the warm-up, so that equals
one longer training, and the second start is not counted.
"""

from __future__ import annotations

import argparse
import math
import os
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
from benchmarks.pace.work import Work, open_peer_sheet, write_peer_work
from haloforge.config import RaftConfig
from haloforge.core.usage_reports import turn_off_usage_reports
from haloforge.rewards import load_rows, make_code_reward
from haloforge.run.loop.policy import END_OF_BLOCK

OURS = RaftConfig()
WARMUP_STEPS = 8
LINE_TOKENS = 48
"""Enough for one line. haloforge's side keeps its default limit, and so pays for the answers that go on."""
MAX_PROMPT_TOKENS = 976
VLLM_SHARE = 0.25
"""Of a GPU's memory."""


class Clock(TrainerCallback):
    """Saves checkpoints by the clock, and ends the training when the time is up or the samples are drawn."""

    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        self.earlier = read_timeline(options.output)
        self.began = psutil.Process().create_time()
        self.last_saved = self.earlier[-1].minutes if self.earlier else 0.0

    def _read_minutes(self) -> float:
        return (time.time() - self.began) / 60

    def _count_samples(self, state: TrainerState) -> int:
        return state.global_step * self.options.samples_per_step

    def on_train_begin(self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **_: Any) -> None:
        if self.earlier:
            self.began = time.time() - 60 * self.last_saved

    def on_step_end(self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **_: Any) -> None:
        options = self.options
        minutes = self._read_minutes()
        is_due = minutes // options.checkpoint_minutes > self.last_saved // options.checkpoint_minutes
        control.should_training_stop = minutes >= options.minutes or self._count_samples(state) >= options.samples
        control.should_save = is_due or control.should_training_stop

    def on_save(self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **_: Any) -> None:
        self.last_saved = self._read_minutes()
        name = f"checkpoint-{state.global_step}"
        add_to_timeline(self.options.output, Checkpoint(name, self.last_saved, self._count_samples(state)))


class Meter(TrainerCallback):
    """Times each step's stages, and counts its tokens. A step generates, then asks for rewards, then trains."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.sheet = open_peer_sheet()
        self.work = Work()
        self.reward = make_code_reward("auto", cache=False)

    def on_step_begin(self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **_: Any) -> None:
        self.sheet.book_remainder("generate")  # with the weight sync

    def code_reward(self, completion_ids: list[list[int]], **columns: Any) -> list[float | None]:
        self.work.samples += len(completion_ids)
        self.work.sampled_tokens += sum(map(len, completion_ids))
        self.sheet.book_remainder("wait")
        rewards = self.reward(**columns)
        self.sheet.book_remainder("train")
        return rewards

    def on_step_end(self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **_: Any) -> None:
        self.work.trained_tokens = state.num_input_tokens_seen
        write_peer_work(self.folder, self.work, self.sheet)


def build_settings(options: argparse.Namespace) -> GRPOConfig:
    on_gpu = torch.cuda.is_available()
    max_new_tokens = OURS.generation.max_new_tokens if options.whole_functions else LINE_TOKENS
    return GRPOConfig(
        output_dir=str(options.output),
        max_steps=100_000,  # the clock ends the training
        learning_rate=options.rate,
        lr_scheduler_type="constant_with_warmup",
        warmup_steps=WARMUP_STEPS,
        num_generations=OURS.raft.samples_per_prompt,
        temperature=OURS.generation.temperature,
        max_completion_length=max_new_tokens,
        generation_kwargs={"stop": END_OF_BLOCK} if options.whole_functions else None,
        per_device_train_batch_size=options.samples_per_pass,
        gradient_accumulation_steps=options.samples_per_step // options.samples_per_pass,
        gradient_checkpointing=False,
        router_aux_loss_coef=0.0,  # TRL takes Granite 4 for a mixture of experts, and fails
        model_init_kwargs={"dtype": torch.bfloat16 if on_gpu else torch.float32},
        bf16=on_gpu,
        use_cpu=not on_gpu,
        use_vllm=True,
        vllm_mode="colocate",
        vllm_gpu_memory_utilization=VLLM_SHARE,
        vllm_max_model_length=MAX_PROMPT_TOKENS + max_new_tokens,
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
    parser.add_argument("--samples", type=int, default=math.inf)
    parser.add_argument("--samples-per-step", type=int, default=16)
    parser.add_argument("--samples-per-pass", type=int, default=4)
    parser.add_argument("--checkpoint-minutes", type=float, default=15)
    parser.add_argument("--whole-functions", action="store_true", help="allow long answers, up to their closing fence")
    options = parser.parse_args()

    turn_off_usage_reports()
    if torch.cuda.is_available():
        # Both spare TRL a wait that haloforge does not have: for nvcc, and for cuDNN's plan of each new length.
        os.environ["VLLM_USE_FLASHINFER_SAMPLER"] = "0"
        torch.backends.cuda.enable_cudnn_sdp(False)
    else:
        fit_vllm_to_cpu()

    clock = Clock(options)
    meter = Meter(options.output)
    trainer = GRPOTrainer(
        options.model,
        reward_funcs=meter.code_reward,
        args=build_settings(options),
        train_dataset=Dataset.from_list(load_rows(options.tasks)),
        peft_config=LoraConfig(r=OURS.lora.r, lora_alpha=OURS.lora.alpha, target_modules="all-linear"),
        callbacks=[clock, meter],
    )
    last = str(options.output / clock.earlier[-1].name) if clock.earlier else None
    trainer.train(resume_from_checkpoint=last)


if __name__ == "__main__":
    main()
