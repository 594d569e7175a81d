"""`haloforge export`: formats for other programs, and what is refused."""

from __future__ import annotations

import json

import pytest

from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput, RunStopped
from haloforge.export import job, onnx
from haloforge.export.full_model import read_dtype, write_full_model
from haloforge.export.modelfile import build_modelfile
from haloforge.export.source import ExportSource
from haloforge.model.checkpoint import StartPoint, is_model, resolve_start_point
from haloforge.model.rendering import load_tokenizer
from haloforge.model.weight_files import change_config
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import make_statistics
from haloforge.run.reports.model_card import format_serve_command, make_portable
from tests.support.hub import COMMIT, hub
from tests.support.published_layouts import build_published_model
from tests.support.tiny_models import CHATML, build_adapter, build_model, build_tokenizer

pytestmark = pytest.mark.xdist_group("training")

TURNS = "{{ '<|im_start|>' + m['role'] + '\n' + m['content'] + '<|im_end|>\n' }}"
ASK = "{% if add_generation_prompt %}{{ '<|im_start|>assistant\n' }}{% endif %}"
WITH_DEFAULT_SYSTEM_PROMPT = (
    "{% if messages[0]['role'] != 'system' %}{{ '<|im_start|>system\nBe kind.<|im_end|>\n' }}{% endif %}"
    "{% for m in messages %}" + TURNS + "{% endfor %}" + ASK
)


def test_ollama_asks_with_the_variables_that_the_template_had_in_the_run(tmp_path):
    model = build_model(tmp_path / "model", "llama")
    tokenizer = build_tokenizer(model)
    tokenizer.chat_template = CHATML + "{% if add_generation_prompt and not think %}<think></think>{% endif %}"
    tokenizer.save_pretrained(model)
    for think in (True, False):
        said = build_modelfile(model, "a.gguf", {"think": think})
        assert ("assistant\n<think></think>" in said) == (not think)


@pytest.mark.parametrize("system", ["Answer in C.\n{{ x }} ü \\n", 'Say """hi"'])
def test_the_exported_template_asks_as_the_run_did_whatever_the_runtime_passes(tmp_path, system):
    model = build_model(tmp_path / "model", "llama")
    tokenizer = build_tokenizer(model)
    tokenizer.chat_template = WITH_DEFAULT_SYSTEM_PROMPT + "{% if not enable_thinking %}<think></think>{% endif %}"
    tokenizer.save_pretrained(model)
    config = {"model": {"chat_template_kwargs": {"enable_thinking": False}}, "generation": {"system_prompt": system}}
    source = ExportSource(StartPoint(str(model)), "mine", RaftConfig.model_validate(config), {})
    out = write_full_model(source, tmp_path / "out")
    asked, options = [{"role": "user", "content": "Add."}], {"tokenize": False, "add_generation_prompt": True}
    in_run = tokenizer.apply_chat_template([{"role": "system", "content": system}, *asked], **options)
    render = load_tokenizer(out).apply_chat_template
    assert render(asked, enable_thinking=True, **options) == in_run
    assert system not in render([{"role": "system", "content": "Mine."}, *asked], **options)
    modelfile = build_modelfile(out, "a.gguf", {})
    assert (f'SYSTEM """{system}"""' if '"' not in system else r'Say {{ "\x22" }}""hi"') in modelfile


