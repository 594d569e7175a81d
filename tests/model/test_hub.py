"""Stand-ins for the hub, asked by its real client."""

from __future__ import annotations

import json
from pathlib import Path

import numpy
import pytest
from huggingface_hub import constants
from safetensors.numpy import save

from haloforge.core.hub import HubUnreachable
from haloforge.data import hub as data_hub
from haloforge.model import hub as model_hub
from haloforge.model.checkpoint import is_model, resolve_start_point
from tests.support.hub import COMMIT, hub


@pytest.mark.parametrize("fault", ["cut off", "empty", "a web page", "silent"])
def test_a_bad_answer_is_one_message_with_the_way_around(fault, monkeypatch, tmp_path):
    words = "cannot be reached" if fault == "silent" else "cannot be read"
    with hub({"org/name": {"config.json": b"{}"}}) as server:
        server.fault = fault
        for name, value in {"ENDPOINT": server.url, "HF_HUB_CACHE": str(tmp_path), "HF_HUB_OFFLINE": False}.items():
            monkeypatch.setattr(constants, name, value)
        for module in (model_hub, data_hub) if fault == "silent" else ():
            monkeypatch.setattr(module, "HUB_TIMEOUT_S", 0.2)
        with pytest.raises(HubUnreachable, match=f"{words}.*hf download org/name"):
            model_hub.fetch_small_files("org/name")
        with pytest.raises(HubUnreachable, match=f"{words}.*--input FOLDER"):
            list(data_hub.fetch_files(data_hub.HubSource("org/name", COMMIT, ("*.json",))))


def test_a_base_that_went_with_a_containers_cache_is_fetched_again_at_the_same_commit(monkeypatch, tmp_path):
    weights, gone = save({"a": numpy.zeros(1)}), f"/gone/hub/models--org--name/snapshots/{COMMIT}"
    (tmp_path / "adapter_config.json").write_text(json.dumps({"peft_type": "LORA", "base_model_name_or_path": gone}))
    (tmp_path / "adapter_model.safetensors").write_bytes(weights)
    with hub({"org/name": {"config.json": b'{"model_type": "qwen2"}', "model.safetensors": weights}}) as server:
        for name, value in {"ENDPOINT": server.url, "HF_HUB_CACHE": str(tmp_path), "HF_HUB_OFFLINE": False}.items():
            monkeypatch.setattr(constants, name, value)
        monkeypatch.setattr(
            constants, "HUGGINGFACE_CO_URL_TEMPLATE", server.url + "/{repo_id}/resolve/{revision}/{filename}"
        )
        start = resolve_start_point(tmp_path)
        start.fetch_weights()
    assert is_model(start.base_dir)
    assert Path(start.base_dir).name == COMMIT
    assert all(COMMIT in asked for asked in server.asked if "org/name" in asked)
    assert resolve_start_point(tmp_path) == start, "the cache serves it without the hub"
