"""The peer of bench_race: a script of vLLM and TRL as they are released, which trains until its minutes are used up.

It runs SFT if the tasks have references, and RAFT otherwise. It has haloforge's verifiers, repetition rule and recipe,
and stops at the closing fence. It samples from merged weights, because vLLM's LoRA on a CPU costs more than a restart.
"""

from __future__ import annotations

import argparse
import copy
import gc
import itertools
import random
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import psutil

from benchmarks.pace.timeline import Checkpoint, add_to_timeline
from benchmarks.task_sets import KV_CACHE_GIB, choose_dtype
from haloforge.config import RaftConfig, recipe
from haloforge.core.cpus import count_cpus
from haloforge.engine.launch import build_engine_arguments, set_environment
from haloforge.engine.requests import REPETITION
from haloforge.engine.settings import EngineSettings
from haloforge.judge.tasks.values import Row
from haloforge.rewards import load_rows
from haloforge.rewards.settings import RewardSettings
from haloforge.run.loop.policy import END_OF_BLOCK

OURS = RaftConfig()
OWN_ARGUMENTS = ("worker_cls", "worker_extension_cls", "speculative_config")
"""The engine's arguments that bring haloforge's code into vLLM."""
REFERENCES_PER_CHECKPOINT = 32


class Learner:
    """One LoRA with one optimizer, which go on from round to round."""

    def __init__(self, model_dir: str, samples_per_pass: int, seed: int, scratch: str) -> None:
        import torch
        from peft import LoraConfig, get_peft_model
        from transformers import AutoModelForCausalLM, AutoTokenizer, get_constant_schedule_with_warmup
        from trl import SFTConfig

        torch.manual_seed(seed)
        base = AutoModelForCausalLM.from_pretrained(model_dir, dtype=choose_dtype())
        lora = LoraConfig("CAUSAL_LM", r=OURS.lora.r, lora_alpha=OURS.lora.alpha, target_modules="all-linear")
        self.model: Any = get_peft_model(base, lora)
        self.tokenizer = AutoTokenizer.from_pretrained(model_dir)

        trained = [weight for weight in self.model.parameters() if weight.requires_grad]
        self.optimizer = torch.optim.AdamW(trained, OURS.training.learning_rate, weight_decay=0.0, fused=True)
        self.scheduler = get_constant_schedule_with_warmup(self.optimizer, recipe.WARMUP_STEPS)
        self.arguments = SFTConfig(
            scratch,
            num_train_epochs=1,
            per_device_train_batch_size=samples_per_pass,
            gradient_accumulation_steps=OURS.training.batch_size // samples_per_pass,
            train_sampling_strategy="group_by_length",
            router_aux_loss_coef=0.0,  # TRL takes Granite 4 for a mixture of experts, and fails
            gradient_checkpointing=False,
            bf16=choose_dtype() == "bfloat16",
            use_cpu=True,
            seed=seed,
            save_strategy="no",
            logging_strategy="no",
            report_to="none",
            disable_tqdm=True,
        )

    def learn(self, rows: Sequence[Row]) -> None:
        """Train one epoch on the rows' `completion`."""
        from datasets import Dataset
        from trl import SFTTrainer

        from haloforge.trainer.trl_internals import restore_model_after

        chats = [
            {"prompt": row["prompt"], "completion": [{"role": "assistant", "content": row["completion"]}]}
            for row in rows
        ]
        with restore_model_after(self.model):
            SFTTrainer(
                self.model,
                self.arguments,
                train_dataset=Dataset.from_list(chats),
                processing_class=self.tokenizer,
                optimizers=(self.optimizer, self.scheduler),
            ).train()

    def write_merged(self, folder: Path) -> None:
        copy.deepcopy(self.model).merge_and_unload().save_pretrained(folder)
        self.tokenizer.save_pretrained(folder)


