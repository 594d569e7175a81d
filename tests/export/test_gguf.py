"""GGUF files: which quantisation is kept, and what llama.cpp itself makes of a tiny model."""

from __future__ import annotations

import json
import struct
import sys
import urllib.request
from dataclasses import asdict
from types import SimpleNamespace

import pytest

from haloforge.config import RaftConfig
from haloforge.config.deadline import Deadline
from haloforge.core.errors import BadInput, RunStopped
from haloforge.core.records import Case, Sample, Task, VerifyResult
from haloforge.evaluation.rows import make_sample_row, make_verdict_row
from haloforge.export import gguf, job, llama_cpp
from haloforge.export.modelfile import build_modelfile
from haloforge.judge.importers.foreign_rows import write_prompts
from haloforge.model.checkpoint import find_model
from haloforge.model.infill import INFILL_FORMATS
from haloforge.model.rendering import load_tokenizer
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import Checkpoint
from haloforge.run.provenance import describe_measurement
from haloforge.stats.outcomes import make_outcomes
from tests.support.published_layouts import build_published_model
from tests.support.published_tokenizers import read_trl_template
from tests.support.tiny_models import build_adapter, build_model, build_tokenizer, give_tokenizer

pytestmark = pytest.mark.xdist_group("training")
TASKS = "builtin:functions/heldout.jsonl"


NO_TIME = {"deadline": SimpleNamespace(seconds_left=1e-9)}
"""Not over, but too short for another file."""


def fake_llama_cpp(monkeypatch, tmp_path, get_rate=None):
    """Make each file hold the name of its type, which decides its rate. Return the types that get loaded."""
    loaded = []
    monkeypatch.setattr(gguf, "find_tools", lambda *_: gguf.Tools(tmp_path, ()))
    monkeypatch.setattr(gguf, "convert_model", lambda model, file, converter: file.write_text("f16"))
    monkeypatch.setattr(gguf, "quantise", lambda whole, file, kind, quantiser: file.write_text(kind))
    monkeypatch.setattr(gguf, "load_gguf", lambda file, model: loaded.append(file.read_text()))

    def measure(source, form, file, model):
        return make_outcomes({"task": get_rate(source, file.read_text())}, {}) if source.tasks else {}

    monkeypatch.setattr(job, "measure_export", measure)
    return loaded


@pytest.mark.few(2)
@pytest.mark.parametrize(
    ("options", "kept", "tried"),
    [
        ({}, "q8_0", "f16 q4_k_m q5_k_m q6_k q8_0"),
        ({"baseline": 0}, "q4_k_m", "f16 q4_k_m q4_0"),
        ({"baseline": 0.4, "deadline": Deadline.after(1e6)}, "q6_k", "f16 q4_k_m q5_k_m q6_k"),
        (NO_TIME, "f16", "f16"),
        ({"reference": 0.3}, "q4_0", "q4_k_m q4_0"),
        ({"baseline": 0, "reference": 0.6, **NO_TIME}, "q4_k_m", "q4_k_m"),
        ({"reference": 0.65, **NO_TIME}, "q8_0", "q4_k_m"),
        ({"reference": 0.9}, "f16", "q4_k_m q5_k_m q6_k q8_0 f16"),
    ],
)
def test_the_smallest_file_that_keeps_the_gain_stays(tmp_path, monkeypatch, home, options, kept, tried):
    rates = {"f16": 0.6, "q4_0": 0.3, "q4_k_m": 0.55, "q5_k_m": 0.57, "q6_k": 0.58, "q8_0": 0.6}
    loaded = fake_llama_cpp(monkeypatch, tmp_path, lambda source, kind: rates[kind])
    model, out = str(build_model(tmp_path / "m", "llama")), tmp_path / "out"
    file, said = job.export_model(model, "gguf", str(out), quantize="smallest", prompts=TASKS, **options)
    assert [*out.glob("*.gguf")] == [file] == [out / f"m-{kept}.gguf"]
    assert (file.read_text(), sorted(loaded)) == (kept, sorted({kept, *tried.split()}))
    assert (out / "Modelfile").read_text().startswith(f"FROM ./{file.name}\n")
    figures = json.loads((out / "export.json").read_text())
    assert (" ".join(figures["tried"]).lower(), said.count(" in ")) == (tried, len(tried.split()))
    assert figures["quantize"] == "smallest"
    assert (figures["greedy"], "not measured" in said) == ((rates[kept], False) if kept in tried else (None, True))
    with pytest.raises(BadInput, match="smallest needs tasks"):
        job.export_model(model, "gguf", quantize="smallest")


