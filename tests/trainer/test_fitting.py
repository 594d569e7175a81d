"""What a GPU does differently, as far as a processor can show it: packing, memory that runs out, accumulated losses."""

from __future__ import annotations

import pickle
import re
import tempfile
from dataclasses import replace

import pytest

from haloforge.core.errors import RunStopped
from haloforge.core.records import TrainingExample
from haloforge.model.shape import read_model_shape
from haloforge.trainer.batches import Collator, collate, count_samples, split_batch
from haloforge.trainer.loading import list_missing_kernels
from haloforge.trainer.model_trainer import ModelTrainer
from haloforge.trainer.sft import SftJob, run_sft
from tests.support.architectures import EXPERTS, GATED_DELTA, GPT_OSS, GRANITE
from tests.support.tiny_models import build_model
from tests.support.training import PLAN, adapter_tensors, examples, flat, settings, sft_rows

pytestmark = pytest.mark.xdist_group("training")

STEADY = replace(PLAN, min_steps=0, warmup_ratio=0.0)


@pytest.fixture(scope="module")
def base(tmp_path_factory):
    return build_model(tmp_path_factory.mktemp("qwen2"))


@pytest.fixture
def room_for(monkeypatch):
    """Let memory run out where a pass has more tokens: in the forward pass, or in the middle of the backward pass."""
    import torch
    from transformers import Qwen2Model

    whole = Qwen2Model.forward

    def limit(tokens: int, backward: bool = False, scoring: bool = False) -> None:
        def forward(self, input_ids=None, **others):
            def run_out(_gradient=None):
                if backward:
                    hook.remove()
                raise torch.OutOfMemoryError("out of memory")

            outputs = whole(self, input_ids=input_ids, **others)
            if input_ids.numel() > tokens and self.training != scoring:
                if not backward:
                    run_out()
                # The second layer's gradients are there by then, and the first one's are not.
                hook = self.layers[0].mlp.down_proj.lora_B["default"].weight.register_hook(run_out)
            return outputs

        monkeypatch.setattr(Qwen2Model, "forward", forward)

    return limit


# ── packing ─────────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.few(3)
@pytest.mark.parametrize(
    ("kind", "more", "apart"),
    [
        ("mistral", {"sliding_window": 8}, True),
        ("falcon", {}, False),
        ("gpt_oss", GPT_OSS, False),
        ("granitemoehybrid", GRANITE, False),
        ("qwen3_moe", EXPERTS, True),
        ("qwen3_5_text", GATED_DELTA, False),
        ("lfm2", {"layer_types": ["conv", "full_attention"]}, False),
    ],
)
def test_samples_share_a_row_only_in_models_where_they_do_not_see_each_other(kind, more, apart, tmp_path):
    import torch

    trainer, kept = ModelTrainer(settings(build_model(tmp_path / kind, kind, **more), lora_r=2)), examples(2, prompt=20)
    with torch.no_grad():
        alone = trainer._model(**{"input_ids": collate(kept[1:], 0, packed=True)["input_ids"]}).logits[0]
        packed = collate(kept, 0, packed=True)
        del packed["labels"]
        behind = trainer._model(**packed, use_cache=False).logits[0, -len(alone) :]
    assert bool((alone - behind).abs().max() < 1e-4) == apart
    report = trainer.update(kept, replace(STEADY, packing=True), tmp_path / "a")
    assert [notice.split(":")[0] for notice in report.notices] == ([] if apart else ["packing is off"])
    assert trainer.update(kept, replace(STEADY, packing="auto"), tmp_path / "a").notices == ()


def test_a_batch_can_be_sent_to_the_processes_that_load_data():
    kept = examples(4)
    for packed in (False, True):
        sent = pickle.loads(pickle.dumps(Collator(kept, 0, packed)))([{"batch": [2, 0]}])
        here = collate([kept[2], kept[0]], 0, packed)
        assert sent.keys() == here.keys()
        assert all((sent[name] == here[name]).all() for name in here)


