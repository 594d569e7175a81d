"""One cycle's work without haloforge's loop, for bench_peers: `python -m benchmarks.peers WAY RUN MINUTES`.

Each way has the model, tasks, samples and adapter of that finished run, and haloforge's verifiers in a thread pool. It
runs with its tuned settings, searches for better ones for at most MINUTES, and prints each trial with the best seconds
so far. Loading is not timed.
"""

from __future__ import annotations

import contextlib
import json
import os
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from benchmarks.tuning import Setup, tune
from haloforge.config import RaftConfig
from haloforge.core.records import Sample, VerifiedSample
from haloforge.engine.launch import build_engine_arguments, set_environment
from haloforge.engine.settings import EngineSettings
from haloforge.evaluation.rows import parse_sample_row
from haloforge.judge.judge import close_judges
from haloforge.judge.tasks.prompts import parse_task
from haloforge.judge.tasks.values import Row
from haloforge.processes.tuning import THREAD_WAITING
from haloforge.rewards import load_rows, make_code_reward
from haloforge.rewards.settings import RewardSettings
from haloforge.run.folders.run import RunFolder
from haloforge.run.loop.training_tasks import make_training_example
from haloforge.run.objectives.raft import select_best
from haloforge.trainer.model_trainer import ModelTrainer
from haloforge.trainer.settings import build_raft_update, build_trainer_settings

PAGES = {"page_size": 32, "num_blocks": 1024, "max_batch_tokens": 512}
"""Of transformers' continuous batching, which would otherwise take most of the free memory."""
Work = Callable[[], str]
"""The work that is timed. It returns how many samples it has trained on, in words."""