def test_an_adapter_becomes_a_full_model_with_tokenizer_and_card(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    model = build_model(tmp_path / "model", "llama")
    build_adapter(model, tmp_path / "adapter")
    written, said = job.export_model("adapter", "merged", "out", check=False)
    assert written == tmp_path / "out"
    assert said == "not measured: without --no-check, the exported model answers the held-out tasks"
    assert is_model(written)
    assert load_tokenizer(written).chat_template == load_tokenizer(model).chat_template
    assert json.loads((written / "config.json").read_text())["dtype"] == "float32"
    assert "# adapter" in (card := (written / "README.md").read_text())
    again, _ = job.export_model("out", "merged", "again", check=False)
    assert (again / "README.md").read_text() == card, "a full model's card names its base, and its folder does not"


def test_a_run_whose_tasks_are_gone_says_how_to_export_it(tmp_path):
    (run := RunFolder(tmp_path)).statistics["best_cycle"] = 1
    run.save()
    run.write_config({"prompts": "gone.jsonl"})
    build_model(tmp_path / "final_model", "llama")
    with pytest.raises(BadInput, match=r"'gone.jsonl' not found.*--tasks, or add --no-check"):
        job.export_model(str(tmp_path), "merged")


@pytest.mark.parametrize("has_adapter", [True, False])
@pytest.mark.parametrize("has_file", [True, False])
def test_an_exported_model_stops_at_the_end_of_a_turn_as_well_as_at_its_eos(tmp_path, has_adapter, has_file):
    from transformers import GenerationConfig

    model = build_model(tmp_path / "model", "llama")
    if not has_file:
        (model / "generation_config.json").unlink()
    if has_adapter:
        build_adapter(model, tmp_path / "adapter")
    start = StartPoint(str(model), str(tmp_path / "adapter") if has_adapter else None)
    out = write_full_model(ExportSource(start, "mine", RaftConfig(), {}), tmp_path / "out")
    ends = load_tokenizer(model).convert_tokens_to_ids(["<|im_end|>", "<|endoftext|>"])
    assert GenerationConfig.from_pretrained(out).eos_token_id == sorted(ends)


@pytest.mark.parametrize("family", ["gpt_oss", "qwen3_5", "gemma3", "gemma4", "granitemoehybrid"])
def test_a_full_model_is_loaded_once_and_a_missing_tensor_is_named(tmp_path, family):
    from safetensors.torch import load_file, save_file

    model = build_published_model(tmp_path / "model", family, build_tokenizer(tmp_path / "tokenizer"))
    job.export_model(str(model), "merged", str(tmp_path / "whole"), check=False)
    weights = {name: tensor.clone() for name, tensor in load_file(model / "model.safetensors").items()}
    save_file({name: one for name, one in weights.items() if "embed_tokens" not in name}, model / "model.safetensors")
    with pytest.raises(RunStopped, match=r"are missing or have another shape, such as \S*(embed_tokens|lm_head)"):
        job.export_model(str(model), "merged", str(tmp_path / "torn"), check=False)


def test_an_onnx_folder_that_does_not_load_is_named(tmp_path):
    with pytest.raises(RunStopped, match=r"onnxruntime-genai cannot load it: .*genai_config\.json"):
        onnx.load_onnx(tmp_path)


def test_the_licence_of_a_model_from_the_hub_is_fetched_without_changing_its_folder(tmp_path, monkeypatch, caplog):
    from huggingface_hub import constants

    model = build_model(tmp_path / "model", "llama")
    contents = {file.name: file.read_bytes() for file in model.iterdir()} | {"LICENSE": b"terms"}
    with hub({"owner/model": contents}) as server:
        template = server.url + "/{repo_id}/resolve/{revision}/{filename}"
        settings = {"HF_HUB_CACHE": str(tmp_path / "hub"), "HF_HUB_OFFLINE": False, "ENDPOINT": server.url}
        for name, value in {**settings, "HUGGINGFACE_CO_URL_TEMPLATE": template}.items():
            monkeypatch.setattr(constants, name, value)
        out, _ = job.export_model("owner/model", "merged", str(tmp_path / "out"), check=False)
    assert (out / "LICENSE").read_text() == "terms"
    assert not [*(tmp_path / "hub").rglob("LICENSE")]
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", True)
    job.export_model("owner/model", "merged", str(tmp_path / "offline"), check=False)
    assert "the licence of owner/model could not be fetched" in caplog.text


@pytest.mark.parametrize(
    ("lost", "asked", "written"), [(0.01, None, "bfloat16"), (0.5, None, "float32"), (0.5, "bfloat16", "bfloat16")]
)
def test_an_update_that_rounding_would_lose_is_written_in_float32(tmp_path, monkeypatch, caplog, lost, asked, written):
    model = build_model(tmp_path / "model", "llama")
    build_adapter(model, tmp_path / "adapter")
    change_config(model / "config.json", {"dtype": "bfloat16"})
    share = property(lambda loss: lost * (loss.dtype != "float32"))
    monkeypatch.setattr("haloforge.trainer.merging._RoundingLoss.share", share)
    source = ExportSource(StartPoint(str(model), str(tmp_path / "adapter")), "mine")
    out = write_full_model(source, tmp_path / "out", asked)
    assert read_dtype(out) == written
    assert ("the adapter keeps all of it" in caplog.text) == bool(asked)


def test_an_adapter_of_a_model_from_the_hub_names_it_and_loads_without_our_cache(tmp_path, monkeypatch):
    from huggingface_hub import constants
    from peft import AutoPeftModelForCausalLM
    from transformers import AutoTokenizer

    base = build_model(tmp_path / f"ours/models--owner--model/snapshots/{COMMIT}", "llama")
    build_adapter(base, adapter := tmp_path / "adapter")
    cycles = [
        {"cycle": 0, "eval": {"a": {"prompts": 4, "greedy": 0.5}}},
        {"cycle": 1, "eval": {"a": {"prompts": 4, "greedy": 0.75, "intervals": {"greedy": (0.3, 0.95)}}}},
    ]
    make_portable(adapter, base, "mine", make_statistics() | {"best_cycle": 1, "cycles": cycles})
    card = (adapter / "README.md").read_text()
    assert all(text in card for text in ("base_model: owner/model\n", f"(revision {COMMIT})", "| 1 | 0.750 ["))
    assert str(tmp_path) not in card + (adapter / "adapter_config.json").read_text()
    assert f"serve owner/model --revision {COMMIT} --enable-lora" in format_serve_command(adapter)
    assert resolve_start_point(adapter, base).base_dir == str(base)
    with hub({"owner/model": {file.name: file.read_bytes() for file in base.iterdir()}}) as server:
        template = server.url + "/{repo_id}/resolve/{revision}/{filename}"
        settings = {"HF_HUB_CACHE": str(tmp_path / "theirs"), "HF_HUB_OFFLINE": False, "ENDPOINT": server.url}
        for name, value in {**settings, "HUGGINGFACE_CO_URL_TEMPLATE": template}.items():
            monkeypatch.setattr(constants, name, value)
        assert AutoPeftModelForCausalLM.from_pretrained(adapter).peft_config["default"].revision == COMMIT
        assert resolve_start_point(adapter).base_dir.endswith(f"theirs/models--owner--model/snapshots/{COMMIT}")
    assert AutoTokenizer.from_pretrained(adapter).chat_template == load_tokenizer(base).chat_template


def test_what_cannot_be_exported_is_refused_first(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    build_model(tmp_path / "model", "llama")
    (tmp_path / "full").mkdir()
    (tmp_path / "full/file").touch()
    for arguments, said in {
        ("model", "exl2"): "--format exl2 is not known: use merged, gguf, onnx",
        ("nothing", "merged"): "'nothing' not found",
        ("model", "merged", "full"): "full is not empty",
        ("model", "merged", "full/file"): "is a file: name a folder",
    }.items():
        with pytest.raises(BadInput, match=said):
            job.export_model(*arguments)
    with pytest.raises(BadInput, match="--quantize q1 is not known: use q4_0"):
        job.export_model("model", "gguf", quantize="q1")
    with pytest.raises(BadInput, match="--quantize works only with --format gguf"):
        job.export_model("model", "onnx", quantize="q8_0")
    with pytest.raises(BadInput, match=r"has no convert_hf_to_gguf\.py"):
        job.export_model("model", "gguf", llama_cpp="model")
    assert sorted(path.name for path in tmp_path.iterdir()) == ["full", "model"]


@pytest.mark.long
def test_a_real_model_answers_alike_in_every_format(tmp_path, monkeypatch, home):
    """The model comes from its hub, and llama.cpp's converter from the package index."""
    monkeypatch.setattr("huggingface_hub.constants.HF_HUB_OFFLINE", False)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("haloforge.hardware.formats.BF16_CPU_FLAGS", set())  # vLLM in float32, as ONNX is
    model, rates = "HuggingFaceTB/SmolLM2-135M-Instruct", {}
    for form, quantize in (("merged", None), ("onnx", None), ("gguf", None), ("gguf", "q8_0")):
        out = f"{form}-{quantize}"
        job.export_model(model, form, out, quantize=quantize, prompts="builtin:functions/heldout.jsonl", limit=12)
        rates[out] = json.loads((tmp_path / out / "export.json").read_text())["greedy"]
    assert rates["onnx-None"] == rates["merged-None"] == pytest.approx(rates["gguf-None"], abs=0.1)
    assert rates["gguf-q8_0"] >= rates["merged-None"] - 0.25
