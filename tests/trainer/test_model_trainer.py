"""The trainer and SFT on tiny random models: real torch, PEFT and TRL, one thread."""

from __future__ import annotations

import itertools
import json
import random
from dataclasses import replace
from pathlib import Path

import pytest

from haloforge.core.errors import BadInput, LossNotFinite
from haloforge.core.records import TrainingExample
from haloforge.judge.tasks.sft_rows import SftRow
from haloforge.trainer.checkpoints import (
    TrainingStopped,
    get_checkpoint_path,
    parse_step,
    read_eval_history,
    write_progress,
)
from haloforge.trainer.model_trainer import ModelTrainer
from haloforge.trainer.plan import UpdatePlan, order_batches, plan_steps
from haloforge.trainer.schedule import CheckpointSchedule, EvalHistory
from haloforge.trainer.sft import SftJob, run_sft, split_rows
from haloforge.trainer.weights import get_trainable
from tests.support.tiny_models import build_adapter, build_model, edit_adapter
from tests.support.training import PLAN, adapter_tensors, examples, flat, settings, sft_rows

pytestmark = pytest.mark.xdist_group("training")


@pytest.fixture(scope="module")
def base(tmp_path_factory):
    return build_model(tmp_path_factory.mktemp("qwen2"))


def plain_logprobs(model, example: TrainingExample) -> list[float]:
    """One sequence alone, through the model's ordinary forward."""
    import torch

    ids = [*example.prompt_token_ids, *example.token_ids]
    with torch.no_grad():
        table = model(torch.tensor([ids])).logits[0].float().log_softmax(-1)
    start = len(example.prompt_token_ids)
    return [table[i - 1, ids[i]].item() for i in range(start, len(ids))]


def the_bytes(folder: Path) -> dict[str, bytes]:
    return {file.name: file.read_bytes() for file in sorted(folder.iterdir())}


# ── steps ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def walked_steps(n: int, batch: int, accumulation: int, epochs: int) -> int:
    """Optimizer steps counted by walking through the micro-batches."""
    taken = waiting = 0
    for _ in range(epochs):
        left = n
        while left > 0:
            left -= batch
            waiting += 1
            if waiting == accumulation:
                taken, waiting = taken + 1, 0
    return taken + (waiting > 0)


def test_min_steps_takes_accumulation_then_batch_then_epochs_and_no_more_than_needed():
    for n, batch, accumulation, epochs in itertools.product(range(1, 40), (1, 2, 5, 8), (1, 2, 4), (1, 2, 5)):
        plan = UpdatePlan(1e-3, epochs, batch, accumulation, min_steps=8, max_epochs=4, warmup_ratio=0.5)
        got = plan_steps(n, plan)
        case = (n, batch, accumulation, epochs)
        assert got.steps == walked_steps(n, got.batch_size, got.accumulation, got.epochs), case
        assert got.warmup_steps <= got.steps / 10

        # The answer by search: the first in order of preference that has the steps, else everything spent.
        choices = [(batch, a, epochs) for a in range(accumulation, 0, -1)]
        choices += [(b, 1, epochs) for b in range(batch - 1, 0, -1)]
        choices += [(1, 1, e) for e in range(epochs + 1, 5)]
        enough = [c for c in choices if walked_steps(n, *c) >= 8]
        assert (got.batch_size, got.accumulation, got.epochs) == (enough[0] if enough else choices[-1]), case
        changed = (got.batch_size != batch) + (got.accumulation != accumulation) + (got.epochs != epochs)
        assert len(got.notices) == changed + (not enough), case


def test_every_epoch_sees_every_sample_once_in_its_own_order():
    lengths = [random.Random(1).randint(5, 90) for _ in range(37)]
    steps = plan_steps(37, UpdatePlan(1e-3, epochs=3, batch_size=4))
    order = order_batches(lengths, steps, seed=5)
    assert order == order_batches(lengths, steps, seed=5) != order_batches(lengths, steps, seed=6)
    per_epoch = len(order) // 3
    epochs = [[i for batch in order[k * per_epoch : (k + 1) * per_epoch] for i in batch] for k in range(3)]
    assert all(sorted(epoch) == list(range(37)) for epoch in epochs)
    assert epochs[0] != epochs[1]
    assert max(map(len, order)) == 4


