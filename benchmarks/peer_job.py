"""The peer of bench_job: SFT on the references and a cycle of RAFT, as a script of vLLM and TRL as they are released.

It has haloforge's verifiers, repetition rule, recipe and engine sizes. It samples from merged weights, because vLLM's
LoRA on a CPU costs more than a restart, and trains once a stage. It prints a line of JSON after each step.
"""

from __future__ import annotations

import gc
import json
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from haloforge.config import RaftConfig, recipe
from haloforge.core.cpus import count_cpus
from haloforge.engine.launch import build_engine_arguments, set_environment
from haloforge.engine.requests import REPETITION
from haloforge.engine.settings import EngineSettings
from haloforge.judge.tasks.values import Row
from haloforge.rewards import load_rows
from haloforge.rewards.settings import RewardSettings
from haloforge.run.loop.policy import END_OF_BLOCK


class Setup(NamedTuple):
    requests_at_once: int
    samples_per_pass: int
    """More samples in a pass make larger matrix products, but need padding."""


SETUPS = (Setup(256, 4), Setup(128, 2), Setup(64, 1))
KV_CACHE_GIB, MAX_TOKENS = 2, 2048
OWN_ARGUMENTS = ("worker_cls", "worker_extension_cls")
RECIPE = RaftConfig()


@contextmanager
def report(step: str) -> Iterator[dict[str, float]]:
    began, figures = time.monotonic(), dict[str, float]()
    yield figures
    print(json.dumps({"step": step, "seconds": round(time.monotonic() - began)} | figures), flush=True)


class Script:
    def __init__(self, settings: EngineSettings, samples_per_pass: int, scratch: str) -> None:
        self.settings, self.samples_per_pass, self.scratch = settings, samples_per_pass, scratch
        self.model_dir, self.judge = settings.model_dir, RewardSettings(cache=False).get_judge()
        self._start_engine()

    def _start_engine(self) -> None:
        with report("start the engine"):
            from vllm import LLM

            ours, _ = build_engine_arguments(self.settings)
            arguments = {name: value for name, value in ours.items() if name not in OWN_ARGUMENTS}
            self.engine = LLM(**arguments | {"model": self.model_dir})

    def solve(self, step: str, rows: Sequence[Row], **sampling: Any) -> list[Row]:
        """Answer each row once, and return those that pass, with their `completion`."""
        from vllm.sampling_params import RepetitionDetectionParams, SamplingParams

        sampling |= {"repetition_detection": RepetitionDetectionParams(**REPETITION)}
        params = SamplingParams(max_tokens=RECIPE.generation.max_new_tokens, **sampling)
        with report(step) as figures:
            outputs = self.engine.chat([row["prompt"] for row in rows], params, use_tqdm=False)
            answers = [row | {"completion": one.outputs[0].text} for row, one in zip(rows, outputs, strict=True)]
            passed = [
                row for row, result in zip(answers, self.judge.judge_rows(answers), strict=True) if result.success
            ]
            figures.update(solved=len(passed), tokens=sum(len(output.outputs[0].token_ids) for output in outputs))
        return passed

    def learn(self, rows: Sequence[Row], rate: float) -> None:
        self.engine.llm_engine.engine_core.shutdown()
        with report("train") as figures:
            distinct = list({(row["id"], row["completion"]): row for row in rows}.values())
            figures["samples"] = len(distinct)
            self._train_and_merge(distinct, rate)
            gc.collect()
        self._start_engine()

    def _train_and_merge(self, rows: Sequence[Row], rate: float) -> None:
        import torch
        from datasets import Dataset
        from peft import LoraConfig
        from trl import SFTConfig, SFTTrainer

        arguments = SFTConfig(
            self.scratch,
            num_train_epochs=1,
            learning_rate=rate,
            per_device_train_batch_size=self.samples_per_pass,
            gradient_accumulation_steps=RECIPE.training.batch_size // self.samples_per_pass,
            train_sampling_strategy="group_by_length",
            model_init_kwargs={"dtype": self.settings.dtype},
            router_aux_loss_coef=0.0,  # TRL takes Granite 4 for a mixture of experts, and fails
            **{"gradient_checkpointing": False, "bf16": False, "use_cpu": not torch.cuda.is_available()},
            **{"save_strategy": "no", "report_to": "none", "disable_tqdm": True, "logging_strategy": "no"},
        )
        chats = [
            {"prompt": r["prompt"], "completion": [{"role": "assistant", "content": r["completion"]}]} for r in rows
        ]
        lora = LoraConfig("CAUSAL_LM", r=RECIPE.lora.r, lora_alpha=RECIPE.lora.alpha, target_modules="all-linear")
        trainer = SFTTrainer(self.model_dir, arguments, train_dataset=Dataset.from_list(chats), peft_config=lora)
        trainer.train()
        self.model_dir = tempfile.mkdtemp(dir=self.scratch)
        trainer.model.merge_and_unload().save_pretrained(self.model_dir)
        trainer.processing_class.save_pretrained(self.model_dir)

    def run(self, tasks: list[Row], held_out: list[Row]) -> None:
        rate = RECIPE.training.learning_rate
        self.solve("evaluate", held_out, temperature=0)
        if known := [row for row in tasks if row.get("reference")]:
            self.learn([row | {"completion": f"```{row['language']}\n{row['reference']}\n```"} for row in known], rate)
            self.solve("evaluate", held_out, temperature=0)
            rate *= recipe.REFINING_SHARE
        repeated = [row for row in tasks for _ in range(RECIPE.raft.samples_per_prompt)]
        ending = {"stop": END_OF_BLOCK, "include_stop_str_in_output": True}
        if passed := self.solve("sample", repeated, temperature=RECIPE.generation.temperature, **ending):
            self.learn(passed, rate)
            self.solve("evaluate", held_out, temperature=0)
        self.engine.llm_engine.engine_core.shutdown()


def main(model_dir: str, dtype: Any, folder: str, number: str) -> None:
    setup, threads = SETUPS[int(number)], count_cpus()
    sizes: dict[str, Any] = {"max_num_seqs": setup.requests_at_once, "kv_cache_memory_bytes": KV_CACHE_GIB << 30}
    settings = EngineSettings(model_dir, dtype, MAX_TOKENS, threads=threads, lora=False, **sizes)
    tasks, held_out = (list(load_rows(str(Path(folder, f"{name}.jsonl")))) for name in ("train", "test"))
    with tempfile.TemporaryDirectory() as scratch, set_environment(scratch, settings):
        Script(settings, setup.samples_per_pass, scratch).run(tasks, held_out)


if __name__ == "__main__":
    main(*sys.argv[1:])
