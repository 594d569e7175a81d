"""The fine-tuning methods: what each trains, writes and gives to an engine."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from haloforge.config.blocks import QloraBlock, SparseBlock
from haloforge.core.errors import WeightSyncFailed
from haloforge.core.records import TrainingExample
from haloforge.engine.settings import serves_adapters
from haloforge.engine.sync_check import MergedModel, check_tensors
from haloforge.model.checkpoint import is_whole
from haloforge.model.rendering import render_example
from haloforge.model.weight_files import WeightFiles
from haloforge.trainer.merging import measure_rounding_loss, merge_adapter
from haloforge.trainer.model_trainer import ModelTrainer
from haloforge.trainer.plan import UpdatePlan
from haloforge.trainer.schedule import CheckpointSchedule
from haloforge.trainer.settings import TrainerSettings
from haloforge.trainer.sft import SftJob, run_sft
from tests.support.published_layouts import build_published_model
from tests.support.tiny_models import build_model, build_tokenizer
from tests.support.training import adapter_tensors, flat, settings, sft_rows

pytestmark = pytest.mark.xdist_group("training")

METHODS = ("lora", "qlora", "dora", "sparse", "full")
EXAMPLES = [TrainingExample(str(i), (5, 6, 7 + i), (20, 21, 22, 20 + i)) for i in range(8)]
PLAN = UpdatePlan(learning_rate=3e-3, batch_size=4, min_steps=12, max_epochs=12)


@pytest.fixture(scope="module")
def model(tmp_path_factory):
    return build_model(tmp_path_factory.mktemp("methods") / "model", "llama", hidden=64, intermediate=128)


@pytest.fixture(scope="module")
def stored_in_bf16(tmp_path_factory):
    """As models are on the hub."""
    return build_model(tmp_path_factory.mktemp("methods") / "bf16", "llama", dtype="bfloat16")


def trainer(model, method, **more):
    return ModelTrainer(
        TrainerSettings(str(model), method=method, dtype="float32", lora_r=4, merged=True, threads=1, **more)
    )


@pytest.mark.few(2)
@pytest.mark.parametrize("method", METHODS)
def test_what_a_method_learns_loads_in_plain_transformers_and_goes_on_from_its_folder(method, model, tmp_path):
    import torch
    from peft import PeftModel
    from transformers import AutoModelForCausalLM

    near = 1e-3 if method == "qlora" else 1e-5  # its kernel for scores is another one once a model has been trained
    ours = trainer(model, method)
    start = ours.score(EXAMPLES).mean_loss
    report = ours.update(EXAMPLES, PLAN, tmp_path / "one")
    learnt = ours.score(EXAMPLES)
    assert report.loss_after < 0.9 * start
    assert is_whole(tmp_path / "one")
    assert ours.score(EXAMPLES, "previous").mean_loss == pytest.approx(start, abs=near)

    again = trainer(model, method)
    again.restore(tmp_path / "one", None)
    assert again.score(EXAMPLES).mean_loss == pytest.approx(learnt.mean_loss, abs=near)
    assert again.score(EXAMPLES, "previous").mean_loss == pytest.approx(start, abs=near)
    if method == "qlora":
        return  # its adapter is for the whole base, on which it scores a little differently
    plain = AutoModelForCausalLM.from_pretrained(
        model if (tmp_path / "one/adapter_config.json").exists() else tmp_path / "one"
    )
    if (tmp_path / "one/adapter_config.json").exists():
        plain = PeftModel.from_pretrained(plain, tmp_path / "one")
    ids = torch.tensor([[*EXAMPLES[0].prompt_token_ids, *EXAMPLES[0].token_ids]])
    table = plain.eval()(ids).logits.log_softmax(-1)
    scored = [float(table[0, i - 1, ids[0, i]]) for i in range(3, 7)]
    assert scored == pytest.approx(learnt.logprobs[0], abs=1e-4)


@pytest.mark.parametrize("method", ["lora", "qlora"])
def test_small_steps_move_the_whole_adapter_and_its_file_has_them(method, model, tmp_path):
    from safetensors.torch import load_file

    ours = trainer(model, method)
    few = UpdatePlan(learning_rate=5e-5, batch_size=2, min_steps=8)
    ours.update(EXAMPLES, few, tmp_path / "one")
    before = load_file(tmp_path / "one/adapter_model.safetensors")
    ours.update(EXAMPLES, few, tmp_path / "two")
    after = load_file(tmp_path / "two/adapter_model.safetensors")
    assert {str(tensor.dtype) for tensor in after.values()} == {"torch.float32"}
    moved = [float((after[name] != before[name]).float().mean()) for name in before if "lora_A" in name]
    assert min(moved) > 0.95


def test_a_base_in_8_bits_learns_and_is_nearer_to_the_whole_one_than_in_4(model, tmp_path):
    whole = flat(trainer(model, "lora").score(EXAMPLES))
    four, eight = (trainer(model, "qlora", quantised=QloraBlock(bits=bits)) for bits in (4, 8))
    assert str(eight._base.model.layers[0].mlp.up_proj.base_layer.weight.dtype) == "torch.int8"
    off = [max(abs(a - b) for a, b in zip(flat(one.score(EXAMPLES)), whole, strict=True)) for one in (four, eight)]
    assert 0 < 2 * off[1] < off[0]
    report = eight.update(EXAMPLES, PLAN, tmp_path / "one")
    assert report.loss_after < 0.9 * report.loss_before
    again = trainer(model, "qlora", quantised=QloraBlock(bits=8))
    again.restore(tmp_path / "one", None)
    assert again.score(EXAMPLES).mean_loss == pytest.approx(report.loss_after, abs=0.02)


def test_gradients_pass_through_a_base_in_4_bits(model, tmp_path):
    pytest.importorskip("bitsandbytes")
    ours = trainer(model, "qlora", lora_target_modules=("q_proj",))
    ours.update(EXAMPLES, PLAN, tmp_path / "adapter")
    moved = [bool(tensor.any()) for name, tensor in adapter_tensors(ours).items() if "lora_B" in name]
    assert moved == [True, True]


def test_only_the_chosen_part_of_the_weights_moves_and_the_choice_is_revised(model, tmp_path):
    before = WeightFiles(model).tensors
    ratio, moved = 0.9, {}
    for name, revised in (("fixed", False), ("revised", True)):
        block = SparseBlock(sparsity_ratio=ratio, mask_update_interval=4, mask_update_fraction=0.5, use_rigl=revised)
        trainer(model, "sparse", sparse=block).update(EXAMPLES, PLAN, tmp_path / name)
        after = WeightFiles(tmp_path / name).tensors
        moved[name] = {key: after[key] != before[key] for key in before}
    for mask in moved.values():
        assert not mask["model.embed_tokens.weight"].any()
        shares = [float(m.float().mean()) for key, m in mask.items() if "_proj" in key]
        assert len(shares) == 14
        assert min(shares) > 0.05
        assert max(shares) <= 1 - ratio + 1e-3
    key = "model.layers.0.mlp.up_proj.weight"
    assert (moved["fixed"][key] & ~moved["revised"][key]).any()


def test_a_merged_model_scores_like_the_adapter_and_says_what_rounding_lost(stored_in_bf16, tmp_path):
    model = stored_in_bf16
    ours = trainer(model, "dora", served_dtype="bfloat16")
    ours.update(EXAMPLES, PLAN, tmp_path / "adapter")
    assert merge_adapter(str(model), tmp_path / "adapter", tmp_path / "float32", "float32") == 0
    whole = trainer(tmp_path / "float32", "full").score(EXAMPLES).logprobs
    assert whole[0] == pytest.approx(ours.score(EXAMPLES).logprobs[0], abs=1e-4)
    lost = merge_adapter(str(model), tmp_path / "adapter", tmp_path / "bfloat16", "bfloat16")
    assert 0 < lost < 0.5
    rounded = trainer(tmp_path / "bfloat16", "full").score(EXAMPLES).logprobs
    assert ours.score(EXAMPLES, "served").logprobs[0] == pytest.approx(rounded[0], abs=1e-4)
    assert ours.score(EXAMPLES).logprobs[0] == pytest.approx(whole[0], abs=1e-4), "the base is as it was"


def test_steps_that_are_too_small_for_the_engines_format_are_counted_as_lost(stored_in_bf16, tmp_path):
    from safetensors.torch import save_file

    before = {name: tensor.float() for name, tensor in WeightFiles(stored_in_bf16).tensors.items()}
    for change, least, most in ((2**-12, 0.99, 1), (0.3, 0, 0.05)):
        save_file({name: tensor * (1 + change) for name, tensor in before.items()}, tmp_path / "model.safetensors")
        assert least <= measure_rounding_loss(stored_in_bf16, tmp_path, "bfloat16") <= most
    with pytest.raises(WeightSyncFailed, match="80% of what was trained is lost by rounding"):
        check_tensors(MergedModel("cycle_1", "bfloat16", 0.8))


def test_the_engine_gets_full_models_where_it_serves_no_such_adapter(model, tmp_path):
    assert [serves_adapters(method, model) for method in METHODS] == [True, True, False, False, False]
    (tmp_path / "adapter_config.json").write_text(json.dumps({"use_dora": True}))
    assert not serves_adapters("lora", model, tmp_path)
    (tmp_path / "config.json").write_text(json.dumps({"model_type": "falcon"}))
    assert not serves_adapters("lora", tmp_path)
    (tmp_path / "config.json").write_text(json.dumps({"num_experts": 8}))
    assert [serves_adapters("lora", tmp_path, on_gpu=gpu) for gpu in (True, False)] == [True, False]


@pytest.mark.few(1)
@pytest.mark.parametrize("family", ["qwen3_5", "qwen2", "gemma3", "gemma4", "gpt2", "qwen3_moe"])
def test_a_fully_trained_model_has_the_bases_tensors_and_licence_and_resumes(tmp_path, family):
    base = build_published_model(tmp_path / "base", family, build_tokenizer(tmp_path))
    job = SftJob(settings(base, method="full"), sft_rows(8), replace(PLAN, min_steps=0))
    job = replace(job, schedule=CheckpointSchedule(save_steps=1))
    report = run_sft(job, tmp_path / "a")
    run_sft(job, tmp_path / "b", resume=tmp_path / "a/checkpoint-1")
    final = tmp_path / "a/final_model"
    assert (final / "model.safetensors").read_bytes() == (tmp_path / "b/final_model/model.safetensors").read_bytes()
    assert (final / "LICENSE").read_text() == (base / "LICENSE").read_text()
    before, after = WeightFiles(base).tensors, WeightFiles(final).tensors
    assert {name: one.shape for name, one in after.items()} == {name: one.shape for name, one in before.items()}
    assert all(before[name].float().equal(after[name]) for name in before if "visual" in name or "mtp" in name)
    trainer = ModelTrainer(settings(final, method="full"))
    rows = [
        TrainingExample("", *map(tuple, render_example(trainer.tokenizer, r.prompt, r.completion))) for r in job.rows
    ]
    assert trainer.score(rows).mean_loss == pytest.approx(report.update.loss_after, abs=1e-4)
    assert report.update.loss_after < report.update.loss_before - 0.1