# ── the update ──────────────────────────────────────────────────────────────────────────────────────────────────────


def test_an_update_moves_the_weights_and_lowers_the_loss_on_its_samples(base, tmp_path):
    trainer, kept = ModelTrainer(settings(base)), examples(24)
    rows: list[dict[str, float]] = []
    before = adapter_tensors(trainer)
    untouched = {name: p.clone() for name, p in trainer._model.named_parameters() if "lora" not in name}
    report = trainer.update(kept, replace(PLAN, epochs=3, logging_steps=2), tmp_path / "a", rows.append)

    after = adapter_tensors(trainer)
    assert len(after) == 2 * 7 * 2  # A and B of seven projections in two layers
    assert all((after[name] != before[name]).any() for name in after)
    assert all((p == untouched[name]).all() for name, p in trainer._model.named_parameters() if name in untouched)
    moved = sum(((after[n] - before[n]) ** 2).sum().item() for n in after)
    size = sum((t**2).sum().item() for t in before.values())
    assert report.weight_change == pytest.approx((moved / size) ** 0.5, rel=1e-4)

    assert report.loss_after < report.loss_before - 0.1
    assert report.loss_after == pytest.approx(trainer.score(kept).mean_loss, abs=1e-6)
    assert report.loss_before == pytest.approx(trainer.score(kept, "previous").mean_loss, abs=1e-6)
    assert (report.optimizer_steps, report.epochs, report.notices) == (18, 3, ())
    assert report.tokens == sum(len(e.token_ids) for e in kept)
    assert [row["step"] for row in rows] == list(range(2, 19, 2))
    assert all({"train_loss", "learning_rate", "epoch"} <= set(row) for row in rows)
    assert rows[-1]["epoch"] == pytest.approx(3)


def test_few_samples_still_take_min_steps(base, tmp_path):
    trainer = ModelTrainer(settings(base))
    plan = replace(PLAN, batch_size=8, gradient_accumulation_steps=2)
    report = trainer.update(examples(3), plan, tmp_path / "a")
    assert (report.optimizer_steps, report.epochs) == (9, 3)
    assert [notice.split(" ")[0] for notice in report.notices] == [
        "gradient_accumulation_steps",
        "batch_size",
        "epochs",
    ]


def test_eos_is_learned_only_where_it_was_sampled(base, tmp_path):
    prompt, answer = (5, 6, 7), (11, 12, 13)
    ended = TrainingExample("ended", prompt, (*answer, 0))

    def gain(trained: tuple[int, ...]) -> float:
        trainer = ModelTrainer(
            settings(base, method="full")
        )  # an adapter cannot move EOS here: its row is the zero vector
        before = trainer.score([ended]).logprobs[0][-1]
        # Padded beside a longer one, so that pad, which is the same id, stands where EOS would.
        longer = TrainingExample("longer", prompt, (*answer, 20, 21, 22, 23))
        plan = replace(PLAN, batch_size=2, epochs=12)
        trainer.update([TrainingExample("x", prompt, trained), longer], plan, tmp_path / "a")
        return trainer.score([ended]).logprobs[0][-1] - before

    assert gain((*answer, 0)) > 1.0
    assert gain(answer) < 0.0


def test_the_labels_are_the_sampled_tokens_and_nothing_is_truncated(base, tmp_path):
    from haloforge.trainer.batches import collate

    kept = [*examples(5), TrainingExample("long", (4,) * 900, tuple(random.Random(0).choices(range(3, 380), k=1100)))]
    for packed in (False, True):
        batch = collate(kept, pad_id=0, packed=packed)
        labelled = batch["labels"] != -100
        assert batch["labels"][labelled].tolist() == [id for e in kept for id in e.token_ids]
        assert (batch["input_ids"][labelled] == batch["labels"][labelled]).all()
    trainer = ModelTrainer(settings(base))
    assert len(trainer.score(kept).logprobs[-1]) == 1100
    before = trainer.score(kept[-1:]).logprobs[0]
    trainer.update(kept, PLAN, tmp_path / "a")
    after = trainer.score(kept[-1:]).logprobs[0]
    assert sum(after[-50:]) > sum(before[-50:])


