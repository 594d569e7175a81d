"""What bench_gpu computes. tests/rehearsals/card/test_bench_gpu.py runs its parts."""

import json
import subprocess
import sys

import numpy as np
import pytest

from benchmarks.gpu.card import Reading
from benchmarks.gpu.figures import count_multiplied_weights, describe_work
from benchmarks.gpu.lost_updates import compare_moves
from benchmarks.pace.work import Work
from tests.support.paths import ROOT
from tests.support.tiny_models import build_model

GIB = 2**30
TINY_LLAMA = {"hidden_size": 8, "num_hidden_layers": 2, "num_attention_heads": 2, "intermediate_size": 16}
TINY_WEIGHTS = 2 * (4 * 8 * 8 + 3 * 8 * 16) + 10 * 8
"""Two layers of attention and MLP, and an output head for ten tokens."""


@pytest.mark.long
def test_the_wide_model_gives_the_small_ones_logits(tmp_path):
    import torch
    from transformers import AutoModelForCausalLM

    from benchmarks.gpu.widening import widen

    granite = {"layer_types": ["attention"] * 2, "num_local_experts": 0, "position_embedding_type": "rope"}
    granite |= {"attention_multiplier": 0.5, "embedding_multiplier": 12, "residual_multiplier": 0.3}
    granite |= {"logits_scaling": 4, "shared_intermediate_size": 96, "mamba_n_heads": 4}
    build_model(tmp_path / "small", "granitemoehybrid", heads=4, kv_heads=2, spread=0.3, dtype="bfloat16", **granite)
    widen(tmp_path / "small", tmp_path / "wide")

    small, wide = (AutoModelForCausalLM.from_pretrained(tmp_path / name).float() for name in ("small", "wide"))
    tokens = torch.arange(3, 43)[None]
    expected = small(tokens, use_cache=False).logits
    assert wide.num_parameters() > 10 * small.num_parameters()
    assert (wide(tokens).logits - expected).norm() < 0.02 * expected.norm()


@pytest.mark.parametrize("is_tied", [True, False])
def test_the_output_head_is_multiplied_but_not_the_embedding(tmp_path, is_tied):
    (tmp_path / "config.json").write_text(json.dumps(TINY_LLAMA | {"vocab_size": 10, "tie_word_embeddings": is_tied}))
    assert count_multiplied_weights(tmp_path) == TINY_WEIGHTS


def test_rates_stand_beside_the_peak_and_the_start_is_not_counted_as_idle(tmp_path):
    (tmp_path / "config.json").write_text(json.dumps(TINY_LLAMA | {"vocab_size": 10}))
    work = Work({"start": 10.0}, samples=40, sampled_tokens=800, trained_tokens=600, loop_s=8, generate_s=4, train_s=2)
    readings = [Reading(5, 0.0, GIB), Reading(12, 0.5, 3 * GIB), Reading(14, 1.0, 2 * GIB)]
    figures = describe_work(work, readings, tmp_path, peak_flops=4000 * TINY_WEIGHTS)

    assert figures["GPU busy after the start, %"] == 75
    assert figures["GiB used at most"] == 3
    assert figures["samples a second"] == 5
    assert figures["sampled, % of the BF16 peak"] == 10  # 200 tokens a second, each with 2 operations for a weight
    assert figures["trained, % of the BF16 peak"] == 30  # 300, each with 4


@pytest.mark.parametrize("share", [0.2, 1.0])
def test_noise_does_not_look_like_a_lost_update(share):
    exact, noise = np.random.default_rng(0).normal(size=(2, 400_000))
    assert compare_moves(exact, share * exact + noise).startswith(f"{share:.0%} ± 0 ")


def test_without_a_gpu_nothing_is_downloaded_or_written(tmp_path, monkeypatch):
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "-1")
    monkeypatch.setenv("HIP_VISIBLE_DEVICES", "-1")
    command = [sys.executable, "-m", "benchmarks.bench_gpu", tmp_path / "results"]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)

    assert result.returncode == 2
    assert "PROFILE=cuda" in result.stderr
    assert not (tmp_path / "results").exists()
