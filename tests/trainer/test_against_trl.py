"""The gradient of a GRPO step equals that of TRL's GRPOTrainer, on a tiny random model and the same samples."""

from __future__ import annotations

import random
from dataclasses import replace
from functools import cache

import pytest
import torch
from datasets import Dataset
from peft import PeftModel
from torch.optim.optimizer import register_optimizer_step_pre_hook
from transformers import AutoModelForCausalLM, AutoTokenizer
from trl import GRPOConfig, GRPOTrainer

from haloforge.config import RaftBlock
from haloforge.core.records import Sample, TrainingExample
from haloforge.evaluation.rows import make_sample_row, parse_sample_row
from haloforge.run.loop.training_tasks import make_training_example
from haloforge.run.objectives import grpo
from haloforge.trainer.batches import collate
from haloforge.trainer.model_trainer import ModelTrainer
from haloforge.trainer.plan import UpdatePlan, fit_groups
from haloforge.trainer.predictions import plan_predictions
from haloforge.trainer.settings import TrainerSettings
from tests.support.tiny_models import build_adapter, build_model

pytestmark = pytest.mark.xdist_group("training")

REWARDS = [[1, 0, 0, 0], [1, 1, 0, 1], [0.2, -3, 5, 0], [0, 1, 1, 0]]
SHORT_PROMPT = 2
SHARED_PROMPT = 40
"""Prompts of this many tokens are worth a prefix tree."""


@pytest.fixture(scope="module")
def folders(tmp_path_factory):
    folder = tmp_path_factory.mktemp("grpo")
    base = build_model(folder / "base", spread=0.2)
    return base, build_adapter(base, folder / "adapter")


def load_model(folders):
    base, adapter = folders
    return PeftModel.from_pretrained(AutoModelForCausalLM.from_pretrained(base), adapter, is_trainable=True)


@cache
def draw_examples(folders, prompt_tokens, temperature):
    """Return four samples of each task. The sampler's log-probabilities are off by enough for clipping to act."""
    model = load_model(folders)
    rng = random.Random(0)
    examples = []
    for task, rewards in enumerate(REWARDS):
        prompt = tuple(rng.choices(range(3, 300), k=prompt_tokens))
        for index, advantage in enumerate(grpo.compute_advantages(rewards)):
            answer = tuple(rng.choices(range(3, 300), k=rng.randint(4, 14)))
            with torch.no_grad():
                logits = model(torch.tensor([prompt + answer])).logits[0, len(prompt) - 1 : -1]
            exact = (logits / temperature).log_softmax(-1)[range(len(answer)), answer]
            logprobs = tuple(value + rng.gauss(0, 0.5) for value in exact.tolist())

            sample = Sample(f"1/{task}/{index}", str(task), 1, index, "", prompt, answer, "stop")
            sample = replace(sample, logprobs=logprobs, logprobs_temperature=temperature)
            stored = parse_sample_row(make_sample_row(sample, ""))
            examples.append(make_training_example(stored, advantage))
    return examples


def record_first_gradient(train):
    gradients = []

    def record(optimizer, *_):
        weights = [weight for group in optimizer.param_groups for weight in group["params"]]
        gradients.append(torch.cat([weight.grad.flatten() for weight in weights]))

    with register_optimizer_step_pre_hook(record):
        train()
    return gradients[0]


@cache
def compute_trls_gradient(folders, prompt_tokens, temperature):
    examples = draw_examples(folders, prompt_tokens, temperature)

    class WithGivenSamples(GRPOTrainer):
        def _send_telemetry(self):
            pass

        def _generate_single_turn(self, prompt_ids, *_):
            prompt_ids[:] = [list(example.prompt_token_ids) for example in examples]
            return [list(example.token_ids) for example in examples], None, None

        def _generate_and_score_completions(self, inputs):
            rows = [torch.tensor(example.logprobs) for example in examples]
            sampled = torch.nn.utils.rnn.pad_sequence(rows, batch_first=True)
            return super()._generate_and_score_completions(inputs) | {"old_per_token_logps": sampled}

    base, _ = folders
    arguments = GRPOConfig(
        output_dir=str(base.parent / "trl"),
        per_device_train_batch_size=len(examples),
        num_generations=4,
        max_steps=1,
        max_grad_norm=0,
        temperature=temperature,
        beta=0.0,
        epsilon_high=0.28,
        delta=3.0,
        use_cpu=True,
        bf16=False,
        gradient_checkpointing=False,
        report_to=[],
        save_strategy="no",
        disable_tqdm=True,
    )
    trainer = WithGivenSamples(
        load_model(folders),
        lambda **_: [float(reward) for rewards in REWARDS for reward in rewards],
        arguments,
        Dataset.from_dict({"prompt": ["a", "b", "c", "d"]}),
        processing_class=AutoTokenizer.from_pretrained(base),
    )
    return record_first_gradient(trainer.train)


@pytest.mark.few(2)
@pytest.mark.parametrize(
    ("temperature", "prompt_tokens", "tiles"),
    [(1.0, SHORT_PROMPT, False), (0.7, SHORT_PROMPT, False), (0.7, SHORT_PROMPT, True), (0.7, SHARED_PROMPT, False)],
    ids=["at 1", "at 0.7", "at 0.7, in tiles", "at 0.7, as a prefix tree"],
)
def test_a_grpo_step_has_trls_gradient(folders, tmp_path, temperature, prompt_tokens, tiles):
    base, adapter = folders
    examples = draw_examples(folders, prompt_tokens, temperature)
    loss = grpo.OBJECTIVE.make_loss(RaftBlock())
    plan = fit_groups(examples, UpdatePlan(1e-9, batch_size=4, max_grad_norm=0, loss=loss, always_tiles=tiles))
    trainer = ModelTrainer(TrainerSettings(str(base), dtype="float32", threads=1))
    trainer.start_adapter(adapter)

    ours = record_first_gradient(lambda: trainer.update(examples, plan, tmp_path / "out"))
    theirs = compute_trls_gradient(folders, prompt_tokens, temperature)
    assert (ours - theirs).norm() < 1e-3 * theirs.norm()


def test_a_prefix_tree_merges_equal_tokens_only_if_they_have_one_temperature():
    examples = [TrainingExample("", (1, 2), (3,), temperature=temperature) for temperature in (0.5, 1.0, 0.5)]
    predictions = plan_predictions(None, collate(examples, pad_id=0, packed=False) | {"tree": True})
    assert len(predictions.targets) == 2
    assert predictions.temperatures[predictions.by_label].tolist() == [0.5, 1.0, 0.5]


def test_the_temperature_divides_logits_after_their_soft_cap_also_where_tiles_are_wanted(tmp_path):
    base = build_model(tmp_path / "base", "gemma2", spread=0.2, head_dim=32, final_logit_softcapping=1.0)
    adapter = build_adapter(base, tmp_path / "adapter")
    examples = [TrainingExample("", (5, 6), (7, 8, 9), temperature=0.5)]

    def compute_gradient(tiles):
        trainer = ModelTrainer(TrainerSettings(str(base), dtype="float32", threads=1))
        trainer.start_adapter(adapter)
        plan = UpdatePlan(1e-9, min_steps=1, max_grad_norm=0, always_tiles=tiles)
        return record_first_gradient(lambda: trainer.update(examples, plan, tmp_path / f"tiles-{tiles}"))

    assert torch.allclose(compute_gradient(tiles=True), compute_gradient(tiles=False), atol=1e-5)