def test_packed_samples_give_the_gradients_of_separate_ones(base):
    import torch

    from haloforge.trainer.batches import collate
    from haloforge.trainer.predictions import compute_logits, plan_predictions

    kept = examples(6)
    for attention in ("sdpa", "eager"):
        trainer = ModelTrainer(settings(base, attn_implementation=attention))
        for name, p in get_trainable(trainer._model).items():
            if "lora_B" in name:
                torch.nn.init.normal_(p, std=0.05)

        def gradients(batches, model=trainer._model):
            model.zero_grad()
            for batch in batches:
                predictions = plan_predictions(model, batch)
                logits, targets = compute_logits(model, predictions), predictions.targets
                torch.nn.functional.cross_entropy(logits, targets, reduction="sum").backward()
            return torch.cat([p.grad.flatten().clone() for p in get_trainable(model).values()])

        alone = gradients([collate([e], 0, packed=False) for e in kept])
        packed = gradients([collate(kept, 0, packed=True)])
        padded = gradients([collate(kept, 0, packed=False)])
        scale = alone.abs().max()
        assert (packed - alone).abs().max() < 1e-4 * scale
        assert (padded - alone).abs().max() < 1e-4 * scale
        mixed = collate(kept, 0, packed=True)
        mixed["position_ids"] = torch.arange(mixed["position_ids"].shape[1])[None]  # as if it were one sample
        assert (gradients([mixed]) - alone).abs().max() > 1e-2 * scale


def test_a_packed_update_is_the_unpacked_one(base, tmp_path):
    a, b = ModelTrainer(settings(base)), ModelTrainer(settings(base))
    kept = examples(16)
    a.update(kept, replace(PLAN, packing=True), tmp_path / "a")
    b.update(kept, replace(PLAN, packing=False), tmp_path / "b")
    assert flat(a.score(kept)) == pytest.approx(flat(b.score(kept)), abs=2e-3)


def test_large_vocabularies_take_trls_tiled_loss_with_the_same_result(base, tmp_path, monkeypatch):
    from haloforge.trainer import trl_internals

    kept = examples(16)
    for packing in (False, True):
        dense, tiled = ModelTrainer(settings(base)), ModelTrainer(settings(base))
        dense.update(kept, replace(PLAN, packing=packing), tmp_path / "a")
        with monkeypatch.context() as patch:
            patch.setattr(trl_internals, "DENSE_LOGITS_LIMIT", 0)
            tiled.update(kept, replace(PLAN, packing=packing), tmp_path / "b")
        assert flat(tiled.score(kept)) == pytest.approx(flat(dense.score(kept)), abs=2e-3)


def test_accumulated_micro_batches_are_one_large_batch(base, tmp_path):
    kept, plan = examples(16), replace(PLAN, epochs=2, min_steps=0, warmup_ratio=0.0)
    # One step per epoch either way: the order inside it cannot matter.
    large, small = ModelTrainer(settings(base)), ModelTrainer(settings(base))
    large.update(kept, replace(plan, batch_size=16), tmp_path / "a")
    small.update(kept, replace(plan, batch_size=2, gradient_accumulation_steps=8), tmp_path / "b")
    assert flat(small.score(kept)) == pytest.approx(flat(large.score(kept)), abs=2e-3)


def test_gradient_checkpointing_changes_nothing_but_memory(base, tmp_path):
    kept = examples(8)
    plain, checkpointed = ModelTrainer(settings(base)), ModelTrainer(settings(base, gradient_checkpointing=True))
    for trainer, name in ((plain, "a"), (checkpointed, "b")):
        trainer.update(kept, PLAN, tmp_path / name)
    assert flat(checkpointed.score(kept)) == pytest.approx(flat(plain.score(kept)), abs=1e-5)


def test_a_loss_that_is_not_finite_stops_and_leaves_trainer_and_folder_as_they_were(base, tmp_path):
    import torch

    kept = examples(16)
    trainer = ModelTrainer(settings(base))
    trainer.update(kept, PLAN, tmp_path / "a")
    good, files = adapter_tensors(trainer), the_bytes(tmp_path / "a")
    with pytest.raises(LossNotFinite, match="learning_rate"):
        trainer.update(kept, replace(PLAN, learning_rate=1e30, epochs=4, warmup_ratio=0.0), tmp_path / "a")
    assert all(torch.equal(tensor, good[name]) for name, tensor in adapter_tensors(trainer).items())
    assert the_bytes(tmp_path / "a") == files
    assert trainer.update(kept, PLAN, tmp_path / "b").loss_after > 0


