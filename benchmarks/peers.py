"""One cycle's work without haloforge's loop, for bench_peers: `python -m benchmarks.peers WAY RUN THREADS BATCH …`.

Each way has the model, tasks, samples, adapter and batch of that finished run, and haloforge's verifiers in a thread
pool. It prints its seconds for each BATCH, the samples that are drawn at once. Loading is not timed.
"""

from __future__ import annotations

import json
import os
import sys
import tempfile
import time
from functools import cached_property
from pathlib import Path
from typing import Any

from benchmarks.learning.answers import read_run
from haloforge.engine.launch import build_engine_arguments, set_environment
from haloforge.engine.settings import EngineSettings
from haloforge.processes.tuning import THREAD_WAITING
from haloforge.rewards import load_rows, make_code_reward
from haloforge.run.folders.run import parse_sample_row
from haloforge.run.loop.sampling import make_training_example
from haloforge.trainer import Learner
from haloforge.trainer.settings import build_learner_settings, build_raft_update


class Peers:
    def __init__(self, run: Path, threads: int, scratch: str) -> None:
        self.folder, self.config = read_run(run)
        self.base, self.threads, self.scratch = self.folder.statistics["run"]["base"], threads, scratch
        system = [{"role": "system", "content": text} for text in [self.config.generation.system_prompt] if text]
        self.rows = [row | {"prompt": [*system, *row["prompt"]]} for row in load_rows(str(self.config.prompts))]

    @cached_property
    def _shared(self) -> dict[str, Any]:
        """Of TRL's two configs."""
        import torch

        return {
            **{"output_dir": self.scratch, "num_train_epochs": 1, "learning_rate": self.config.training.learning_rate},
            **{"save_strategy": "no", "report_to": "none", "disable_tqdm": True, "logging_strategy": "no"},
            **{"gradient_checkpointing": False, "bf16": False, "use_cpu": not torch.cuda.is_available()},
            "per_device_train_batch_size": self.config.training.batch_size,
        }

    def _load(self) -> Any:
        from peft import LoraConfig, get_peft_model
        from transformers import AutoModelForCausalLM

        model = AutoModelForCausalLM.from_pretrained(self.base, dtype=self.config.generation.dtype)
        lora = LoraConfig(r=self.config.lora.r, lora_alpha=self.config.lora.alpha, target_modules="all-linear")
        lora.task_type = "CAUSAL_LM"
        return get_peft_model(model, lora, autocast_adapter_dtype=False)  # in the base's dtype, which is quicker

    def grpo(self, batch: int, **more: Any) -> float:
        from datasets import Dataset
        from trl import GRPOConfig, GRPOTrainer

        arguments = GRPOConfig(
            **self._shared,
            gradient_accumulation_steps=batch // self.config.training.batch_size,
            num_generations=self.config.raft.samples_per_prompt,
            temperature=self.config.generation.temperature,
            max_completion_length=self.config.generation.max_new_tokens,
            **more,
        )
        trainer = GRPOTrainer(self._load(), make_code_reward(cache=False), arguments, Dataset.from_list(self.rows))
        began = time.monotonic()
        trainer.train()
        return time.monotonic() - began

    def grpo_vllm(self, batch: int) -> float:
        return self.grpo(batch, use_vllm=True, vllm_mode="colocate", vllm_max_model_length=256)

    def generate_and_sft(self, batch: int) -> float:
        from datasets import Dataset
        from transformers import AutoTokenizer
        from trl import SFTConfig, SFTTrainer

        model, tokenizer = self._load(), AutoTokenizer.from_pretrained(self.base, padding_side="left")
        rows = [row for row in self.rows for _ in range(self.config.raft.samples_per_prompt)]
        generation, reward, texts = self.config.generation, make_code_reward(cache=False), []
        sampling = {"do_sample": True, "top_k": 0, "temperature": generation.temperature}
        began = time.monotonic()
        for at in range(0, len(rows), batch):
            prompts = [row["prompt"] for row in rows[at : at + batch]]
            ids = tokenizer.apply_chat_template(prompts, add_generation_prompt=True, padding=True, return_tensors="pt")
            drawn = model.generate(**ids.to(model.device), **sampling, max_new_tokens=generation.max_new_tokens)
            texts += tokenizer.batch_decode(drawn[:, ids["input_ids"].shape[1] :], skip_special_tokens=True)
        columns: dict[str, Any] = {name: [row[name] for row in rows] for name in rows[0]}
        rewards = reward(prompts=columns.pop("prompt"), completions=texts, **columns)
        kept = {
            (row["id"], text): {"prompt": row["prompt"], "completion": [{"role": "assistant", "content": text}]}
            for row, text, earned in zip(rows, texts, rewards, strict=True)
            if earned == 1
        }
        data = Dataset.from_list(list(kept.values()))
        SFTTrainer(model, SFTConfig(**self._shared), train_dataset=data, processing_class=tokenizer).train()
        return time.monotonic() - began

    def limit(self, batch: int) -> float:
        """The run's own tokens through vLLM with its adapter, and its kept samples through the trainer; no verifier."""
        samples = [parse_sample_row(row) for row in self.folder.rows(1, "samples").read()]
        kept = {row["id"] for row in self.folder.rows(1, "kept").read()}
        longest = max(len(sample.prompt_token_ids + sample.token_ids) for sample in samples)
        dtype: Any = self.config.generation.dtype
        settings = EngineSettings(self.base, dtype, longest + 2, batch, self.threads, max_lora_rank=self.config.lora.r)
        with set_environment(self.scratch, settings):
            from vllm import LLM, SamplingParams
            from vllm.lora.request import LoRARequest

            arguments, on_cpu = build_engine_arguments(settings)
            engine = LLM(**arguments | {"lora_target_modules": None})
            if on_cpu:
                engine.collective_rpc("haloforge_use_dense_lora")
        learner = Learner(build_learner_settings(self.config, self.base, self.threads, None))
        examples = [make_training_example(sample) for sample in samples if sample.id in kept]
        learner.update(examples[:1], build_raft_update(self.config), Path(self.scratch, "warm"))
        began = time.monotonic()
        engine.generate(
            [{"prompt_token_ids": list(sample.prompt_token_ids)} for sample in samples],
            [SamplingParams(max_tokens=len(s.token_ids), ignore_eos=True, detokenize=False) for s in samples],
            lora_request=LoRARequest("run", 1, str(self.folder.final(1))),
            use_tqdm=False,
        )
        learner.update(examples, build_raft_update(self.config), Path(self.scratch, "trained"))
        return time.monotonic() - began


def main(way: str, run: str, threads: str, *batches: str) -> None:
    os.environ.update(OMP_NUM_THREADS=threads, **THREAD_WAITING)
    with tempfile.TemporaryDirectory() as scratch:
        work = getattr(Peers(Path(run), int(threads), scratch), way)
        print(json.dumps({batch: work(int(batch)) for batch in batches}))


if __name__ == "__main__":
    main(*sys.argv[1:])