# ── accumulated losses ──────────────────────────────────────────────────────────────────────────────────────────────


def test_a_loss_counts_once_however_many_batches_a_step_has(base, tmp_path):
    trainer, kept = ModelTrainer(settings(base)), examples(8)
    trainer._base.accepts_loss_kwargs = False  # as Gemma 4 says of its own loss
    rows: list[dict[str, float]] = []
    plan = replace(STEADY, batch_size=1, gradient_accumulation_steps=8, logging_steps=1)
    report = trainer.update(kept, plan, tmp_path / "a", rows.append)
    assert [row["train_loss"] for row in rows] == pytest.approx([report.loss_before], rel=1e-3)


# ── passes on a GPU ─────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.fixture
def free_memory(monkeypatch):
    """Make trainers treat the CPU as a GPU with so many free bytes, and record the passes that they make."""
    from transformers import Qwen2Model

    whole, passes = Qwen2Model.forward, []

    def forward(self, input_ids=None, **others):
        passes.extend([(input_ids.numel(), self.gradient_checkpointing)] * self.training)
        return whole(self, input_ids=input_ids, **others)

    def give(size):
        monkeypatch.setattr("haloforge.trainer.batch_plan._is_on_gpu", lambda _: True)
        monkeypatch.setattr("haloforge.trainer.batch_plan.measure_free_gpu_bytes", lambda _: size)
        monkeypatch.setattr(Qwen2Model, "forward", forward)
        passes.clear()
        return passes

    return give


@pytest.mark.few(1)
@pytest.mark.parametrize("packing", [False, True])
def test_passes_are_as_large_as_the_memory_and_recompute_only_where_it_is_small(base, tmp_path, free_memory, packing):
    kept, plan = examples(24), replace(STEADY, batch_size=2, gradient_accumulation_steps=6, packing=packing)
    plain = ModelTrainer(settings(base))
    plain.update(kept, plan, tmp_path / "a")
    fixed = 12 * (4096 * 384 + sum(tensor.numel() for tensor in adapter_tensors(plain).values()))
    for size, recomputes in ((2**30, False), (fixed + 2 * read_model_shape(base).activations(70, True), True)):
        passes, trainer = free_memory(size), ModelTrainer(settings(base, gradient_checkpointing="auto"))
        assert trainer.update(kept, plan, tmp_path / "b").optimizer_steps == 2
        assert {way for _, way in passes} == {recomputes}
        assert 2 * 21 < max(passes)[0] <= 70 if recomputes else len(passes) == 2
        assert flat(trainer.score(kept)) == pytest.approx(flat(plain.score(kept)), abs=1e-3)


def test_a_cpu_splits_a_batch_whose_activations_are_too_large_and_learns_the_same(base, tmp_path, monkeypatch):
    from haloforge.trainer import batch_plan, memory

    kept, plan = [TrainingExample("", (n,) * 5, (n,) * 15) for n in range(5, 13)], replace(STEADY, batch_size=4)
    plain, small = ModelTrainer(settings(base)), ModelTrainer(settings(base))
    plain.update(kept, plan, tmp_path / "a")
    split, pieces = memory.split_batch, []
    monkeypatch.setattr(memory, "split_batch", lambda *given: pieces.extend(split(*given)) or split(*given))
    monkeypatch.setattr(batch_plan, "CPU_PASS_BYTES", read_model_shape(base).activations(45, False))
    small.update(kept, plan, tmp_path / "b")
    assert {piece["input_ids"].numel() for piece in pieces} == {40}
    assert flat(small.score(kept)) == pytest.approx(flat(plain.score(kept)), abs=1e-3)