# ── folders ─────────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.few(1)
@pytest.mark.parametrize("architecture", ["qwen2", "llama"])
def test_the_adapters_folder_alone_loads_in_plain_peft_and_scores_like_the_trainer(architecture, tmp_path):
    from peft import PeftModel
    from transformers import AutoModelForCausalLM

    model = build_model(tmp_path / "base", architecture)
    trainer, kept = ModelTrainer(settings(model)), examples(12)
    trainer.update(kept, PLAN, tmp_path / "first")
    report = trainer.update(kept, PLAN, tmp_path / "second")
    assert report.loss_after < report.loss_before

    def plain() -> object:
        return AutoModelForCausalLM.from_pretrained(model).eval()

    config = json.loads((tmp_path / "second" / "adapter_config.json").read_text())
    assert config["base_model_name_or_path"] == str(model)
    rounded = edit_adapter(
        tmp_path / "second", tmp_path / "rounded", lambda tensors: {n: t.bfloat16().float() for n, t in tensors.items()}
    )
    for which, expected in (
        ("served", PeftModel.from_pretrained(plain(), str(rounded)).eval()),
        ("current", PeftModel.from_pretrained(plain(), str(tmp_path / "second")).eval()),
        ("previous", PeftModel.from_pretrained(plain(), str(tmp_path / "first")).eval()),
        ("none", plain()),
    ):
        scores = trainer.score(kept, which)  # type: ignore[arg-type]
        for example, row in zip(kept, scores.logprobs, strict=True):
            assert row == pytest.approx(plain_logprobs(expected, example), abs=1e-4), which
    assert flat(trainer.score(kept, "current")) != flat(trainer.score(kept, "previous"))
    assert flat(trainer.score(kept, "current")) != flat(trainer.score(kept, "served"))
    assert sorted(p.name for p in (tmp_path / "second").iterdir()) == [
        "adapter_config.json",
        "adapter_model.safetensors",
    ]


def test_entropy_is_that_of_the_whole_vocabulary(base):
    import torch
    from transformers import AutoModelForCausalLM

    kept, model = examples(5), AutoModelForCausalLM.from_pretrained(base).eval()
    entropies = []
    for e in kept:
        ids = [*e.prompt_token_ids, *e.token_ids]
        with torch.no_grad():
            rows = torch.distributions.Categorical(logits=model(torch.tensor([ids])).logits[0]).entropy()
        entropies += rows[len(e.prompt_token_ids) - 1 : -1].tolist()
    expected = sum(entropies) / len(entropies)
    assert ModelTrainer(settings(base)).score(kept).entropy == pytest.approx(expected, abs=1e-4)


def test_scoring_in_small_batches_and_blocks_changes_nothing(base, monkeypatch):
    from haloforge.trainer import scoring

    kept, trainer = examples(9), ModelTrainer(settings(base))
    whole = trainer.score(kept, "served")
    vocabulary = trainer._base.config.vocab_size
    for tokens, rows in ((1, 1000), (1, 3), (60, 7), (4096, 1)):
        monkeypatch.setattr(scoring, "BATCH_TOKENS", tokens)
        monkeypatch.setattr(scoring, "BLOCK_LOGITS", rows * vocabulary)
        again = trainer.score(kept, "served")
        assert [len(row) for row in again.logprobs] == [len(e.token_ids) for e in kept]
        assert flat(again) == pytest.approx(flat(whole), abs=1e-5)
        assert (again.entropy, again.rounding) == pytest.approx((whole.entropy, whole.rounding), rel=1e-4)


