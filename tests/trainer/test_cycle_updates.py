"""Several updates per cycle by the real trainer, on tiny random models."""

from __future__ import annotations

import math
from dataclasses import replace

import pytest
import torch
from safetensors.torch import load_file

from haloforge.core.records import TrainingExample
from haloforge.trainer.callbacks import ContinuedSteps
from haloforge.trainer.loss import ClippedPolicyGradient
from haloforge.trainer.model_trainer import ModelTrainer
from haloforge.trainer.plan import CyclePart, UpdatePlan, fit_groups, order_whole_groups, plan_part, plan_steps
from tests.support.tiny_models import build_model
from tests.support.training import examples, flat, settings

pytestmark = pytest.mark.xdist_group("training")

CLIPPED = ClippedPolicyGradient(low=0.8, high=1.28, cap=3.0)
WHOLE = UpdatePlan(learning_rate=5e-3, batch_size=4, min_steps=8, seed=3, logging_steps=1)


@pytest.fixture(scope="module")
def base(tmp_path_factory):
    return build_model(tmp_path_factory.mktemp("qwen2"))


def train(trainer, number, out, rows=None):
    rows = rows or examples(8, seed=number)
    return trainer.update(rows, plan_part(WHOLE, CyclePart(number, 4)), out, lambda row: None)


def test_a_trainer_restored_within_a_cycle_continues_to_the_same_bytes(base, tmp_path):
    def weights(name):
        return (tmp_path / name / "adapter_model.safetensors").read_bytes()

    through = ModelTrainer(settings(base))
    for number in (1, 2, 3):
        report = train(through, number, tmp_path / f"through-{number}")
    assert report.optimizer_steps == 2
    again = ModelTrainer(settings(base))
    again.restore(tmp_path / "through-2", None)
    assert train(again, 3, tmp_path / "again").weight_change == report.weight_change
    assert weights("again") == weights("through-3")
    again.restore(tmp_path / "through-2", None)
    again.optimizer_state = None
    train(again, 3, tmp_path / "forgetful")
    assert weights("forgetful") != weights("through-3"), "the optimizer's state matters"


GENTLE = replace(WHOLE, min_steps=0, keeps_optimizer=True, optimizer_warmup_steps=4, average_steps=2)


def test_warm_up_optimizer_and_average_go_on_across_cycles_and_restores(base, tmp_path):
    trainer, log, weights = ModelTrainer(settings(base)), [], []
    for step, number in enumerate((1, 2, 3, 1, 2, 3, 1)):
        if step == 6:
            (trainer := ModelTrainer(settings(base))).restore(tmp_path / "5", None)
        trainer.update(
            examples(4, seed=step), plan_part(GENTLE, CyclePart(number, 3)), tmp_path / str(step), log.append
        )
        weights.append(load_file(tmp_path / str(step) / "adapter_model.safetensors"))
    assert [row["learning_rate"] / 5e-3 for row in log] == pytest.approx([0.25, 0.5, 0.75, 1, 1, 1, 1])
    for name, average in load_file(tmp_path / "6/average/adapter_model.safetensors").items():
        wanted = 0
        for share, step in zip((1, 4 / 5, 4 / 6, 4 / 7, 1 / 2, 1 / 2, 1 / 2), weights, strict=True):
            wanted = (1 - share) * wanted + share * step[name]
        assert torch.allclose(average, wanted, atol=1e-6)
    assert (tmp_path / "6/average/adapter_config.json").read_text() == (tmp_path / "6/adapter_config.json").read_text()


def test_the_average_stays_on_the_device_from_step_to_step():
    """The meta device stands in for a GPU. Its tensors have no values, so a copy to RAM would raise an error."""
    layer = torch.nn.Linear(2, 2, bias=False, device="meta")
    steps = ContinuedSteps(GENTLE, 3, {"weight": torch.ones(2, 2)}, layer.weight.device)
    for _ in range(2):
        steps.on_step_end(None, None, None, model=layer)
    assert steps._average["weight"].is_meta


def test_an_optimizer_that_a_gpu_has_saved_is_continued_on_a_cpu(base, tmp_path, monkeypatch):
    through = ModelTrainer(settings(base))
    with monkeypatch.context() as on_gpu:
        on_gpu.setattr(torch.serialization, "location_tag", lambda storage: "cuda:0")
        train(through, 1, tmp_path / "first")
    assert b"cuda:0" in (tmp_path / "first/optimizer.pt").read_bytes()
    train(through, 2, tmp_path / "through")

    resumed = ModelTrainer(settings(base))
    resumed.restore(tmp_path / "first", None)
    train(resumed, 2, tmp_path / "resumed")

    weights = [(tmp_path / name / "adapter_model.safetensors").read_bytes() for name in ("through", "resumed")]
    assert weights[0] == weights[1]


def test_the_optimizer_of_a_fine_tunings_checkpoint_is_not_continued(base, tmp_path):
    (trainer := ModelTrainer(settings(base))).save(tmp_path / "checkpoint-9")
    torch.save({"state": {}, "param_groups": [{"lr": 1.0}]}, tmp_path / "checkpoint-9/optimizer.pt")
    trainer.restore(tmp_path / "checkpoint-9", None)
    trainer.update(examples(4), plan_part(GENTLE, CyclePart(1, 3)), tmp_path / "out", (log := []).append)
    assert log[0]["learning_rate"] == 5e-3 / 4