def test_a_cpu_computes_the_schemas_before_different_requests_once_although_they_fill_a_pass(
    base, tmp_path, monkeypatch
):
    from haloforge.trainer import batch_plan, memory

    schemas = (4,) * 100
    kept = [TrainingExample("", (*schemas, n, n), (n,) * 3) for n in range(5, 9)]
    split, pieces = memory.split_batch, []
    monkeypatch.setattr(memory, "split_batch", lambda *given: pieces.extend(split(*given)) or split(*given))
    monkeypatch.setattr(batch_plan, "CPU_PASS_BYTES", read_model_shape(base).activations(45, False))
    ModelTrainer(settings(base)).update(kept, replace(STEADY, batch_size=4, epochs=1), tmp_path / "a")
    assert [len(piece["input_ids"]) for piece in pieces] == [4]


def test_packed_samples_get_causal_attention_each_and_no_mask_over_the_row(base, tmp_path, free_memory, monkeypatch):
    from torch.nn import functional

    attend, calls = functional.scaled_dot_product_attention, []

    def record(query, key, value, attn_mask=None, **options):
        calls.append((key.shape[2], attn_mask is None))
        return attend(query, key, value, attn_mask, **options)

    monkeypatch.setattr(functional, "scaled_dot_product_attention", record)
    passes, kept = free_memory(2**30), [TrainingExample("", (n,) * 20, (n,) * 130) for n in range(5, 9)]
    ModelTrainer(settings(base)).update(kept, replace(STEADY, batch_size=4, packing=True), tmp_path / "a")
    assert len(passes) == 1
    assert max(calls)[0] <= 150
    assert {is_causal for keys, is_causal in calls if keys > 100} == {True}


def test_where_the_estimate_was_too_hopeful_activations_are_recomputed_first(base, tmp_path, free_memory, monkeypatch):
    import torch
    from transformers import Qwen2Model

    passes, counted = free_memory(2**30), Qwen2Model.forward

    def forward(self, **inputs):
        if self.training and not self.gradient_checkpointing:
            raise torch.OutOfMemoryError("out of memory")
        return counted(self, **inputs)

    monkeypatch.setattr(Qwen2Model, "forward", forward)
    plan = replace(STEADY, batch_size=2, gradient_accumulation_steps=4)
    ModelTrainer(settings(base, gradient_checkpointing="auto")).update(examples(8), plan, tmp_path / "a")
    assert [way for _, way in passes] == [True]


def test_on_a_gpu_the_adapter_computes_in_bf16_and_keeps_its_weights_in_float32(base, tmp_path, free_memory):
    free_memory(2**30)
    trainer, seen = ModelTrainer(settings(base, dtype="bfloat16", gradient_checkpointing=True)), set()
    assert trainer._probes.can_use_tree(1)  # the probe's few tokens are not what is watched
    layer = trainer._base.model.layers[0].mlp.up_proj.lora_A["default"]
    layer.register_forward_hook(lambda _, inputs, output: seen.add(f"{inputs[0].dtype} {output.dtype}"))
    report = trainer.update(examples(8), PLAN, tmp_path / "a")
    assert seen == {"torch.bfloat16 torch.bfloat16"}
    assert {str(tensor.dtype) for tensor in adapter_tensors(trainer).values()} == {"torch.float32"}
    assert report.loss_after < report.loss_before


def test_layers_that_would_train_on_reference_kernels_are_named_on_a_gpu(base, tmp_path):
    hybrid = build_model(tmp_path, "qwen3_5_text", **GATED_DELTA)
    assert "pip install flash-linear-attention" in list_missing_kernels(settings(hybrid, on_gpu=True))[0]
    assert list_missing_kernels(settings(hybrid)) == list_missing_kernels(settings(base, on_gpu=True)) == []


# ── memory ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_batch_in_pieces_has_the_same_samples():
    kept = examples(5)
    for packed in (False, True):
        batch = collate(kept, 0, packed)
        assert count_samples(batch) == 5
        for size in (1, 2, 5):
            expected = [collate(kept[i : i + size], 0, packed) for i in range(0, 5, size)]
            for piece, one in zip(split_batch(batch, size), expected, strict=True):
                assert piece.keys() == one.keys()
                assert all(piece[name].tolist() == one[name].tolist() for name in one)