@pytest.mark.parametrize(
    "changes", [{"lora_dropout": 0.2}, pytest.param({"dtype": "bfloat16"}, marks=pytest.mark.long)], ids=str
)
def test_a_resumed_trainer_goes_on_byte_for_byte_like_an_undisturbed_one(base, tmp_path, changes):
    cycles = [examples(12, seed) for seed in range(3)]
    undisturbed = ModelTrainer(settings(base, **changes))
    for n, kept in enumerate(cycles):
        undisturbed.update(kept, replace(PLAN, seed=n), tmp_path / f"u{n}")
    resumed = ModelTrainer(settings(base, **changes))
    resumed.start_adapter(tmp_path / "u0")
    resumed.update(cycles[1], replace(PLAN, seed=1), tmp_path / "r1")
    resumed = ModelTrainer(settings(base, **changes))
    resumed.start_adapter(tmp_path / "r1")
    resumed.update(cycles[2], replace(PLAN, seed=2), tmp_path / "r2")
    assert the_bytes(tmp_path / "r1") == the_bytes(tmp_path / "u1")
    assert the_bytes(tmp_path / "r2") == the_bytes(tmp_path / "u2")
    assert (
        the_bytes(tmp_path / "u1")["adapter_model.safetensors"]
        != the_bytes(tmp_path / "u0")["adapter_model.safetensors"]
    )


def test_a_fresh_adapter_is_the_same_for_the_same_seed_also_after_another_one(base, tmp_path):
    trainer, kept = ModelTrainer(settings(base)), examples(8)
    fresh = adapter_tensors(trainer)
    trainer.update(kept, PLAN, tmp_path / "a")
    trainer.start_adapter(tmp_path / "a")
    trainer.start_adapter(None)
    assert all((tensor == fresh[name]).all() for name, tensor in adapter_tensors(trainer).items())
    trainer.update(kept, PLAN, tmp_path / "b")
    assert the_bytes(tmp_path / "a") == the_bytes(tmp_path / "b")
    other = adapter_tensors(ModelTrainer(settings(base, seed=1)))
    assert any((tensor != fresh[name]).any() for name, tensor in other.items())


def test_a_foreign_adapter_is_continued_with_its_own_shape(base, tmp_path):
    adapter = build_adapter(base, tmp_path / "sft", rank=4, target_modules=("q_proj", "v_proj"))
    trainer = ModelTrainer(settings(base, lora_r=16))
    trainer.start_adapter(adapter)
    trainer.update(examples(8), PLAN, tmp_path / "a")
    config = json.loads((tmp_path / "a" / "adapter_config.json").read_text())
    assert (config["r"], sorted(config["target_modules"])) == (4, ["q_proj", "v_proj"])


def test_wrong_folders_are_bad_input(base, tmp_path):
    with pytest.raises(BadInput, match="is not a model folder"):
        ModelTrainer(settings(tmp_path / "none"))
    trainer = ModelTrainer(settings(base))
    with pytest.raises(BadInput, match="is not a complete adapter"):
        trainer.start_adapter(tmp_path)
    larger = build_model(tmp_path / "larger", hidden=128)
    with pytest.raises(BadInput, match="does not fit base"):
        trainer.start_adapter(build_adapter(larger, tmp_path / "adapter"))
    trainer.start_adapter(None)
    assert trainer.update(examples(8), PLAN, tmp_path / "a").loss_after > 0


# ── SFT ─────────────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize("dtype", ["float32", pytest.param("bfloat16", marks=pytest.mark.long)])
def test_full_sft_from_a_random_checkpoint_learns_and_reloads_as_it_was(dtype, tmp_path):
    from transformers import AutoConfig, AutoModelForCausalLM

    from haloforge.model.rendering import load_tokenizer, render_prompt, render_text

    model = build_model(tmp_path / "random", dtype=dtype)
    logged: list[dict[str, float]] = []
    plan = UpdatePlan(learning_rate=5e-3, epochs=2, batch_size=4, min_steps=0, scheduler="cosine", logging_steps=5)
    job = SftJob(settings(model, method="full", dtype=dtype), sft_rows(48), plan, validation_split=0.3)
    report = run_sft(job, tmp_path / "out", logged.append)

    assert Path(report.model_dir) == tmp_path / "out" / "final_model"
    assert report.update.loss_after < 0.5 * report.update.loss_before
    assert report.train_rows + report.eval_rows == 48
    assert {tuple(sorted(row)) for row in logged} == {
        ("entropy", "epoch", "grad_norm", "learning_rate", "step", "train_loss")
    }

    # The saved folder stands alone: dtype, tokenizer, and the losses that the report gives.
    assert str(AutoConfig.from_pretrained(report.model_dir).dtype) == f"torch.{dtype}"
    saved = AutoModelForCausalLM.from_pretrained(report.model_dir, dtype="float32").eval()
    tokenizer, (train, _) = load_tokenizer(report.model_dir), split_rows(sft_rows(48), 0.3, plan.seed)
    losses = []
    for row in train:
        prompt, answer = render_prompt(tokenizer, str(row.prompt)), render_text(tokenizer, row.completion)
        losses += plain_logprobs(saved, TrainingExample("", tuple(prompt), tuple(answer)))
    tolerance = 1e-4 if dtype == "float32" else 3e-2
    assert -sum(losses) / len(losses) == pytest.approx(report.update.loss_after, abs=tolerance)


