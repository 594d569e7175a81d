"""What is said about a model before its training starts."""

from __future__ import annotations

import json

import pytest

from haloforge.config import RaftConfig, SftConfig
from haloforge.core.errors import BadInput
from haloforge.jobs.preparation.raft import prepare_run
from haloforge.jobs.preparation.sft import prepare_sft
from tests.support.architectures import EXPERTS
from tests.support.tiny_models import build_model


def prepare(kind, model, **settings):
    rows = model.with_name("rows.jsonl")
    if kind == "raft":
        rows.write_text(json.dumps({"prompt": "write sum", "language": "python", "tests": "assert f() == 1"}) + "\n")
        settings |= {"prompts": str(rows), "evaluation": {"holdout": 0}}
        return prepare_run(RaftConfig.model_validate({"model": {"name": str(model)}, **settings}))
    rows.write_text(json.dumps({"prompt": "write sum", "completion": "int main"}) + "\n")
    settings |= {"data": {"train_file": str(rows)}}
    return prepare_sft(SftConfig.model_validate({"model": {"name": str(model)}, **settings}))


@pytest.mark.few(2)
@pytest.mark.parametrize(
    ("kind", "architecture", "more", "said"),
    [
        ("raft", "qwen3_moe", EXPERTS, "(qwen3_moe) has limits: on a CPU, vLLM restarts on a merged model"),
        ("sft", "qwen3_moe", EXPERTS, None),
        ("sft", "falcon", {}, "(falcon) has limits: it trains without packing or prefix sharing"),
        ("raft", "gpt2", {}, "the architecture gpt2 is not tested from training to export"),
        ("raft", "llama", {}, None),
    ],
)
def test_an_architectures_limits_are_said_first(tmp_path, home, caplog, kind, architecture, more, said):
    prepare(kind, build_model(tmp_path / "model", architecture, **more))
    assert said in caplog.text if said else "architecture" not in caplog.text.replace(str(tmp_path), "")


def test_a_quantised_model_is_not_trained_in_full(tmp_path):
    file = build_model(tmp_path / "model") / "config.json"
    file.write_text(json.dumps(json.loads(file.read_text()) | {"quantization_config": {"quant_method": "mxfp4"}}))
    with pytest.raises(BadInput, match="stores them quantised: use method lora"):
        prepare("sft", file.parent, method="full")