def sample_right_answers(settings: EngineSettings, model_dir: str, tasks: Sequence[Row], seed: int) -> list[Row]:
    """Start an engine on these weights, and return the distinct answers that pass, as rows with a `completion`."""
    from vllm import LLM
    from vllm.sampling_params import RepetitionDetectionParams, SamplingParams

    ours, _ = build_engine_arguments(settings)
    arguments = {name: value for name, value in ours.items() if name not in OWN_ARGUMENTS}
    engine = LLM(**arguments | {"model": model_dir, "seed": seed})

    params = SamplingParams(
        temperature=OURS.generation.temperature,
        max_tokens=OURS.generation.max_new_tokens,
        stop=END_OF_BLOCK,
        include_stop_str_in_output=True,
        repetition_detection=RepetitionDetectionParams(**REPETITION),
    )
    asked = [task for task in tasks for _ in range(OURS.raft.samples_per_prompt)]
    outputs = engine.chat([task["prompt"] for task in asked], params, use_tqdm=False)
    engine.llm_engine.engine_core.shutdown()

    answers = [task | {"completion": output.outputs[0].text} for task, output in zip(asked, outputs, strict=True)]
    distinct = list({(answer["id"], answer["completion"]): answer for answer in answers}.values())
    results = RewardSettings(cache=False).get_judge().judge_rows(distinct)
    return [answer for answer, result in zip(distinct, results, strict=True) if result.success]


def run_sft(learner: Learner, tasks: Sequence[Row]) -> Iterator[int]:
    """Yield the number of references trained on, whenever a checkpoint is due."""
    rows = [task | {"completion": f"```{task['language']}\n{task['reference'].strip()}\n```"} for task in tasks]
    for number, batch in enumerate(itertools.batched(itertools.cycle(rows), REFERENCES_PER_CHECKPOINT), 1):
        learner.learn(batch)
        yield number * REFERENCES_PER_CHECKPOINT


def run_raft(
    learner: Learner, tasks: Sequence[Row], settings: EngineSettings, options: argparse.Namespace, merged: Path
) -> Iterator[int]:
    """Yield the number of samples drawn, after each round."""
    tasks_per_round = options.samples_per_round // OURS.raft.samples_per_prompt
    model_dir = settings.model_dir
    for number, batch in enumerate(itertools.batched(itertools.cycle(tasks), tasks_per_round), 1):
        right = sample_right_answers(settings, model_dir, batch, options.seed + number)
        gc.collect()  # frees the engine's weights and cache
        if right:
            learner.learn(right)
        yield number * options.samples_per_round

        learner.write_merged(merged)
        model_dir = str(merged)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("model_dir")
    parser.add_argument("tasks")
    parser.add_argument("output", type=Path)
    parser.add_argument("--minutes", type=float, required=True)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--samples-per-round", type=int, default=recipe.SAMPLES_PER_UPDATE)
    parser.add_argument("--samples-per-pass", type=int, default=2, help="more make larger products, but need padding")
    options = parser.parse_args()

    tasks = list(load_rows(options.tasks))
    random.Random(options.seed).shuffle(tasks)
    settings = EngineSettings(
        options.model_dir,
        choose_dtype(),
        max_num_seqs=options.samples_per_round,
        threads=count_cpus(),
        lora=False,
        kv_cache_memory_bytes=KV_CACHE_GIB << 30,
    )

    began = psutil.Process().create_time()
    with tempfile.TemporaryDirectory() as scratch, set_environment(scratch, settings):
        learner = Learner(options.model_dir, options.samples_per_pass, options.seed, scratch)
        if tasks[0].get("reference"):
            rounds = run_sft(learner, tasks)
        else:
            rounds = run_raft(learner, tasks, settings, options, Path(scratch, "merged"))

        for samples in rounds:
            name = f"samples-{samples}"
            learner.model.save_pretrained(options.output / name)
            minutes = (time.time() - began) / 60
            add_to_timeline(options.output, Checkpoint(name, minutes, samples))
            if minutes >= options.minutes:
                return


if __name__ == "__main__":
    main()
