"""An export runs a model's own code only if `trust_remote_code` is set."""

from __future__ import annotations

import json
from contextlib import suppress

import pytest

from haloforge.config import RaftConfig
from haloforge.core.errors import RunStopped
from haloforge.export import job
from haloforge.export.model_code import remove_model_code
from haloforge.model.weight_files import change_config
from tests.support.tiny_models import build_model

pytestmark = pytest.mark.xdist_group("training")
OWN_TOKENIZER = """
import pathlib
from transformers import PreTrainedTokenizerFast

if __import__("sys").argv[0].endswith(("convert_hf_to_gguf.py", "builder.py")):
    pathlib.Path({mark!r}).touch()

class OwnTokenizer(PreTrainedTokenizerFast):
    pass
"""


def test_code_and_what_names_it_are_removed_and_a_vocabulary_is_not(tmp_path):
    auto_map = {"auto_map": {"AutoConfig": "someone/model--own.Config"}}
    (tmp_path / "config.json").write_text(json.dumps({"size": 1, "text_config": auto_map, **auto_map}))
    (tmp_path / "tokenizer_config.json").write_text('{"auto_map": ["own.Tokenizer", null]}')
    (tmp_path / "vocab.json").write_text('{"auto_map": 7}')
    (tmp_path / "own.py").touch()

    remove_model_code(tmp_path)
    assert {file.name: json.loads(file.read_text()) for file in tmp_path.iterdir()} == {
        "config.json": {"size": 1, "text_config": {}},
        "tokenizer_config.json": {},
        "vocab.json": {"auto_map": 7},
    }


@pytest.mark.long
@pytest.mark.parametrize(("form", "is_trusted"), [("gguf", False), ("gguf", True), ("onnx", False)])
def test_a_converter_runs_a_models_tokenizer_only_if_it_is_trusted(tmp_path, home, monkeypatch, form, is_trusted):
    monkeypatch.setenv("HF_MODULES_CACHE", str(tmp_path / "modules"))
    mark = tmp_path / "ran"
    model = build_model(tmp_path / "model", "llama")
    (model / "own.py").write_text(OWN_TOKENIZER.format(mark=str(mark)))
    change_config(model / "tokenizer_config.json", {"auto_map": {"AutoTokenizer": [None, "own.OwnTokenizer"]}})
    if form == "gguf":  # one of the architectures for which llama.cpp trusts every model
        change_config(model / "config.json", {"architectures": ["DreamModel"]})

    config = RaftConfig.model_validate({"model": {"trust_remote_code": is_trusted}})
    with suppress(RunStopped):  # llama.cpp does not know the tiny vocabulary, but finds that out after loading it
        job.export_model(str(model), form, str(tmp_path / "out"), check=False, config=config)
    assert mark.exists() == is_trusted
    assert (model / "own.py").exists()
