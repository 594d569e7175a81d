"""A merged model has the base's tensors and files, computes what the adapter computes, and is never loaded whole."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from haloforge.core.errors import BadInput
from haloforge.model.checkpoint import is_model, require_fit
from haloforge.model.weight_files import WeightFiles
from haloforge.trainer.merging import merge_adapter
from haloforge.trainer.targets import find_linear_layers
from tests.support.published_layouts import build_published_model
from tests.support.tiny_models import build_adapter, build_model, build_tokenizer

FAMILIES = ("qwen2", "gpt2", "qwen3_moe", "gpt_oss", "qwen3_5", "gemma3", "gemma4", "granitemoehybrid")
pytestmark = [pytest.mark.xdist_group("training"), pytest.mark.filterwarnings("ignore::UserWarning")]


@pytest.fixture(scope="module")
def tokenizer(tmp_path_factory):
    return build_tokenizer(tmp_path_factory.mktemp("tokenizer"))


def load(folder, kind="AutoModelForCausalLM"):
    import torch
    import transformers

    return getattr(transformers, kind).from_pretrained(folder, dtype=torch.float32).float().eval()


def compute_logits(model):
    import torch

    with torch.no_grad():
        return model(input_ids=torch.tensor([[7, 5, 99, 200, 31]])).logits


def train_at_random(model, adapter, config=None, **settings):
    """Save an adapter whose trainable weights have all moved, and return its logits."""
    import torch
    from peft import LoraConfig, get_peft_model

    torch.manual_seed(0)
    before = compute_logits(model)
    trained = get_peft_model(model, config or LoraConfig(r=4, **settings)).eval()
    for weight in trained.parameters():
        weight.data += 0.1 * torch.randn_like(weight) * weight.requires_grad
    trained.save_pretrained(adapter)
    assert (compute_logits(trained) - before).abs().max() > 0.01
    return compute_logits(trained)


@pytest.mark.few(2)
@pytest.mark.parametrize(
    ("family", "kind"),
    [
        *((family, "AutoModelForCausalLM") for family in FAMILIES),
        *((family, "AutoModelForImageTextToText") for family in ("qwen3_5", "gemma3")),
    ],
)
def test_a_merged_model_has_the_bases_tensors_and_files_and_the_adapters_logits(tmp_path, tokenizer, family, kind):
    import torch

    base, out = build_published_model(tmp_path / "base", family, tokenizer), tmp_path / "out"
    targets = find_linear_layers(str(base), False).names
    expected = train_at_random(
        load(base, kind), tmp_path / "adapter", target_modules=targets, exclude_modules=".*(vision|visual).*"
    )
    require_fit(tmp_path / "adapter", base)
    merge_adapter(str(base), tmp_path / "adapter", out, "float32")
    torch.testing.assert_close(compute_logits(load(out, kind)), expected, atol=1e-4, rtol=0)
    assert {file.name for file in out.iterdir()} == {file.name for file in base.iterdir()}

    merge_adapter(str(base), tmp_path / "adapter", out, "bfloat16")
    before, after = WeightFiles(base).tensors, WeightFiles(out).tensors
    assert {n: (t.shape, t.dtype) for n, t in after.items()} == {n: (t.shape, t.dtype) for n, t in before.items()}
    changed = {name for name in before if not torch.equal(before[name], after[name])}
    assert len(changed) == sum("lora_A" in name for name in read_adapter(tmp_path / "adapter"))


def read_adapter(folder):
    from safetensors.torch import load_file

    return load_file(folder / "adapter_model.safetensors")


@pytest.mark.few(4)
@pytest.mark.parametrize(
    ("family", "settings"),
    [
        ("qwen2", {"use_dora": True}),
        ("qwen2", {"use_rslora": True, "rank_pattern": {"v_proj": 2}, "alpha_pattern": {"q_proj": 3}}),
        ("qwen2", {"bias": "all", "lora_bias": True}),
        ("qwen2", {"modules_to_save": ["norm", "layers.0.mlp"]}),
        ("qwen2", {"init_lora_weights": "pissa"}),
        ("qwen2", "IA3"),
        ("qwen3_moe", {"target_parameters": ["experts.gate_up_proj", "experts.down_proj"]}),
        ("qwen3_5", {"modules_to_save": ["embed_tokens", "lm_head"]}),
        ("gemma3", {"modules_to_save": ["lm_head"]}),
    ],
    ids=str,
)
def test_other_kinds_of_adapters_are_merged_too(tmp_path, tokenizer, family, settings):
    import torch
    from peft import IA3Config

    base, adapter = build_published_model(tmp_path / "base", family, tokenizer), tmp_path / "adapter"
    more = {"config": IA3Config()} if settings == "IA3" else {"target_modules": ["q_proj", "v_proj"], **settings}
    expected = train_at_random(load(base), adapter, **more)
    merge_adapter(str(base), adapter, tmp_path / "out", "float32")
    torch.testing.assert_close(compute_logits(load(tmp_path / "out")), expected, atol=1e-4, rtol=0)
    assert {*WeightFiles(tmp_path / "out").tensors} - {"lm_head.weight"} <= {*WeightFiles(base).tensors}


@pytest.mark.parametrize("form", ["shards", "bin"])
def test_a_base_in_shards_or_in_pytorchs_format_is_merged(tmp_path, form):
    import torch

    base, out = build_model(tmp_path / "base"), tmp_path / "out"
    model = load(base)
    (base / "model.safetensors").unlink()
    if form == "bin":
        torch.save(model.state_dict(), base / "pytorch_model.bin")
    else:
        model.save_pretrained(base, max_shard_size="100KB")
    expected = train_at_random(model, tmp_path / "adapter", target_modules=["q_proj", "down_proj", "lm_head"])
    merge_adapter(str(base), tmp_path / "adapter", out, "float32")
    assert is_model(out)
    assert len([*out.glob("*.safetensors")]) == (1 if form == "bin" else len([*base.glob("*.safetensors")]))
    assert not [*out.glob("*.bin")]
    torch.testing.assert_close(compute_logits(load(out)), expected, atol=1e-4, rtol=0)


def test_an_adapter_on_quantised_tensors_is_refused(tmp_path, tokenizer):
    base = build_published_model(tmp_path / "base", "gpt_oss", tokenizer)
    train_at_random(load(base), tmp_path / "adapter", target_modules=[], target_parameters=["experts.down_proj"])
    with pytest.raises(BadInput, match=r"experts\.\w+_proj, or have it quantised"):
        merge_adapter(str(base), tmp_path / "adapter", tmp_path / "out", "bfloat16")
    assert sorted(path.name for path in tmp_path.iterdir()) == ["adapter", "base"]


MEASURE = """
import json, re, sys, threading, time
from pathlib import Path
import peft, transformers.models.qwen2.modeling_qwen2
from haloforge.trainer.merging import merge_adapter

