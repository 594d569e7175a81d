"""The peer of bench_race and bench_gpu: a script of vLLM and TRL as they are released.

It runs SFT if the tasks have references, and RAFT otherwise. It has haloforge's verifiers, repetition rule and recipe,
and stops at the closing fence. On a GPU, one engine gets each new adapter. On a CPU, vLLM's LoRA costs more than a
restart, so each round has a new engine on merged weights.
"""

from __future__ import annotations

import argparse
import copy
import gc
import itertools
import math
import random
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import psutil

from benchmarks.pace.timeline import Checkpoint, add_to_timeline
from benchmarks.pace.work import Work, open_peer_sheet, write_peer_work
from benchmarks.task_sets import KV_CACHE_GIB, choose_dtype, choose_engine_share
from haloforge.config import RaftConfig, recipe
from haloforge.core.cpus import count_cpus
from haloforge.engine.launch import build_engine_arguments, set_environment
from haloforge.engine.requests import REPETITION
from haloforge.engine.settings import EngineSettings
from haloforge.hardware.measuring import measure_hardware
from haloforge.judge.tasks.values import Row
from haloforge.model.metadata import read_adapter_shape
from haloforge.rewards import load_rows
from haloforge.rewards.settings import RewardSettings
from haloforge.run.loop.policy import END_OF_BLOCK

OURS = RaftConfig()
OWN_ARGUMENTS = ("worker_cls", "worker_extension_cls", "speculative_config")
"""The engine's arguments that bring haloforge's code into vLLM."""
REFERENCES_PER_CHECKPOINT = 32

Sampler = Callable[[Sequence[Row], int], list[Any]]
"""Answers each task once with the learner's newest weights. It is given the round's number, from 1."""