def test_full_training_resumes_from_its_folder_byte_for_byte(base, tmp_path):
    full = settings(base, method="full", dtype="bfloat16")
    undisturbed, kept = ModelTrainer(full), examples(8)
    undisturbed.update(kept, PLAN, tmp_path / "u1")
    undisturbed.update(kept, PLAN, tmp_path / "u2")
    ModelTrainer(replace(full, model_dir=str(tmp_path / "u1"))).update(kept, PLAN, tmp_path / "r2")
    assert the_bytes(tmp_path / "r2")["model.safetensors"] == the_bytes(tmp_path / "u2")["model.safetensors"]


def test_lora_sft_writes_an_adapter_that_a_trainer_continues(base, tmp_path):
    report = run_sft(SftJob(settings(base), sft_rows(16), PLAN), tmp_path)
    assert (report.eval_rows, report.eval_loss) == (0, None)
    trainer = ModelTrainer(settings(base))
    trainer.start_adapter(report.model_dir)
    assert trainer.update(examples(8), PLAN, tmp_path / "a").optimizer_steps == 8


def test_sft_leaves_out_what_is_too_long_and_never_cuts_it(base, tmp_path):
    rows = [*sft_rows(12), SftRow(None, "int " * 400)]
    report = run_sft(SftJob(settings(base), rows, PLAN, max_tokens=60), tmp_path)
    assert (report.train_rows, report.too_long) == (12, 1)
    with pytest.raises(BadInput, match=r"none of \d+ rows is left to train on"):
        run_sft(SftJob(settings(base), rows, PLAN, max_tokens=3), tmp_path)


def test_held_out_prompts_are_never_trained_on():
    rows = sft_rows(50)
    train, held_out = split_rows(rows, 0.3, seed=1)
    assert len({r.prompt for r in held_out}) == 2  # floor(0.3 × 7 prompts)
    assert not {r.prompt for r in train} & {r.prompt for r in held_out}
    assert sorted(map(repr, train + held_out)) == sorted(map(repr, rows))
    assert split_rows(rows, 0.3, seed=1) == (train, held_out)


# ── a training with checkpoints ─────────────────────────────────────────────────────────────────────────────────────


def overfitting() -> list[SftRow]:
    """Answers that nothing foretells: learnt by heart, they make the loss on other prompts rise."""
    words = random.Random(0).choices(["int", "main", "return", "for", "while", "sum"], k=240)
    return [SftRow(f"write {i}", " ".join(words[4 * i : 4 * i + 4])) for i in range(60)]


