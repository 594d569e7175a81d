"""RAFT in one file: sample programs, verify them, train a LoRA on those that pass, and repeat.

    python -m examples.plain_raft                                # the demo's model and tasks, on a CPU
    python -m examples.plain_raft MODEL train.jsonl test.jsonl   # your own

This is the algorithm of Dong et al. 2023 (arXiv:2304.06767), with a compiler and tests in the place of a reward model.
Read it before haloforge/run/loop/, which takes the same steps, and adds what a whole night needs:

    here                            in haloforge
    `generate`, with transformers   vLLM in a Ray actor, which gets each new adapter by a checked weight sync
    `verify`, in this process       a pool of verifier actors, which begin while the generator still works
    `select`                        the same by default; run/objectives/ also has RLOO and GRPO
    `train`                         a trainer actor, on one or several GPUs
    the last model is the result    validation selects the best checkpoint, and goes back to it after harm
    nothing is stored               every sample and verdict is stored, so a run resumes exactly
"""

from __future__ import annotations

import random
import sys
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass
from itertools import batched
from typing import Any

import torch
from peft import LoraConfig, get_peft_model
from transformers import AutoModelForCausalLM, AutoTokenizer

from examples.demo_model import demo
from haloforge.judge.judge import Judge
from haloforge.rewards import load_rows

CYCLES = 2
"""Passes over the training tasks."""
PROMPTS_PER_UPDATE = 32
"""The model is trained after so many prompts, so later samples come from a model that has learned already."""
SAMPLES_PER_PROMPT = 4
SAMPLES_PER_STEP = 8
TEMPERATURE = 1.0
"""Samples must differ, or a prompt that fails once would always fail, and never teach anything."""
MAX_NEW_TOKENS = 64
LEARNING_RATE = 5e-4
"""This and the length suit the demo's model of two million parameters. Try 2e-4 and 1,024 for a real one."""

Row = dict[str, Any]
"""A task: its `prompt`, as a list of messages, and its tests."""


@dataclass(frozen=True)
class Sample:
    """One answer of the model to one task."""

    task: Row
    prompt_ids: tuple[int, ...]
    answer_ids: tuple[int, ...]
    """Ends with the end token, unless the answer was cut off."""
    text: str
    is_finished: bool


# ── 1. generate ─────────────────────────────────────────────────────────────────────────────────────────────────


@torch.no_grad()
def generate(model: Any, tokenizer: Any, tasks: Sequence[Row], temperature: float) -> list[Sample]:
    """Answer each task once. At temperature 0 the answer is the greedy one."""
    conversations = [task["prompt"] for task in tasks]
    prompts = tokenizer.apply_chat_template(conversations, add_generation_prompt=True, return_dict=False)

    # With padding on the left, all answers begin in the same column.
    batch = tokenizer.pad({"input_ids": prompts}, padding_side="left", return_tensors="pt").to(model.device)
    sampling = {"do_sample": True, "temperature": temperature, "top_k": 0} if temperature else {"do_sample": False}
    model.eval()
    sequences = model.generate(
        **batch, **sampling, max_new_tokens=MAX_NEW_TOKENS, eos_token_id=tokenizer.eos_token_id
    )  # (tasks, prompt + answer)
    answers = sequences[:, batch["input_ids"].shape[1] :].tolist()

    samples = []
    for task, prompt_ids, answer_ids in zip(tasks, prompts, answers, strict=True):
        # Padding follows the end token. That token itself is kept, so that the model learns when to stop.
        is_finished = tokenizer.eos_token_id in answer_ids
        if is_finished:
            answer_ids = answer_ids[: answer_ids.index(tokenizer.eos_token_id) + 1]

        text = tokenizer.decode(answer_ids, skip_special_tokens=True)
        samples.append(Sample(task, tuple(prompt_ids), tuple(answer_ids), text, is_finished))
    return samples


# ── 2. verify ───────────────────────────────────────────────────────────────────────────────────────────────────


def verify(judge: Judge, samples: Sequence[Sample]) -> list[bool]:
    """Tell for each sample whether it passes. The judge finds its program, builds it, and tests it in a sandbox."""
    rows = [sample.task | {"completion": sample.text} for sample in samples]
    return [verdict.success for verdict in judge.judge_rows(rows)]


# ── 3. select ───────────────────────────────────────────────────────────────────────────────────────────────────