class Learner:
    """One LoRA with one optimizer, which go on from round to round."""

    def __init__(self, options: argparse.Namespace, on_gpu: bool, scratch: str) -> None:
        import torch
        from peft import LoraConfig, get_peft_model
        from transformers import AutoModelForCausalLM, AutoTokenizer, get_constant_schedule_with_warmup
        from trl import SFTConfig

        torch.manual_seed(options.seed)
        torch.backends.cuda.enable_cudnn_sdp(False)  # it plans anew for each length
        device = "cuda" if on_gpu else "cpu"
        base = AutoModelForCausalLM.from_pretrained(options.model_dir, dtype=choose_dtype(), device_map=device)
        lora = LoraConfig("CAUSAL_LM", r=OURS.lora.r, lora_alpha=OURS.lora.alpha, target_modules="all-linear")
        self.model: Any = get_peft_model(base, lora)
        self.tokenizer = AutoTokenizer.from_pretrained(options.model_dir)

        trained = [weight for weight in self.model.parameters() if weight.requires_grad]
        self.optimizer = torch.optim.AdamW(trained, options.rate, weight_decay=0.0, fused=True)
        self.scheduler = get_constant_schedule_with_warmup(self.optimizer, recipe.WARMUP_STEPS)
        self.arguments = SFTConfig(
            scratch,
            num_train_epochs=1,
            per_device_train_batch_size=options.samples_per_pass,
            gradient_accumulation_steps=OURS.training.batch_size // options.samples_per_pass,
            train_sampling_strategy="group_by_length",
            router_aux_loss_coef=0.0,  # TRL takes Granite 4 for a mixture of experts, and fails
            gradient_checkpointing=False,
            bf16=choose_dtype() == "bfloat16",
            use_cpu=not on_gpu,
            seed=options.seed,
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


def start_engine(settings: EngineSettings, model_dir: str, seed: int) -> Any:
    from vllm import LLM

    ours, _ = build_engine_arguments(settings)
    arguments = {name: value for name, value in ours.items() if name not in OWN_ARGUMENTS}
    return LLM(**arguments | {"model": model_dir, "seed": seed})


def draw_answers(engine: Any, tasks: Sequence[Row], adapter: Any = None) -> list[Any]:
    """Return vLLM's output for each of the tasks."""
    from vllm.sampling_params import RepetitionDetectionParams, SamplingParams

    params = SamplingParams(
        temperature=OURS.generation.temperature,
        max_tokens=OURS.generation.max_new_tokens,
        stop=END_OF_BLOCK,
        include_stop_str_in_output=True,
        repetition_detection=RepetitionDetectionParams(**REPETITION),
    )
    return engine.chat([task["prompt"] for task in tasks], params, use_tqdm=False, lora_request=adapter)


def make_cpu_sampler(learner: Learner, settings: EngineSettings, seed: int, scratch: Path) -> Sampler:
    def sample(tasks: Sequence[Row], number: int) -> list[Any]:
        model_dir = settings.model_dir
        if number > 1:
            model_dir = str(scratch / "merged")
            learner.write_merged(Path(model_dir))

        engine = start_engine(settings, model_dir, seed + number)
        outputs = draw_answers(engine, tasks)
        engine.llm_engine.engine_core.shutdown()
        del engine
        gc.collect()  # frees the engine's weights and cache
        return outputs

    return sample


def make_gpu_sampler(learner: Learner, settings: EngineSettings, seed: int, scratch: Path) -> Sampler:
    from vllm.lora.request import LoRARequest

    learner.model.save_pretrained(scratch / "untrained")
    _, modules = read_adapter_shape(scratch / "untrained")
    settings = replace(settings, lora=True, lora_modules=modules, gpu_memory_utilization=choose_engine_share())
    engine = start_engine(settings, settings.model_dir, seed)

    def sample(tasks: Sequence[Row], number: int) -> list[Any]:
        if number == 1:
            return draw_answers(engine, tasks)
        adapter = scratch / f"round-{number}"
        learner.model.save_pretrained(adapter)
        return draw_answers(engine, tasks, LoRARequest(adapter.name, number, str(adapter)))

    return sample


def select_right_answers(tasks: Sequence[Row], outputs: Sequence[Any]) -> list[Row]:
    """Return the distinct answers that pass, as rows with a `completion` and the number of `tokens` with the prompt."""
    distinct = {}
    for task, output in zip(tasks, outputs, strict=True):
        answer = output.outputs[0]
        tokens = len(output.prompt_token_ids) + len(answer.token_ids)
        distinct[task["id"], answer.text] = (task | {"completion": answer.text}, tokens)

    results = RewardSettings(cache=False).get_judge().judge_rows([row for row, _ in distinct.values()])
    judged = zip(distinct.values(), results, strict=True)
    return [row | {"tokens": tokens} for (row, tokens), result in judged if result.success]


def run_sft(learner: Learner, tasks: Sequence[Row]) -> Iterator[int]:
    """Yield the number of references trained on, whenever a checkpoint is due."""
    rows = [task | {"completion": f"```{task['language']}\n{task['reference'].strip()}\n```"} for task in tasks]
    for number, batch in enumerate(itertools.batched(itertools.cycle(rows), REFERENCES_PER_CHECKPOINT), 1):
        learner.learn(batch)
        yield number * REFERENCES_PER_CHECKPOINT


def run_raft(learner: Learner, sample: Sampler, tasks: Sequence[Row], options: argparse.Namespace) -> Iterator[int]:
    """Yield the number of samples drawn, after each round."""
    sheet = open_peer_sheet()
    work = Work()
    tasks_per_round = options.samples_per_round // OURS.raft.samples_per_prompt
    for number, batch in enumerate(itertools.batched(itertools.cycle(tasks), tasks_per_round), 1):
        sheet.book_remainder("generate")  # with the weight sync
        asked = [task for task in batch for _ in range(OURS.raft.samples_per_prompt)]
        outputs = sample(asked, number)

        sheet.book_remainder("wait")
        right = select_right_answers(asked, outputs)

        sheet.book_remainder("train")
        if right:
            learner.learn(right)

        work.samples += len(outputs)
        work.sampled_tokens += sum(len(output.outputs[0].token_ids) for output in outputs)
        work.trained_tokens += sum(row["tokens"] for row in right)
        write_peer_work(options.output, work, sheet)
        yield work.samples


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("model_dir")
    parser.add_argument("tasks")
    parser.add_argument("output", type=Path)
    parser.add_argument("--minutes", type=float, required=True)
    parser.add_argument("--samples", type=int, default=math.inf)
    parser.add_argument("--rate", type=float, default=OURS.training.learning_rate)
    parser.add_argument("--cache-gib", type=int, default=KV_CACHE_GIB)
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
        kv_cache_memory_bytes=options.cache_gib << 30,
    )

    began = psutil.Process().create_time()
    with tempfile.TemporaryDirectory() as scratch, set_environment(scratch, settings):
        on_gpu = bool(measure_hardware().gpus)
        learner = Learner(options, on_gpu, scratch)
        if tasks[0].get("reference"):
            rounds = run_sft(learner, tasks)
        else:
            make_sampler = make_gpu_sampler if on_gpu else make_cpu_sampler
            rounds = run_raft(learner, make_sampler(learner, settings, options.seed, Path(scratch)), tasks, options)

        for samples in rounds:
            name = f"samples-{samples}"
            learner.model.save_pretrained(options.output / name)
            minutes = (time.time() - began) / 60
            add_to_timeline(options.output, Checkpoint(name, minutes, samples))
            if minutes >= options.minutes or samples >= options.samples:
                return


if __name__ == "__main__":
    main()