@pytest.mark.long
@pytest.mark.parametrize(
    ("method", "dtype", "most"),
    [
        ("lora", "bfloat16", 1),
        *((method, "bfloat16", None) for method in ("lora", "full")),
        *((method, "float32", None) for method in ("full", "sparse", "dora")),
    ],
)
def test_a_training_goes_on_from_any_checkpoint_to_the_same_bytes(base, tmp_path, method, dtype, most):
    """From `most` of them, as each takes a training; None: from all."""
    from safetensors.torch import load_file

    learning_rate = 3e-2 if method == "lora" else 1e-2  # so that the loss on other prompts soon rises
    plan = UpdatePlan(*(learning_rate, 12, 4, 2), min_steps=0, scheduler="cosine", warmup_ratio=0.1, logging_steps=3)
    job = SftJob(
        settings(base, method=method, dtype=dtype, lora_dropout=0.1),
        *(overfitting(), plan, 0.2),
        schedule=CheckpointSchedule(save_steps=10, patience=1, min_delta=0.001),
    )
    rows: list[dict[str, float]] = []
    written: list[Path] = []
    report = run_sft(job, tmp_path / "a", rows.append, on_checkpoint=written.append)

    assert [row["step"] for row in rows if "train_loss" in row][:2] == [1, 3]
    measured = {row["step"]: row["eval_loss"] for row in rows if "eval_loss" in row}
    assert report.best_step == min((step for step in measured if step), key=lambda step: measured[step])
    assert report.best_step < report.update.optimizer_steps, "this test wants a best that is not the last"
    assert report.stopped_early
    assert report.update.optimizer_steps < 72  # 12 epochs × ceil(48 rows ÷ 4) ÷ 2
    assert report.start_eval_loss == measured[0]
    assert report.eval_loss == pytest.approx(measured[report.best_step], abs=1e-3 if dtype == "float32" else 2e-2)
    assert {parse_step(path) for path in written} >= {10, report.best_step, report.update.optimizer_steps}

    name = "adapter_model.safetensors" if method in ("lora", "dora") else "model.safetensors"
    kept = load_file(get_checkpoint_path(tmp_path / "a", report.best_step) / name)
    final = load_file(tmp_path / "a/final_model" / name)
    assert final.keys() == kept.keys()
    assert all((final[key] == kept[key].to(final[key].dtype)).all() for key in kept)

    for checkpoint in written[:most]:
        steps = parse_step(checkpoint)
        assert steps
        best = read_eval_history(checkpoint).best
        again: list[dict[str, float]] = []
        resumed = run_sft(
            job,
            tmp_path / f"from-{steps}",
            again.append,
            resume=checkpoint,
            best=get_checkpoint_path(tmp_path / "a", best[0]) if best else None,
        )
        assert the_bytes(tmp_path / f"from-{steps}/final_model") == the_bytes(tmp_path / "a/final_model")
        assert again == [row for row in rows if row["step"] > steps]
        assert replace(resumed.update, seconds=0) == replace(report.update, seconds=0)
        assert (resumed.best_step, resumed.stopped_early) == (report.best_step, True)


@pytest.mark.long
def test_checkpoints_change_nothing_of_what_is_trained(base, tmp_path):
    job = SftJob(settings(base), sft_rows(40), replace(PLAN, epochs=2, min_steps=0))
    run_sft(job, tmp_path / "a")
    run_sft(replace(job, schedule=CheckpointSchedule(save_steps=3)), tmp_path / "b")
    assert the_bytes(tmp_path / "a/final_model") == the_bytes(tmp_path / "b/final_model")


def test_a_training_whose_time_is_up_ends_with_a_measured_and_saved_model(base, tmp_path):
    job = SftJob(
        settings(base), sft_rows(40), replace(PLAN, epochs=2, min_steps=0), 0.3, schedule=CheckpointSchedule(seconds=0)
    )
    report = run_sft(job, tmp_path)
    assert (report.update.optimizer_steps, report.best_step) == (1, 1)
    assert "the time was up after 1 of" in report.update.notices[-1]
    assert sorted(path.name for path in tmp_path.iterdir()) == ["checkpoint-1", "final_model"]


@pytest.mark.few(1)
@pytest.mark.parametrize("ended_by", ["deadline", "request"])
def test_a_training_that_is_ended_between_two_evaluations_goes_on_to_the_bytes_of_an_unbroken_one(
    base, tmp_path, ended_by
):
    # No loss falls by 100, so the second evaluation ends the training. A further one would end it earlier.
    schedule = CheckpointSchedule(eval_steps=3, patience=1, min_delta=100.0)
    job = SftJob(settings(base), sft_rows(40), replace(PLAN, epochs=4, min_steps=0), 0.3, schedule=schedule)
    unbroken = run_sft(job, tmp_path / "unbroken")
    assert unbroken.update.optimizer_steps == 6

    if ended_by == "deadline":
        report = run_sft(replace(job, schedule=replace(schedule, seconds=0)), tmp_path / "ended")
        assert (report.cut_short, report.stopped_early) == (True, False)
    else:
        with pytest.raises(TrainingStopped):
            run_sft(job, tmp_path / "ended", on_start=lambda state: setattr(state, "is_stop_requested", True))
        assert not (tmp_path / "ended/final_model").exists()
    resumed = run_sft(job, tmp_path / "resumed", resume=tmp_path / "ended/checkpoint-1")

    assert not resumed.cut_short
    assert the_bytes(tmp_path / "resumed/final_model") == the_bytes(tmp_path / "unbroken/final_model")


