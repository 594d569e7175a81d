"""Folders on disk: full model, adapter or neither, and the start point that they make."""

from __future__ import annotations

import json
import os
import struct
import subprocess
import sys
from pathlib import Path

import pytest

from haloforge.core.errors import BadInput
from haloforge.model.checkpoint import (
    StartPoint,
    find_model,
    is_complete_adapter,
    is_model,
    require_model,
    resolve_start_point,
)
from haloforge.model.metadata import count_parameters, read_context_length, read_tensor_shapes
from haloforge.model.shape import read_model_shape
from tests.support.hub import hub
from tests.support.tiny_models import build_tokenizer


def tensors(file: Path, data: bytes = b"\0" * 8) -> Path:
    """A safetensors file of one tensor, written by the format's description."""
    header = json.dumps({"w": {"dtype": "F32", "shape": [len(data) // 4], "data_offsets": [0, len(data)]}}).encode()
    file.write_bytes(struct.pack("<Q", len(header)) + header + data)
    return file


def model(folder: Path, **config) -> Path:
    folder.mkdir(parents=True)
    (folder / "config.json").write_text(json.dumps({"model_type": "qwen2", **config}))
    tensors(folder / "model.safetensors")
    return folder


def adapter(folder: Path, base: object) -> Path:
    folder.mkdir(parents=True)
    (folder / "adapter_config.json").write_text(
        json.dumps({"peft_type": "LORA", "base_model_name_or_path": None if base is None else str(base)})
    )
    tensors(folder / "adapter_model.safetensors")
    return folder


FIND = """
import sys
from haloforge.core.errors import HaloforgeError
from haloforge.model.checkpoint import find_model, resolve_start_point
try:
    start = resolve_start_point(find_model(sys.argv[1]))
    print("checked", start.has_weights)
    if "fetch" in sys.argv:
        start.fetch_weights()
        print("fetched", start.has_weights, start.base_dir.split("/")[-3], start.adapter_dir)
except HaloforgeError as e:
    print(type(e).__name__, e)
"""


@pytest.fixture
def find(tmp_path):
    """Look for a model in a process of its own, since the hub's client reads its settings when it is imported."""

    def run(*args: str, endpoint: str = "http://127.0.0.1:9", **more: str) -> str:
        env = {**os.environ, "HF_HOME": str(tmp_path / "hf"), "HF_ENDPOINT": endpoint, "HF_HUB_DISABLE_XET": "1"}
        env.pop("HF_HUB_OFFLINE", None)
        done = subprocess.run(
            [sys.executable, "-c", FIND, *args], cwd=tmp_path, env={**env, **more}, capture_output=True, text=True
        )
        assert "Traceback" not in done.stderr, done.stderr
        return done.stdout

    return run


def files(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in folder.iterdir()}


@pytest.mark.long
def test_a_model_on_the_hub_is_checked_by_its_small_files_and_then_fetched_once(find, tmp_path):
    served = {
        "org/name": {**files(model(tmp_path / "base")), "model.gguf": b"other", "tokenizer.json": b"{}"},
        "me/tuned": files(adapter(tmp_path / "tuned", "org/name")),
    }
    with hub(served) as server:
        assert find("org/name", endpoint=server.url) == "checked False\n"
        assert sorted(server.fetched()) == ["config.json", "tokenizer.json"]
        assert "fetched True models--org--name None" in find("org/name", "fetch", endpoint=server.url)
        assert sorted(server.fetched()) == ["config.json", "model.safetensors", "tokenizer.json"]
    assert find("org/name") == "checked True\n"  # without a network
    with hub(served) as server:  # an adapter brings its base
        assert "fetched True models--org--name /" in find("me/tuned", "fetch", endpoint=server.url)
        assert sorted(server.fetched()) == ["adapter_config.json", "adapter_model.safetensors"]


def test_weights_have_the_names_that_their_index_gives_them_and_a_second_copy_does_not_count(find, tmp_path):
    """As Qwen3.5 and Mistral have them."""
    parts = files(model(tmp_path / "base"))
    shard = "model.safetensors-00001-of-00001.safetensors"
    weights = parts.pop("model.safetensors")
    index = json.dumps({"weight_map": dict.fromkeys(read_tensor_shapes(tmp_path / "base/model.safetensors"), shard)})
    served = {**parts, shard: weights, "consolidated.safetensors": weights}
    served["model.safetensors.index.json"] = index.encode()
    with hub({"org/name": served}) as server:
        assert "fetched True models--org--name None" in find("org/name", "fetch", endpoint=server.url)
        assert "consolidated.safetensors" not in server.fetched()
    for name, data in served.items():
        (tmp_path / "copy").mkdir(exist_ok=True)
        (tmp_path / "copy" / name).write_bytes(data)
    assert count_parameters(tmp_path / "copy") == count_parameters(tmp_path / "base")


@pytest.mark.long
def test_what_is_wrong_with_a_model_on_the_hub_is_one_message(find, tmp_path):
    for repositories, words in (
        ({}, "there is no model at http"),
        ({"org/name": None}, "open only to those who accept its terms: do so at http"),
        ({"org/name": {"model-q4.gguf": b""}}, "no model that transformers loads"),
    ):
        with hub(repositories) as server:
            said = find("org/name", endpoint=server.url)
        assert said.startswith(f"BadInput model 'org/name' not found; looked at {tmp_path}")
        assert words in said
    assert "the hub cannot be reached" in find("org/name")
    assert "hf download org/name" in find("org/name", HF_HUB_OFFLINE="1")
    with hub({"org/name": files(model(tmp_path / "base"))}) as server:
        sizes = server.sizes = {"model.safetensors": 10**18}
        assert "need 1000000000.0 GB" in find("org/name", "fetch", endpoint=server.url), sizes
        server.sizes = {"vocab.json": 1}
        assert "the hub refuses org/name: " in find("org/name", endpoint=server.url, HF_HOME=str(tmp_path / "empty"))


def test_a_path_comes_before_the_hub(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert find_model(str(model(tmp_path / "org/name"))) == tmp_path / "org/name"
    assert find_model(f"{model(tmp_path / 'run/cycle_6_final').parent}/cycle_6") == tmp_path / "run/cycle_6_final"


def test_a_full_model_is_a_start_point_under_either_name(tmp_path):
    base = model(tmp_path / "base")
    expected = StartPoint(str(base), None)
    assert resolve_start_point(str(base), None) == expected
    assert resolve_start_point(None, base) == expected
    assert resolve_start_point(base, base) == expected


def test_an_adapter_brings_its_base_and_may_be_told_it_again(tmp_path):
    base = model(tmp_path / "base")
    lora = adapter(tmp_path / "lora", base)
    expected = StartPoint(str(base), str(lora))
    assert resolve_start_point(lora, None) == expected
    assert resolve_start_point(None, lora) == expected
    assert resolve_start_point(lora, tmp_path / "lora" / ".." / "base").adapter_dir == str(lora)


def test_a_base_beside_its_adapter_is_found(tmp_path):
    base = model(tmp_path / "lora" / "base")
    lora = adapter(tmp_path / "lora" / "adapter", "../base")
    found = resolve_start_point(lora, None)
    assert Path(found.base_dir).resolve() == base


def test_a_conflicting_model_is_refused_and_both_are_named(tmp_path):
    base, other = model(tmp_path / "base"), model(tmp_path / "other")
    lora = adapter(tmp_path / "lora", base)
    with pytest.raises(BadInput, match=f"belongs to base {base}, but model is {other}"):
        resolve_start_point(lora, other)
    with pytest.raises(BadInput, match="leave one of them out"):
        resolve_start_point(base, other)


def test_a_moved_base_is_known_by_its_folders_name(tmp_path):
    moved, stranger = model(tmp_path / "here" / "base"), model(tmp_path / "stranger")
    lora = adapter(tmp_path / "lora", "/gone/base")
    assert resolve_start_point(lora, moved) == StartPoint(str(moved), str(lora))
    with pytest.raises(BadInput, match="/gone/base"):
        resolve_start_point(lora, stranger)
    with pytest.raises(BadInput, match=r"base_model_name_or_path.*name it with --base"):
        resolve_start_point(lora, None)


def test_an_adapter_without_a_recorded_base_needs_model(tmp_path):
    base, lora = model(tmp_path / "base"), adapter(tmp_path / "lora", None)
    assert resolve_start_point(lora, base) == StartPoint(str(base), str(lora))
    with pytest.raises(BadInput, match="names base nothing"):
        resolve_start_point(lora, None)


def test_what_a_folder_lacks_is_said(tmp_path):
    with pytest.raises(BadInput, match="no model given"):
        resolve_start_point(None, None)
    with pytest.raises(BadInput, match="is not a model folder: it does not exist"):
        resolve_start_point(tmp_path / "none", None)
    with pytest.raises(BadInput, match=r"is not a model folder: it has no config\.json"):
        resolve_start_point(tmp_path, None)
    file = tensors(tmp_path / "file")
    with pytest.raises(BadInput, match="it is a file"):
        resolve_start_point(file, None)
    folder = model(tmp_path / "m")
    (folder / "model.safetensors").unlink()
    with pytest.raises(BadInput, match="its weights"):
        resolve_start_point(folder, None)
    (folder / "config.json").write_text("[1]")
    with pytest.raises(BadInput, match="not a JSON object"):
        resolve_start_point(folder, None)


def test_every_cut_of_an_adapters_weights_makes_it_incomplete(tmp_path):
    lora = adapter(tmp_path / "lora", "base")
    weights = lora / "adapter_model.safetensors"
    whole = weights.read_bytes()
    assert is_complete_adapter(lora)
    for size in range(len(whole)):
        weights.write_bytes(whole[:size])
        assert not is_complete_adapter(lora), size
    weights.write_bytes(whole + b"\0")
    assert not is_complete_adapter(lora)
    with pytest.raises(BadInput, match="not a complete adapter"):
        resolve_start_point(lora, None)


def test_empty_and_half_written_folders_are_no_adapters(tmp_path):
    assert not is_complete_adapter(tmp_path / "none")
    assert not is_complete_adapter(tmp_path)
    lora = adapter(tmp_path / "lora", "base")
    (lora / "adapter_config.json").write_text('{"peft_type": "LORA", "base')
    assert not is_complete_adapter(lora)
    assert not is_complete_adapter(model(tmp_path / "base"))


def test_a_sharded_model_needs_every_shard(tmp_path):
    folder = model(tmp_path / "m")
    (folder / "model.safetensors").unlink()
    index = {"weight_map": {"a": "one.safetensors", "b": "two.safetensors"}}
    (folder / "model.safetensors.index.json").write_text(json.dumps(index))
    tensors(folder / "one.safetensors")
    assert not is_model(folder)
    tensors(folder / "two.safetensors")
    assert is_model(folder)


@pytest.mark.parametrize("text", ['{"weight_map": {"a": "one.saf', "[]", "{}"])
def test_a_damaged_index_of_weights_is_named_itself(tmp_path, text):
    folder = model(tmp_path / "m")
    (folder / "model.safetensors").rename(folder / "one.safetensors")
    (folder / "model.safetensors.index.json").write_text(text)
    with pytest.raises(BadInput, match=r"of its weights, model\.safetensors\.index\.json missing or damaged"):
        require_model(folder)


def test_the_context_length_is_read_where_families_keep_it(tmp_path):
    assert read_context_length(model(tmp_path / "a", max_position_embeddings=512)) == 512
    assert read_context_length(model(tmp_path / "b", n_positions=1024)) == 1024
    assert read_context_length(model(tmp_path / "c", text_config={"max_position_embeddings": 64})) == 64
    assert read_context_length(model(tmp_path / "d")) is None


def shaped(file: Path, shapes: dict[str, list[int]]) -> None:
    """A safetensors file with tensors of these shapes, all zero bytes of one per number."""
    header, at = {}, 0
    for name, shape in shapes.items():
        size = shape[0] * shape[1]
        header[name] = {"dtype": "U8", "shape": shape, "data_offsets": [at, at + size]}
        at += size
    raw = json.dumps(header).encode()
    file.write_bytes(struct.pack("<Q", len(raw)) + raw + bytes(at))


@pytest.mark.parametrize(
    ("module", "a", "b", "told"),
    [
        ("layers.0.q_proj", [4, 64], [96, 4], None),
        (
            "layers.0.q_proj",
            [4, 32],
            [96, 4],
            "layers.0.q_proj is 96 × 64 in the base, but the adapter needs a side of 32",
        ),
        ("layers.0.q_proj", [4, 64], [48, 4], "the adapter needs a side of 48"),
        ("layers.7.q_proj", [4, 64], [96, 4], "the base has no layers.7.q_proj"),
    ],
)
def test_an_adapter_of_another_shape_is_refused_before_anything_loads(tmp_path, module, a, b, told):
    base = model(tmp_path / "base")
    shaped(base / "model.safetensors", {"layers.0.q_proj.weight": [96, 64]})
    folder = adapter(tmp_path / "adapter", base)
    prefix = f"base_model.model.{module}"
    shaped(folder / "adapter_model.safetensors", {f"{prefix}.lora_A.weight": a, f"{prefix}.lora_B.weight": b})
    if told is None:
        assert resolve_start_point(folder).base_dir == str(base)
        return
    with pytest.raises(BadInput) as error:
        resolve_start_point(folder)
    assert told in str(error.value)
    assert "made for another base" in str(error.value)


@pytest.mark.parametrize("recorded", ["coder-bnb-4bit", "unsloth/coder-bnb-4bit"])
def test_an_adapter_goes_on_another_base_that_is_named_if_the_shapes_fit(tmp_path, recorded):
    folder = adapter(tmp_path / "adapter", recorded)
    model(folder / "coder-bnb-4bit", quantization_config={"load_in_4bit": True})
    shaped(folder / "adapter_model.safetensors", {"base_model.model.model.layers.0.q_proj.lora_A.weight": [4, 64]})
    fitting, wider = model(tmp_path / "coder"), model(tmp_path / "wider")
    shaped(fitting / "model.safetensors", {"model.layers.0.q_proj.weight": [64, 64]})
    shaped(wider / "model.safetensors", {"model.layers.0.q_proj.weight": [96, 96]})

    assert resolve_start_point(folder, other_base=str(fitting)) == StartPoint(str(fitting), str(folder))
    with pytest.raises(BadInput, match="made for another base"):
        resolve_start_point(folder, other_base=str(wider))


def test_an_adapter_of_the_model_without_its_head_is_refused_for_that(tmp_path):
    base = model(tmp_path / "base")
    shaped(base / "model.safetensors", {"model.layers.0.q_proj.weight": [96, 64]})
    folder = adapter(tmp_path / "adapter", base)
    shaped(folder / "adapter_model.safetensors", {"base_model.model.layers.0.q_proj.lora_A.weight": [4, 64]})
    with pytest.raises(BadInput, match=r"without its head.*its keys lack 'model\.'"):
        resolve_start_point(folder)


@pytest.mark.parametrize(
    ("config", "expected"),
    [
        (
            {"hidden_size": 64, "num_hidden_layers": 2, "num_attention_heads": 4, "num_key_value_heads": 2},
            (2, 4, 2, 16),
        ),
        ({"n_embd": 64, "n_layer": 3, "n_head": 2}, (3, 2, 2, 32)),
        ({"n_embd": 64, "n_layer": 3, "n_head": 2, "multi_query": True}, (3, 2, 1, 32)),
        (
            {"text_config": {"hidden_size": 64, "num_hidden_layers": 2, "num_attention_heads": 4, "head_dim": 32}},
            (2, 4, 4, 32),
        ),
    ],
)
def test_a_models_sizes_are_found_whatever_its_config_calls_them(tmp_path, config, expected):
    (tmp_path / "config.json").write_text(json.dumps(config))
    found = read_model_shape(tmp_path)
    assert (found.layers, found.heads, found.kv_heads, found.head_dim) == expected
    (tmp_path / "config.json").write_text("{}")
    with pytest.raises(BadInput, match="has none of hidden_size, n_embd, d_model"):
        read_model_shape(tmp_path)


SEVEN_BILLION = {
    "vocab_size": 152_064, "hidden_size": 3584, "intermediate_size": 18944, "num_hidden_layers": 28,
    "num_attention_heads": 28, "num_key_value_heads": 4, "max_position_embeddings": 32768,
}  # fmt: skip


@pytest.mark.long
@pytest.mark.parametrize("dry", [True, False])
@pytest.mark.parametrize("command", ["sft", "raft"])
def test_a_model_that_is_too_large_is_refused_before_its_weights_are_fetched(tmp_path, command, dry):
    tokenizer = build_tokenizer(tmp_path / "tokenizer")
    assert tokenizer
    served = files(tmp_path / "tokenizer") | files(model(tmp_path / "large", **SEVEN_BILLION))
    (tmp_path / "data.jsonl").write_text(
        '{"prompt": "print 1", "completion": "1", "language": "c", "tests": [{"output": "1"}]}\n'
    )
    data = "--data" if command == "sft" else "--prompts"
    small = "from haloforge.hardware import devices; devices.read_memory_bytes = lambda *_: 8 * 2**30; "
    run = f"import sys; {small}from haloforge.__main__ import main; main()"
    with hub({"org/name": served}) as server:
        env = {**os.environ, "HF_HOME": str(tmp_path / "hf"), "HF_ENDPOINT": server.url, "HF_HUB_DISABLE_XET": "1"}
        env.pop("HF_HUB_OFFLINE", None)
        words = [command, "train", "--model", "org/name", data, "data.jsonl", "--output", "out", *["--dry-run"] * dry]
        words += ["--set", "evaluation.holdout=0"] * (command == "raft")
        done = subprocess.run(
            [sys.executable, "-c", run, *words], cwd=tmp_path, env=env, capture_output=True, text=True
        )
        assert "model.safetensors" not in server.fetched()
    assert done.returncode == 2, done.stderr
    assert "GiB" in done.stderr
    assert not (tmp_path / "out").exists()


@pytest.mark.parametrize("wrapper", ["_orig_mod", "module"])
def test_an_adapter_that_was_saved_from_a_wrapped_model_is_told_so(tmp_path, wrapper):
    base = model(tmp_path / "base")
    shaped(base / "model.safetensors", {"layers.0.q_proj.weight": [96, 64]})
    folder = adapter(tmp_path / "adapter", base)
    shaped(folder / "adapter_model.safetensors", {f"{wrapper}.base_model.model.layers.0.q_proj.lora_A.weight": [2, 64]})
    with pytest.raises(BadInput, match=f"have '{wrapper}' in them"):
        resolve_start_point(folder)


def test_a_run_goes_on_after_another_program_has_added_to_its_base_in_the_hubs_cache(tmp_path):
    (base := tmp_path / "models--owner--model/snapshots/abc").mkdir(parents=True)
    (base / "config.json").write_text("{}")
    start = StartPoint(str(base))
    begun = start.digest
    for added, is_same in (("README.md", True), ("model.safetensors", False)):
        (base / added).write_text("x")
        start.renew_digest(stored := {"start_digest": begun})
        assert (stored["start_digest"] == start.digest) == is_same
