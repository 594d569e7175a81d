"""Which runs test better prompts, and where the docs and examples for them come from."""

import json
import logging
from pathlib import Path

import pytest

from haloforge.core.errors import BadInput
from haloforge.jobs import raft
from haloforge.jobs.raft_setup import _record_identity
from tests.support.tiny_models import build_model

TRAINING = {"apples": "x + 1", "bridges": "x * 1.25", "clouds": "9 - x", "dunes": "20 / x"}
TEST = {"green apples": "x + 1", "long bridges": "x | 1"}
"""Each expression makes 5 of 4."""


@pytest.fixture(scope="module")
def base(tmp_path_factory):
    return build_model(tmp_path_factory.mktemp("base"))


@pytest.fixture(autouse=True)
def place(tmp_path, monkeypatch, home, base):
    monkeypatch.chdir(tmp_path)
    Path("base").symlink_to(base)
    Path("data").mkdir()
    Path("data/guide.md").write_text("# Apples\n\nCount apples.\n\n# Bridges\n\nCross bridges.\n")


def write_tasks(**fields):
    for file, tasks in (("data/train.jsonl", TRAINING), ("data/test.jsonl", TEST)):
        with open(file, "w") as stream:
            for words, body in tasks.items():
                name = words.replace(" ", "_")
                row = {"id": name, "prompt": f"With math, write {name}(x) for {words}.", "language": "python"}
                row["reference"] = f"import math\ndef {name}(x):\n    return math.floor({body})"
                row["tests"] = f"assert {name}(4) == 5"
                print(json.dumps(row | fields), file=stream)


def start(**settings):
    values = {"model.name": "base", "prompts": "data/train.jsonl", "evaluation.prompts": "data/test.jsonl"}
    values |= {"output_dir": "run", "generation.max_new_tokens": 16}
    config, prepared, folder = raft._check_inputs(raft.resolve_config(None, values | settings), fresh=False)
    with folder.hold(fresh=False):
        folder.statistics["run"]["base"] = prepared.start.base_dir
        _record_identity(folder, prepared.identity(config), config, prepared, {})
    return prepared


def test_a_run_on_a_library_takes_the_docs_of_its_rows_and_keeps_them(caplog):
    caplog.set_level(logging.INFO, "haloforge")
    write_tasks(library="math", metadata={"docs": ["guide.md"]})
    prepared = start()
    baselines = prepared.baselines
    assert "Cross bridges." in baselines.prompts["docs"]["long_bridges"].before[0].text
    assert "def bridges(x)" in baselines.prompts["examples"]["long_bridges"].before[-1].text
    assert baselines.longest_tokens > prepared.first_prompt.longest_tokens
    assert baselines.has_twin == {"green_apples": True, "long_bridges": False}
    assert "equals a training solution but for names: 1 of 2 in heldout" in caplog.text
    assert not [record for record in caplog.records if "language" in record.message]

    Path("data/guide.md").unlink()
    assert start().baselines == baselines


def test_other_runs_test_no_prompts_unless_docs_are_named():
    write_tasks()
    with pytest.raises(BadInput, match=r"docs .*missing\.md.* not found"):
        start(**{"evaluation.docs": "missing.md"})
    assert start().baselines is None
    assert list(start(**{"evaluation.docs": ["data/guide.md"]}).baselines.prompts) == ["examples", "docs"]


def test_a_small_context_gets_fewer_examples():
    write_tasks(library="math")
    longest = start().baselines.longest_tokens
    cut = start(**{"generation.max_model_len": longest, "output_dir": "small"}).baselines
    assert cut.longest_tokens + 16 < longest
    assert {len(task.before) for task in cut.prompts["examples"].values()} == {4}