class Peers:
    def __init__(self, run: Path, threads: int, scratch: str) -> None:
        self.folder = RunFolder.read(run)
        self.config = RaftConfig.model_validate(self.folder.read_config())
        self.base, self.threads, self.scratch = self.folder.statistics["run"]["base"], threads, scratch
        system = [{"role": "system", "content": text} for text in [self.config.generation.system_prompt] if text]
        self.rows = [row | {"prompt": [*system, *row["prompt"]]} for row in load_rows(str(self.config.prompts))]
        self.tasks = {str(row["id"]): parse_task(row) for row in self.rows}

    def list_choices(self, way: str) -> dict[str, list[Any]]:
        """The values of each setting. The first ones are those that were tuned with SmolLM2-135M."""
        samples, batch = len(self.rows) * self.config.raft.samples_per_prompt, self.config.training.batch_size
        choices: dict[str, list[Any]] = {
            "samples_at_once": list(dict.fromkeys([min(32, samples), samples // 2, samples, samples // 4])),
            "training_batch": [batch, batch * 2, batch // 2],
            "cache": ["paged", "dynamic", "static"],
            "attention": ["sdpa", "eager"],
            "threads": list(dict.fromkeys([self.threads, 1])),
            "dtype": list(dict.fromkeys([self.config.generation.dtype, "float32"])),
        }
        if way == "generate_and_sft":
            return {"merged": [True, False], "by_length": [True, False]} | choices
        return choices if way == "grpo" else {name: values[:1] for name, values in choices.items()}

    def _list_training_arguments(self, setup: Setup) -> dict[str, Any]:
        """What TRL's two configs share."""
        import torch

        return {
            **{"output_dir": self.scratch, "num_train_epochs": 1, "learning_rate": self.config.training.learning_rate},
            **{"save_strategy": "no", "report_to": "none", "disable_tqdm": True, "logging_strategy": "no"},
            **{"gradient_checkpointing": False, "bf16": False, "use_cpu": not torch.cuda.is_available()},
            "per_device_train_batch_size": setup["training_batch"],
            "router_aux_loss_coef": 0.0,  # TRL takes Granite 4 for a mixture of experts, and fails
        }

    def _load(self, setup: Setup) -> Any:
        import torch
        from peft import LoraConfig, get_peft_model
        from transformers import AutoModelForCausalLM, set_seed

        set_seed(self.config.seed)
        torch.set_num_threads(setup["threads"])
        model = AutoModelForCausalLM.from_pretrained(
            self.base, dtype=setup["dtype"], attn_implementation=setup["attention"]
        )
        lora = LoraConfig(r=self.config.lora.r, lora_alpha=self.config.lora.alpha, target_modules="all-linear")
        lora.task_type = "CAUSAL_LM"
        return get_peft_model(model, lora, autocast_adapter_dtype=False)  # in the base's dtype, which is quicker

    def _start_reward(self) -> Any:
        """With verifiers that are up, as in haloforge's cycle, and that remember no verdict of an earlier trial."""
        close_judges()
        reward, row = make_code_reward(cache=False), self.rows[0]
        columns: dict[str, Any] = {name: [value] for name, value in row.items()}
        reward(prompts=columns.pop("prompt"), completions=[row.get("reference") or "```\nx = 0\n```"], **columns)
        return reward

    def grpo(self, setup: Setup, **more: Any) -> Work:
        from datasets import Dataset
        from trl import GRPOConfig, GRPOTrainer

        arguments = GRPOConfig(
            **self._list_training_arguments(setup),
            gradient_accumulation_steps=setup["samples_at_once"] // setup["training_batch"],
            num_generations=self.config.raft.samples_per_prompt,
            temperature=self.config.generation.temperature,
            max_completion_length=self.config.generation.max_new_tokens,
            cache_implementation="static" if setup["cache"] == "static" else None,
            use_transformers_continuous_batching=setup["cache"] == "paged",
            transformers_continuous_batching_config=PAGES,
            **more,
        )
        data = Dataset.from_list(self.rows)
        trainer = GRPOTrainer(self._load(setup), self._start_reward(), arguments, data)

        def work() -> str:
            steps = trainer.train().global_step
            return f"trained on {steps * setup['samples_at_once']}"

        return work

    def grpo_vllm(self, setup: Setup) -> Work:
        return self.grpo(setup, use_vllm=True, vllm_mode="colocate", vllm_max_model_length=256)

    def generate_and_sft(self, setup: Setup) -> Work:
        from datasets import Dataset
        from transformers import AutoTokenizer
        from trl import SFTConfig, SFTTrainer

        model, tokenizer = self._load(setup), AutoTokenizer.from_pretrained(self.base, padding_side="left")
        rows = [row for row in self.rows for _ in range(self.config.raft.samples_per_prompt)]
        rows = sorted(rows, key=lambda row: len(str(row["prompt"]))) if setup["by_length"] else rows
        self._start_reward()
        order = "group_by_length" if setup["by_length"] else "random"
        arguments = SFTConfig(**self._list_training_arguments(setup), train_sampling_strategy=order)

        def work() -> str:
            began = time.monotonic()
            kept = self._select(rows, self._generate(model, tokenizer, [row["prompt"] for row in rows], setup))
            sampling = time.monotonic() - began
            SFTTrainer(model, arguments, train_dataset=Dataset.from_list(kept), processing_class=tokenizer).train()
            return f"trained on {len(kept)}, after {sampling:.1f} s of generating and verifying"

        return work

    def _select(self, rows: list[Row], answers: list[tuple[str, str]]) -> list[Row]:
        """Verify the answers, keep them by haloforge's rule, and return them as rows for SFT."""
        judge = RewardSettings(cache=False).get_judge()  # the one that `_start_reward` has started
        results = judge.judge_rows(row | {"completion": text} for row, (text, _) in zip(rows, answers, strict=True))
        verified = [
            VerifiedSample(Sample(str(index), row["id"], 1, index, text, (), (), finish_reason), result)
            for index, (row, (text, finish_reason), result) in enumerate(zip(rows, answers, results, strict=True))
        ]
        return [
            {"prompt": rows[sample.index]["prompt"], "completion": [{"role": "assistant", "content": sample.text}]}
            for sample in (kept.sample for kept in select_best(verified, self.tasks, self.config.raft, seed=0).kept)
        ]

    def _generate(self, model: Any, tokenizer: Any, prompts: list[Any], setup: Setup) -> list[tuple[str, str]]:
        """Return each answer's text and finish reason. An adapter that is merged meanwhile costs sampling nothing."""
        from transformers import ContinuousBatchingConfig, GenerationConfig

        sampling = GenerationConfig(
            **{"do_sample": True, "top_k": 0, "temperature": self.config.generation.temperature},
            **{"eos_token_id": tokenizer.eos_token_id, "pad_token_id": tokenizer.pad_token_id},
            max_new_tokens=self.config.generation.max_new_tokens,
            cache_implementation="static" if setup["cache"] == "static" else None,
        )
        if setup["merged"]:
            model.merge_adapter()
        drawn: list[Any] = []
        for at in range(0, len(prompts), setup["samples_at_once"]):
            ids = tokenizer.apply_chat_template(prompts[at : at + setup["samples_at_once"]], add_generation_prompt=True)
            if setup["cache"] == "paged":
                outputs = model.generate_batch(ids["input_ids"], sampling, ContinuousBatchingConfig(**PAGES))
                drawn += [output.generated_tokens for output in outputs.values()]
            else:
                ids = tokenizer.pad(ids, return_tensors="pt").to(model.device)
                drawn += model.generate(**ids, generation_config=sampling)[:, ids["input_ids"].shape[1] :].tolist()
        if setup["merged"]:
            model.unmerge_adapter()
        reasons = ["stop" if tokenizer.eos_token_id in tokens else "length" for tokens in drawn]
        return list(zip(tokenizer.batch_decode(drawn, skip_special_tokens=True), reasons, strict=True))

    def limit(self, setup: Setup) -> Work:
        """The run's own tokens through vLLM with its adapter, and its kept samples through the trainer; no verifier."""
        samples = [parse_sample_row(row) for row in self.folder.rows(1, "samples").read()]
        kept = {row["id"] for row in self.folder.rows(1, "kept").read()}
        longest, rank = max(len(sample.prompt_token_ids + sample.token_ids) for sample in samples), self.config.lora.r
        settings = EngineSettings(
            self.base, setup["dtype"], longest + 2, max_num_seqs=len(samples), threads=self.threads, max_lora_rank=rank
        )
        with set_environment(self.scratch, settings):
            from vllm import LLM, SamplingParams
            from vllm.lora.request import LoRARequest

            arguments, on_cpu = build_engine_arguments(settings)
            engine = LLM(**arguments | {"lora_target_modules": None})
            if on_cpu:
                engine.collective_rpc("haloforge_use_dense_lora")
        trainer = ModelTrainer(build_trainer_settings(self.config, self.base, self.threads, None))
        examples = [make_training_example(sample) for sample in samples if sample.id in kept]
        trainer.update(examples[:1], build_raft_update(self.config), Path(self.scratch, "warm"))

        def work() -> str:
            engine.generate(
                [{"prompt_token_ids": list(sample.prompt_token_ids)} for sample in samples],
                [SamplingParams(max_tokens=len(s.token_ids), ignore_eos=True, detokenize=False) for s in samples],
                lora_request=LoRARequest("run", 1, str(self.folder.final(1))),
                use_tqdm=False,
            )
            trainer.update(examples, build_raft_update(self.config), Path(self.scratch, "trained"))
            return f"trained on {len(examples)}"

        return work


def main(way: str, run: str, minutes: str) -> None:
    threads = len(os.sched_getaffinity(0))
    os.environ.update(OMP_NUM_THREADS=str(threads), **THREAD_WAITING)
    with tempfile.TemporaryDirectory() as scratch, contextlib.redirect_stdout(sys.stderr):  # the libraries print too
        peers = Peers(Path(run), threads, scratch)
        for trial, best in tune(getattr(peers, way), peers.list_choices(way), float(minutes)):
            print(json.dumps([trial, best]), file=sys.__stdout__, flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
