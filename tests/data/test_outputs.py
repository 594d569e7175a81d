"""The files that `data` commands write fit together, and are whole."""

import json

import pytest
from typer.testing import CliRunner

from haloforge.core.errors import BadInput
from haloforge.core.files import hold_output
from haloforge.data import hub
from tests.support.cli import app


@pytest.fixture
def split(tmp_path, monkeypatch):
    monkeypatch.setenv("HALOFORGE_HOME", str(tmp_path / "home"))
    rows = [{"prompt": f"Spell {animal}.", "answer": animal} for animal in ("ant", "bee", "cat", "dog", "elk", "fox")]
    (tmp_path / "rows.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    return lambda *options: CliRunner().invoke(app, ["data", "split", str(tmp_path / "rows.jsonl"), *options])


def test_a_split_writes_nothing_while_another_command_writes_one_of_its_files(split, tmp_path):
    with hold_output(tmp_path / "heldout.jsonl"):
        result = split()
    assert (result.exit_code, "another command is writing" in result.output) == (2, True)
    assert not (tmp_path / "train.jsonl").exists()


def test_a_new_split_removes_the_validation_rows_of_an_earlier_one_unless_they_were_edited(split, tmp_path):
    validation = tmp_path / "validation.jsonl"
    assert split("--validation", "0.3").exit_code == split("--seed", "1").exit_code == 0
    assert not validation.exists()

    validation.write_text('{"prompt": "Mine."}\n')
    assert split().exit_code == 0
    assert validation.exists()


def test_some_cached_shards_give_the_first_rows_but_not_the_whole_set(monkeypatch):
    name = "data/train-00000-of-00002-ab12.parquet"
    monkeypatch.setattr(hub, "_list_files", lambda source: ([name], True))
    monkeypatch.setattr(hub, "fetch_file", lambda source, name, which: name)
    files = hub.fetch_files(hub.HubSource("org/name", "c" * 40, ("data/train-*.parquet",)))
    assert next(files) == name
    with pytest.raises(BadInput, match="only 1 of the 2 files"):
        next(files)