def write_run(folder, validation):
    """Write a run whose base model solves 5 of the 10 tasks of each set, and whose trained model solves 8."""
    ids = {"validation": [f"v{number}" for number in range(10)], "test": [f"t{number}" for number in range(10)]}
    tasks = [Task(id_, f"Print {id_}.", "python", (Case("", id_),)) for id_ in (*ids["validation"], *ids["test"])]
    build_model(folder / "final_model", "llama")
    write_prompts(folder / "tasks.jsonl", tasks)

    run = RunFolder(folder)
    config = RaftConfig(prompts=str(folder / "tasks.jsonl"))
    run.write_config({"prompts": config.prompts})
    run.statistics["best_cycle"] = 1
    run.statistics["run"]["split"] = run.statistics["run"]["split"] | ids | ({} if validation else {"validation": []})
    run.statistics["run"]["provenance"] = asdict(describe_measurement(config, tasks, folder, {}, {}))
    run.save()
    for checkpoint, solved in ((Checkpoint(0), 5), (Checkpoint(1), 8)):
        for name, list_rows in (("validation", run.validation_rows), ("test", run.evaluation_rows)):
            samples, verdicts = list_rows(checkpoint)
            for number, id_ in enumerate(ids[name]):
                sample = Sample(f"0/eval/{id_}/0", id_, 0, 0, "", (1,), (2,), "stop", temperature=0.0)
                samples.append(make_sample_row(sample, ""))
                verdicts.append(make_verdict_row(sample, "", VerifyResult(number < solved, float(number < solved))))
    run.close()


@pytest.mark.few(1)
@pytest.mark.parametrize(("validation", "kept"), [(True, "q5_k_m"), (False, "q8_0")])
def test_a_runs_validation_tasks_choose_the_file_and_its_test_tasks_measure_it(tmp_path, monkeypatch, validation, kept):
    # 0.75 is above 90% of the trained rate, but below 0.5 + 0.9 × 0.3 = 0.77. On the test tasks, any type would do.
    rates = {"v0": {"q4_k_m": 0.75, "q5_k_m": 0.78}, "t0": {kept: 0.9}}
    write_run(tmp_path / "run", validation)
    fake_llama_cpp(monkeypatch, tmp_path, lambda source, kind: rates[min(source.tasks)][kind])

    file, said = job.export_model(str(tmp_path / "run"), "gguf", str(tmp_path / "out"), quantize="smallest")
    assert file.read_text() == kept
    assert said.startswith("greedy on 10 tasks: 0.800 as trained, 0.900")
    figures = json.loads((tmp_path / "out" / "export.json").read_text())
    assert figures.get("validation", {}).get("baseline") == (0.5 if validation else None)
    with pytest.raises(BadInput, match="the run has its own"):
        job.export_model(str(tmp_path / "run"), "gguf", quantize="smallest", baseline=0.4)


def test_a_model_whose_experts_have_4_bits_is_not_quantised_again(tmp_path):
    model = build_published_model(tmp_path / "model", "gpt_oss", build_tokenizer(tmp_path))
    with pytest.raises(BadInput, match="4 bits already"):
        job.export_model(str(model), "gguf", str(tmp_path / "out"), quantize="q4_k_m", check=False)


def test_a_file_that_llama_cpp_cannot_load_stops_the_export_also_without_a_check(tmp_path, monkeypatch):
    monkeypatch.setattr(gguf, "find_tools", lambda *_: gguf.Tools(tmp_path, ()))
    header_only = b"GGUF" + struct.pack("<IQQ", 3, 0, 0) + bytes(8)
    monkeypatch.setattr(gguf, "convert_model", lambda model, file, converter: file.write_bytes(header_only))
    model = build_model(tmp_path / "m", "llama")
    (model / "LICENSE.txt").write_text("terms")
    with pytest.raises(RunStopped, match=r"cannot load m-f16\.gguf: .*unknown model architecture"):
        job.export_model(str(model), "gguf", str(tmp_path / "out"), check=False)
    assert sorted(file.name for file in (tmp_path / "out").iterdir()) == ["LICENSE.txt", "Modelfile", "m-f16.gguf"]