def select(samples: Sequence[Sample], passed: Sequence[bool]) -> list[Sample]:
    """Keep each prompt's distinct right answers. This is all that the verifier ever tells the model."""
    kept = {}
    for sample, is_right in zip(samples, passed, strict=True):
        # An answer that was cut off may pass, but it would teach the model not to end.
        if is_right and sample.is_finished:
            # Repeats count once, or the tasks that the model knows best would get most of the training.
            kept[sample.prompt_ids, sample.answer_ids] = sample
    return list(kept.values())


# ── 4. train ────────────────────────────────────────────────────────────────────────────────────────────────────


def compute_loss(model: Any, samples: Sequence[Sample]) -> torch.Tensor:
    """Return the mean of −log p over the tokens of the answers. This is the loss of plain fine-tuning."""
    width = max(len(sample.prompt_ids) + len(sample.answer_ids) for sample in samples)
    tokens = torch.zeros(len(samples), width, dtype=torch.long, device=model.device)  # (samples, width)
    is_answer = torch.zeros_like(tokens, dtype=torch.bool)

    # Padding on the right needs no attention mask, because a token never sees later ones.
    for row, sample in enumerate(samples):
        sequence = sample.prompt_ids + sample.answer_ids
        tokens[row, : len(sequence)] = torch.tensor(sequence)
        is_answer[row, len(sample.prompt_ids) : len(sequence)] = True

    # The logits at one position predict the token at the next.
    logits = model(input_ids=tokens[:, :-1]).logits  # (samples, width − 1, vocabulary)
    targets = tokens[:, 1:]
    counts = is_answer[:, 1:]
    return torch.nn.functional.cross_entropy(logits[counts], targets[counts])


def train(model: Any, optimizer: torch.optim.Optimizer, kept: Sequence[Sample]) -> None:
    """Train on each sample once. The next update brings fresh ones, from the model that this one leaves."""
    model.train()
    for batch in batched(random.sample(kept, len(kept)), SAMPLES_PER_STEP):
        compute_loss(model, batch).backward()
        torch.nn.utils.clip_grad_norm_(model.parameters(), max_norm=1.0)
        optimizer.step()
        optimizer.zero_grad()


# ── the loop ────────────────────────────────────────────────────────────────────────────────────────────────────


def evaluate(model: Any, tokenizer: Any, judge: Judge, tasks: Sequence[Row]) -> float:
    """Return the share of the tasks that the greedy answer solves."""
    passed = []
    for batch in batched(tasks, PROMPTS_PER_UPDATE * SAMPLES_PER_PROMPT):
        passed += verify(judge, generate(model, tokenizer, batch, temperature=0.0))
    return sum(passed) / len(passed)


def main(model_name: str, train_file: str, test_file: str) -> tuple[float, float]:
    """Train, and return the share of the test tasks that is solved before and after."""
    random.seed(0)
    torch.manual_seed(0)
    train_tasks = load_rows(train_file)
    test_tasks = load_rows(test_file)

    # A new LoRA changes nothing yet, so the first samples are the base model's. Only its weights are trained.
    tokenizer = AutoTokenizer.from_pretrained(model_name)
    base = AutoModelForCausalLM.from_pretrained(model_name, dtype=torch.float32)
    model = get_peft_model(base, LoraConfig(r=8, lora_alpha=16, target_modules="all-linear"))
    model.to("cuda" if torch.cuda.is_available() else "cpu")
    optimizer = torch.optim.AdamW(model.parameters(), lr=LEARNING_RATE, weight_decay=0.0)

    with closing(Judge("auto")) as judge:
        before = evaluate(model, tokenizer, judge, test_tasks)

        for cycle in range(1, CYCLES + 1):
            random.shuffle(train_tasks)
            for tasks in batched(train_tasks, PROMPTS_PER_UPDATE):
                samples = generate(model, tokenizer, [*tasks] * SAMPLES_PER_PROMPT, TEMPERATURE)
                passed = verify(judge, samples)
                kept = select(samples, passed)
                train(model, optimizer, kept)
                print(f"cycle {cycle}: {sum(passed)} of {len(samples)} samples pass, {len(kept)} are trained on")

        # The rate on training tasks proves nothing, since the model may only have memorised their answers.
        after = evaluate(model, tokenizer, judge, test_tasks)

    print(f"test tasks solved: {before:.0%} before, {after:.0%} after")
    return before, after


if __name__ == "__main__":
    main(*(sys.argv[1:] or demo()))