def test_the_ratio_to_the_sampler_stops_wrong_answers_from_being_pushed_down_without_end(base, tmp_path):
    plan, fallen = UpdatePlan(learning_rate=2e-3, batch_size=1, min_steps=0, epochs=30, number=1, loss=CLIPPED), {}
    (row,) = examples(1, seed=5)
    for has_ratio in (False, True):
        trainer = ModelTrainer(settings(base))
        (before,) = trainer.score([row]).logprobs
        trainer.update([replace(row, weight=-1.0, logprobs=before if has_ratio else ())], plan, tmp_path / "out")
        fallen[has_ratio] = sum(before) - sum(trainer.score([row]).logprobs[0])
    assert 0 < fallen[True] < 0.8 * fallen[False]


def test_a_tokens_gradient_is_its_advantage_times_its_ratio_until_it_has_moved_far_enough():
    ratios = torch.tensor([0.5, 1.2, 1.3, 0.7, 0.9, 2.0, 3.5, math.nan])
    logprobs = torch.full((8,), -2.0, requires_grad=True)
    losses = CLIPPED(logprobs, torch.tensor([2.0] * 3 + [-1.0] * 5), -2 - ratios.log())
    losses.total.backward()
    assert losses.clipped == 3
    assert (-logprobs.grad).tolist() == pytest.approx([1.0, 2.4, 0, 0, -0.9, -2.0, 0, -1.0])


def test_samples_with_advantages_train_in_the_step_of_their_prompt():
    sizes = (4, 4, 3, 4, 12, 4, 2, 4, 4, 4, 4)
    rows = [TrainingExample("", (n,), (1,), logprobs=(-1.0,)) for n, size in enumerate(sizes) for _ in range(size)]
    steps = plan_steps(len(rows), fit_groups(rows, replace(WHOLE, batch_size=2)))
    batches = order_whole_groups(rows, steps, seed=1)
    assert len(batches) == steps.steps == 3
    assert sorted(index for batch in batches for index in batch) == [*range(len(rows))]
    assert sum(len({rows[index].prompt_token_ids for index in batch}) for batch in batches) == len(sizes)


def test_tasks_with_one_question_about_different_images_are_groups_of_their_own():
    rows = [TrainingExample("", (7,), (1,), logprobs=(-1.0,), task_id=f"image {n // 4}") for n in range(128)]
    steps = plan_steps(len(rows), fit_groups(rows, WHOLE))
    batches = order_whole_groups(rows, steps, seed=1)
    assert [len({rows[index].task_id for index in batch}) for batch in batches] == [4] * 8


def test_previous_is_what_the_cycle_began_with(base, tmp_path):
    trainer, rows = ModelTrainer(settings(base)), examples(4)
    untrained = flat(trainer.score(rows))
    for number in (1, 2):
        train(trainer, number, tmp_path / "out")
    assert flat(trainer.score(rows, "previous")) == untrained
    served = flat(trainer.score(rows))
    train(trainer, 1, tmp_path / "out")
    assert flat(trainer.score(rows, "previous")) == served


@pytest.mark.parametrize("packing", [False, True])
def test_a_negative_weight_makes_a_sample_less_likely_and_a_weight_of_0_does_nothing(base, tmp_path, packing):
    rows = examples(3, seed=5)
    weighed = [replace(row, weight=weight) for row, weight in zip(rows, (1.0, -1.0, 0.0), strict=True)]
    plan = UpdatePlan(
        learning_rate=2e-3, batch_size=3, min_steps=0, epochs=4, packing=packing, logging_steps=1, number=1
    )
    trainer = ModelTrainer(settings(base))
    before = [sum(scores) for scores in trainer.score(rows).logprobs]
    trainer.update(weighed, plan, tmp_path / "all", lambda row: None)
    after = [sum(scores) for scores in trainer.score(rows).logprobs]
    assert after[0] > before[0]
    assert after[1] < before[1]
    alone = ModelTrainer(settings(base))
    alone.update(
        weighed, replace(plan, batch_size=1, gradient_accumulation_steps=3), tmp_path / "one", lambda row: None
    )
    assert flat(alone.score(rows)) == pytest.approx(flat(trainer.score(rows)), abs=1e-3)


def test_samples_of_different_weight_keep_their_weights_in_the_tiled_loss(base, tmp_path, monkeypatch):
    rows = [replace(row, weight=1.0 if i % 2 else -0.5) for i, row in enumerate(examples(8))]
    together, apart = ModelTrainer(settings(base)), ModelTrainer(settings(base))
    train(together, 1, tmp_path / "together", rows)
    monkeypatch.setattr("haloforge.trainer.trl_internals.DENSE_LOGITS_LIMIT", 0)
    train(apart, 1, tmp_path / "apart", rows)
    assert flat(apart.score(rows)) == pytest.approx(flat(together.score(rows)), abs=1e-4)


@pytest.mark.parametrize("tiles", [False, True])
def test_an_update_reports_its_steps_losses_and_scores_nothing(base, tmp_path, monkeypatch, tiles):
    trainer = ModelTrainer(settings(base))
    rows = examples(4)
    before = trainer.score(rows)
    monkeypatch.setattr(trainer, "score", None)

    # Each of the two steps has all rows.
    plan = UpdatePlan(1e-3, epochs=2, batch_size=4, min_steps=0, number=1, logging_steps=1, always_tiles=tiles)
    log = []
    report = trainer.update(rows, plan, tmp_path / "out", log.append)
    assert (report.loss_before, report.entropy) == pytest.approx((before.mean_loss, before.entropy), rel=1e-4)
    assert report.loss_after == pytest.approx(log[1]["train_loss"], rel=1e-3)
    assert report.loss_after < report.loss_before