@pytest.mark.few(1)
@pytest.mark.parametrize("packing", [False, True])
@pytest.mark.parametrize("backward", [False, True])
def test_where_memory_runs_out_the_same_steps_are_done_with_smaller_batches(
    base, tmp_path, room_for, packing, backward
):
    # Some of the batches fit, so that the one which does not comes in the middle of a step.
    kept, plan = examples(24), replace(STEADY, batch_size=4, gradient_accumulation_steps=3, packing=packing)
    undisturbed, short = ModelTrainer(settings(base)), ModelTrainer(settings(base))
    wanted = undisturbed.update(kept, plan, tmp_path / "a")
    room_for(44, backward)
    report = short.update(kept, plan, tmp_path / "b")
    assert report.optimizer_steps == wanted.optimizer_steps == 2
    assert flat(short.score(kept)) == pytest.approx(flat(undisturbed.score(kept)), abs=2e-3)
    assert wanted.notices == ()
    (notice,) = report.notices
    assert re.match(r"batch_size 4 → (2|1), gradient_accumulation_steps 3 → (6|12): the memory was too small", notice)


def test_a_sample_too_long_for_the_memory_stops_the_run_with_a_setting_that_fits(base, tmp_path, room_for, monkeypatch):
    from haloforge.actors.trainer import TrainerActor

    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))  # an actor changes it for its process
    monkeypatch.setattr("haloforge.actors.trainer.leash.kill_at_exit", lambda *_, **__: None)  # the folder is pytest's
    actor = TrainerActor(settings(base))
    actor._trainer = ModelTrainer(settings(base))
    before = adapter_tensors(actor._trainer)
    long = TrainingExample("long", (5,) * 40, (6, 7) * 80)
    room_for(128)
    with pytest.raises(RunStopped, match="one sample of 200 tokens") as stopped:
        actor.update([long, *examples(3)], STEADY, 1)
    found = re.search(r"generation\.max_new_tokens: (\d+) .*hardware\.gradient_checkpointing: true", str(stopped.value))
    assert found
    assert 128 - 40 - 200 / 32 <= int(found[1]) <= 128 - 40
    after = adapter_tensors(actor._trainer)
    assert all((after[name] == before[name]).all() for name in before)
    assert actor._trainer.update(examples(3), STEADY, tmp_path / "a").optimizer_steps == 1

    job = SftJob(settings(base, gradient_checkpointing=True), sft_rows(4), STEADY)
    room_for(8)
    with pytest.raises(RunStopped, match=r"data\.max_seq_length: [78] \(a sample") as stopped:
        run_sft(job, tmp_path)
    assert "gradient_checkpointing" not in str(stopped.value)


def test_scoring_takes_fewer_sequences_at_once_where_memory_runs_out(base, room_for):
    kept, trainer = examples(9), ModelTrainer(settings(base))
    whole = trainer.score(kept)
    room_for(30, scoring=True)
    assert flat(trainer.score(kept)) == pytest.approx(flat(whole), abs=1e-5)


def test_a_trainer_with_a_planned_gpu_and_none_that_torch_can_use_says_so(base):
    import torch

    if torch.cuda.is_available():
        pytest.skip("there is a GPU")
    with pytest.raises(
        RunStopped, match=r"given a GPU, but torch .* finds none.*requirements/cuda.txt.*placement: cpu"
    ):
        ModelTrainer(settings(base, on_gpu=True))


def test_trl_reports_no_trainer_of_ours(base, tmp_path, monkeypatch):
    from trl.trainer import base_trainer

    sent = []
    monkeypatch.setattr(base_trainer, "send_telemetry", lambda *args, **words: sent.append(words))
    monkeypatch.delenv("CI", raising=False)
    ModelTrainer(settings(base)).update(examples(4), PLAN, tmp_path)
    assert sent == []
