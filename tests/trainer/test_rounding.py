"""Quantisation-aware training. tests/export/test_gguf.py holds the rounding against llama.cpp's own."""

from __future__ import annotations

import pytest

from haloforge.config import SftConfig
from haloforge.trainer.merging import merge_adapter
from haloforge.trainer.model_trainer import ModelTrainer
from haloforge.trainer.plan import UpdatePlan
from tests.support.tiny_models import build_adapter, build_model
from tests.support.training import examples, settings

pytestmark = pytest.mark.xdist_group("training")


@pytest.fixture(scope="module")
def base(tmp_path_factory):
    return build_model(tmp_path_factory.mktemp("rounding") / "base", tie_word_embeddings=False)


def load_rounded(base, adapter, out):
    """A trainer with the weights that a Q4_0 file of this adapter has."""
    from safetensors.torch import load_file, save_file

    from haloforge.trainer.rounding import round_to_q4_0

    merge_adapter(str(base), adapter, out, "float16")
    weights = load_file(file := out / "model.safetensors")
    rounded = {name: round_to_q4_0(one) for name, one in weights.items() if one.ndim == 2 and "lm_head" not in name}
    save_file({name: one.float() for name, one in weights.items()} | rounded, file, {"format": "pt"})
    return ModelTrainer(settings(out))


@pytest.mark.few(1)
@pytest.mark.parametrize("targets", [None, ("q_proj", "down_proj")])
def test_the_loss_that_falls_in_training_is_that_of_the_rounded_file(base, tmp_path, targets):
    plan = UpdatePlan(1e-2, epochs=12, batch_size=8, gradient_accumulation_steps=1)
    for rounds in (False, True):
        trainer = ModelTrainer(settings(base, rounds_to_q4_0=rounds, lora_target_modules=targets))
        report = trainer.update(examples(8), plan, adapter := tmp_path / f"adapter-{rounds}")
        loss = load_rounded(base, adapter, tmp_path / f"file-{rounds}").score(examples(8)).mean_loss
        assert (loss == pytest.approx(report.loss_after, abs=3e-3), loss < 0.9 * report.loss_before) == (rounds, True)


def test_the_gradients_are_those_of_the_straight_through_estimator(base, tmp_path):
    import torch
    from peft import PeftModel
    from transformers import AutoModelForCausalLM

    from haloforge.trainer.rounding import compute_in_q4_0, round_to_q4_0

    build_adapter(base, tmp_path / "adapter")
    model = PeftModel.from_pretrained(
        AutoModelForCausalLM.from_pretrained(base), tmp_path / "adapter", is_trainable=True
    )
    compute_in_q4_0(model)
    layer, x = model.get_decoder().layers[0].self_attn.q_proj, torch.randn(3, 64, requires_grad=True)
    down, up = layer.lora_A["default"].weight, layer.lora_B["default"].weight
    merged = layer.weight + layer.scaling["default"] * (up @ down)
    plain = x @ (merged + (round_to_q4_0(merged) - merged).detach()).T + layer.bias
    ours, expected = (torch.autograd.grad(y.square().sum(), (x, down, up)) for y in (layer(x), plain))
    torch.testing.assert_close(ours, expected, rtol=1e-4, atol=1e-5)


def test_other_methods_are_refused():
    with pytest.raises(ValueError, match=r"training\.quantize needs method lora"):
        SftConfig.model_validate({"method": "qlora", "training": {"quantize": "q4_0"}})