@pytest.mark.parametrize(("decays", "left", "share"), [(True, 0.9, 1.0), (True, 0.1, 0.2), (False, 0.1, 1.0)])
def test_the_learning_rate_falls_towards_a_deadline_if_asked(base, tmp_path, monkeypatch, decays, left, share):
    monkeypatch.setattr("haloforge.trainer.checkpoints.CheckpointState.time_share_left", left)
    plan = replace(PLAN, epochs=1, min_steps=0, scheduler="constant", warmup_ratio=0.0, logging_steps=1)
    schedule, rows = CheckpointSchedule(seconds=3600, deadline_decay=decays), []
    run_sft(SftJob(settings(base), sft_rows(12), plan, schedule=schedule), tmp_path, rows.append)
    assert [row["learning_rate"] for row in rows] == pytest.approx([share * plan.learning_rate] * max(1, len(rows)))


def test_a_checkpoint_of_another_shape_is_bad_input(base, tmp_path):
    job = SftJob(settings(base, method="full"), sft_rows(12), replace(PLAN, min_steps=0), schedule=CheckpointSchedule())
    from safetensors.torch import load_file, save_file

    written: list[Path] = []
    run_sft(job, tmp_path / "a", on_checkpoint=written.append)
    file = written[0] / "model.safetensors"
    save_file({name: t for name, t in load_file(file).items() if "layers.1" not in name}, file, {"format": "pt"})
    write_progress(written[0], EvalHistory())
    with pytest.raises(BadInput, match="weights are not this model's"):
        run_sft(job, tmp_path / "b", resume=written[0])


def test_the_trainers_own_rounding_counts_where_the_engine_is_more_exact(base):
    """Otherwise a correct weight sync can fail its check, as a few uncertain tokens make most of the noise."""
    rounding = {
        dtypes: ModelTrainer(settings(base, dtype=dtypes[0], served_dtype=dtypes[1]))
        .score(examples(4), "served")
        .rounding
        for dtypes in (("bfloat16", "float32"), ("float32", "bfloat16"), ("float32", "float32"))
    }
    assert rounding["bfloat16", "float32"] == pytest.approx(rounding["float32", "bfloat16"], rel=0.1)
    assert rounding["float32", "float32"] < 1e-5 < 1e-3 < rounding["bfloat16", "float32"]


def test_the_rounding_of_logits_is_that_of_two_programs_that_round_by_themselves():
    """The expectation is simulated: in each of two programs, every logit is off by half a unit in its last place."""
    import torch

    from haloforge.trainer.scoring import compute_rounding_variance

    torch.manual_seed(0)
    logits = torch.randn(5, 40) * 6
    targets = torch.tensor([3, 0, 39, 7, 7])
    table = logits.log_softmax(-1)
    said = compute_rounding_variance(logits, table, targets, "bfloat16").sqrt()
    # A bfloat16 has 8 significant bits: the next number after 1.0 is 1 + 2^-7.
    assert torch.tensor(1.0, dtype=torch.bfloat16).nextafter(torch.tensor(2.0, dtype=torch.bfloat16)) == 1 + 2**-7
    units = 2.0 ** (logits.abs().log2().floor() - 7)
    signs = torch.randint(0, 2, (2, 4000, 5, 40)) * 2 - 1
    one, other = (((logits + s * units / 2).log_softmax(-1))[:, torch.arange(5), targets] for s in signs)
    assert torch.allclose((one - other).pow(2).mean(0).sqrt(), said, rtol=0.06)
    exact = compute_rounding_variance(logits, table, targets, "float32").sqrt()
    assert (exact < 1e-5).all()


@pytest.mark.parametrize(("variable", "wanted"), [(None, False), ("0", False), ("1", True), ("yes", True)])
def test_kernels_from_the_hub_are_used_only_on_request(base, monkeypatch, variable, wanted):
    from transformers import PreTrainedModel

    monkeypatch.delenv("USE_HUB_KERNELS", raising=False)
    if variable is not None:
        monkeypatch.setenv("USE_HUB_KERNELS", variable)
    asked = []
    monkeypatch.setattr(PreTrainedModel, "set_use_kernels", lambda model, use, *_, **__: asked.append(use))

    ModelTrainer(settings(base))

    assert asked == [wanted]
