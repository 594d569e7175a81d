"""A whole training on a data set of the hub, which is a local server here."""

from __future__ import annotations

import json

import pytest

from tests.support.hub import hub
from tests.support.hub_client import make_environment
from tests.support.tiny_models import build_model
from tests.support.whole_runs import command, finish

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("actors")]


def make_files(count):
    rows = [{"prompt": f"What follows {number}?", "completion": str(number + 1)} for number in range(count)]
    return {"train.jsonl": "".join(json.dumps(row) + "\n" for row in rows).encode()}


def test_a_training_keeps_its_rows_when_the_data_set_changes(tmp_path, monkeypatch):
    build_model(tmp_path / "model")
    options = ("--model=model", "--data=lab/numbers", "--output=sft", "--epochs=1", "--set=training.bf16=false")
    with hub({}) as server:
        for name, value in make_environment(server.url, tmp_path / "hf").items():
            monkeypatch.setenv(name, value)
        commit = server.push("lab/numbers", make_files(8))
        finish(command(tmp_path, *options, module="haloforge.sft"))

        server.push("lab/numbers", make_files(9))
        server.asked.clear()
        said = finish(command(tmp_path, *options, module="haloforge.sft"))
        assert "nothing is left to train" in said
        assert "--model sft/final_model --output sft-2 --data lab/numbers " in said
        assert server.fetched() == []
    assert f"lab/numbers:commit={commit}" in (tmp_path / "sft/resolved_config.yaml").read_text()