@pytest.mark.long
def test_granites_f16_file_is_exported_with_a_warning_of_its_overflow(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr("huggingface_hub.constants.HF_HUB_OFFLINE", False)
    job.export_model("ibm-granite/granite-4.0-350m", "gguf", str(tmp_path / "out"), check=False)
    assert "if a prompt lacks the chat template" in caplog.text


@pytest.mark.parametrize("chat", [False, True])
def test_ollama_gets_the_format_for_an_editors_suffix(tmp_path, chat):
    model = build_model(tmp_path, "llama")
    tokenizer = build_tokenizer(model, chat=chat)
    tokenizer.add_tokens([*INFILL_FORMATS[0]], special_tokens=True)
    if not chat:
        (model / "chat_template.jinja").unlink()
    tokenizer.save_pretrained(model)
    middle = "{{ if .Suffix }}<|fim_prefix|>{{ .Prompt }}<|fim_suffix|>{{ .Suffix }}<|fim_middle|>{{ else }}"
    rest = '{{ $previous := "start" }}' if chat else "{{ .Prompt }}{{ end }}"
    assert f'TEMPLATE """{middle}{rest}' in build_modelfile(model, "a.gguf", {})


@pytest.mark.parametrize(
    ("name", "has_suffix"), [("qwen2_5", True), ("qwen3", False), ("llama3_1", False), ("llama3", True)]
)
def test_a_chat_model_takes_a_suffix_only_where_it_loses_no_tools_or_reasoning_by_it(tmp_path, name, has_suffix):
    model = build_model(tmp_path, "llama")
    tokenizer = build_tokenizer(model)
    tokenizer.add_tokens([*INFILL_FORMATS[0]], special_tokens=True)
    tokenizer.eos_token, tokenizer.bos_token = "<|im_end|>", "<|endoftext|>"
    tokenizer.chat_template = read_trl_template(name)
    tokenizer.save_pretrained(model)
    said = build_modelfile(model, "a.gguf", {})
    assert ("{{ if .Suffix }}" in said, "<tool_call>" in said) == (has_suffix, name.startswith("qwen"))


def test_a_built_checkout_of_llama_cpp_brings_its_own_quantiser(tmp_path, monkeypatch):
    monkeypatch.setattr(llama_cpp, "find_quantiser", lambda: ["ours"])
    (tmp_path / "convert_hf_to_gguf.py").touch()
    assert gguf.find_tools("q8_0", str(tmp_path)) == (tmp_path, ["ours"])
    built = tmp_path / "build/bin/llama-quantize"
    built.parent.mkdir(parents=True)
    built.touch()
    assert gguf.find_tools("q8_0", str(tmp_path)) == (tmp_path, [str(built)])


@pytest.mark.long
def test_llama_cpp_rounds_as_the_training_did_and_fills_in_the_middle(tmp_path, monkeypatch):
    """The tokenizer comes from the hub, because llama.cpp takes only those that it knows."""
    import torch
    import xllamacpp

    from haloforge.model.weight_files import WeightFiles
    from haloforge.trainer.merging import merge_adapter
    from haloforge.trainer.rounding import round_to_q4_0

    monkeypatch.setattr("huggingface_hub.constants.HF_HUB_OFFLINE", False)
    tokenizer, marks = load_tokenizer(find_model("HuggingFaceTB/SmolLM2-135M")), INFILL_FORMATS[0]
    tokenizer.add_tokens([*marks], special_tokens=True)
    model = build_model(tmp_path / "model", "llama", dtype="bfloat16", chat=False, tie_word_embeddings=False)
    give_tokenizer(model, tokenizer)
    adapter = build_adapter(model, tmp_path / "sft/final_model")
    trained = {"run": {"identity": {"training": {"quantize": "q4_0"}}}}
    (tmp_path / "sft/sft_statistics.json").write_text(json.dumps(trained))
    file, _ = job.export_model(str(tmp_path / "sft"), "gguf", str(tmp_path / "out"), check=False)
    assert file.name == "sft-q4_0.gguf"

    monkeypatch.syspath_prepend(llama_cpp.find_source() / "gguf-py")
    monkeypatch.delitem(sys.modules, "gguf", raising=False)
    from gguf import GGUFReader, dequantize

    merge_adapter(str(model), adapter, tmp_path / "merged", "float32")
    merged, stored = WeightFiles(tmp_path / "merged").tensors, {one.name: one for one in GGUFReader(file).tensors}
    names = {"embed_tokens": "token_embd", "layers.0.mlp.down_proj": "blk.0.ffn_down"}
    for ours, theirs in (names | {"layers.1.self_attn.v_proj": "blk.1.attn_v"}).items():
        read = dequantize(stored[f"{theirs}.weight"].data, stored[f"{theirs}.weight"].tensor_type)
        assert torch.equal(round_to_q4_0(merged[f"model.{ours}.weight"]), torch.from_numpy(read))

    settings = xllamacpp.CommonParams()
    settings.model.path, settings.n_ctx, settings.verbosity = str(file), 1024, -1
    server = xllamacpp.Server(settings)  # on a free port of the loopback
    asked = json.dumps({"input_prefix": "def f(n):\n", "input_suffix": "\n    return m\n", "n_predict": 3}).encode()
    with urllib.request.urlopen(f"{server.listening_address}/infill", asked, timeout=60) as reply:
        answer = json.load(reply)
    assert answer["prompt"].endswith(marks.join("def f(n):\n", "\n    return m\n"))
    assert answer["tokens_predicted"] > 0