def read_private_bytes():
    return 1024 * int(re.search(r"RssAnon:\\s+(\\d+)", Path("/proc/self/status").read_text())[1])

def watch():
    while True:
        seen.append(read_private_bytes())
        time.sleep(0.01)

seen, peaks = [read_private_bytes()], []
threading.Thread(target=watch, daemon=True).start()
for folder in map(Path, sys.argv[1:]):
    merge_adapter(str(folder / "base"), folder / "adapter", folder / "out", "float16")
    peaks.append(max(seen) - seen[0])
print(json.dumps(peaks))
"""


@pytest.mark.long
def test_the_private_memory_of_a_merge_does_not_grow_with_the_model(tmp_path):
    sizes = {"hidden": 1024, "intermediate": 4096, "heads": 8, "dtype": "bfloat16"}
    folders = [tmp_path / str(layers) for layers in (3, 12)]
    for folder in folders:
        build_adapter(build_model(folder / "base", layers=int(folder.name), **sizes), folder / "adapter")
    done = subprocess.run([sys.executable, "-c", MEASURE, *folders], capture_output=True, text=True, check=True)
    small, large = json.loads(done.stdout)
    print(f"private memory: {small / 2**20:.0f} MiB with 3 layers, {large / 2**20:.0f} MiB with 12")
    largest_tensor = 4 * 1024 * 4096
    assert large < 14 * largest_tensor  # peaks vary between 8 and 10 of them; the whole model is 44
