"""GRPO by TRL with haloforge's judge as the reward: a small model learns to write C programs that pass their tests.

    python -m examples.trl_grpo                                     # the demo's model and tasks
    python -m examples.trl_grpo MODEL prompts.jsonl held_out.jsonl  # your own

Prints the share of held-out tasks that are solved, before and after. Runs on a CPU.
"""

from __future__ import annotations

import sys

from datasets import Dataset
from trl import GRPOConfig, GRPOTrainer

from examples.demo_model import demo
from haloforge.rewards import load_rows, make_code_reward

SETTINGS = GRPOConfig(
    output_dir="runs/trl-grpo",
    max_steps=40,
    learning_rate=3e-4,  # for a model of 1.9 M parameters; one of billions wants a hundredth of it
    per_device_train_batch_size=64,
    num_generations=8,
    max_completion_length=64,
    per_device_eval_batch_size=60,
    num_generations_eval=1,
    logging_steps=5,
    save_strategy="no",
    report_to="none",
    use_cpu=True,
    bf16=False,
)


def main(model: str, prompts: str, held_out: str) -> tuple[float, float]:
    """The share of held-out answers that pass their tests, before and after the training."""
    trainer = GRPOTrainer(
        model,
        reward_funcs=make_code_reward("execution"),
        args=SETTINGS,
        train_dataset=Dataset.from_list(load_rows(prompts)),
        eval_dataset=Dataset.from_list(load_rows(held_out)),
    )
    before = trainer.evaluate()["eval_solved"]
    trainer.train()
    after = trainer.evaluate()["eval_solved"]
    print(f"{held_out}: {before:.0%} solved before, {after:.0%} after")
    return before, after


if __name__ == "__main__":
    main(*(sys.argv[1:] or demo()))
