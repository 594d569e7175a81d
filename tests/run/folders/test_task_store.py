"""When a job's stored rows serve, and when it must import again."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from haloforge.core.errors import BadInput
from haloforge.run.folders.task_store import STORE_FILE, digest_source, read_store, write_store

PARTS = {"tasks": [{"id": "a"}, {"id": "b"}], "nothing": [], "test": [{"id": "c"}]}


@pytest.fixture(autouse=True)
def shards(tmp_path, monkeypatch, home):
    monkeypatch.chdir(tmp_path)
    Path("data").mkdir()
    for name in ("one", "two"):
        Path(f"data/{name}.jsonl").write_text(f'{{"prompt": "{name}"}}\n')


def store(*names, parts=PARTS):
    write_store(Path(), {str(number): digest_source(name) for number, name in enumerate(names)}, {}, parts)


def read(*names, reading=None):
    return read_store(Path(), {str(number): digest_source(name) for number, name in enumerate(names)}, reading or {})


@pytest.mark.parametrize("name", ["data", "data/*.jsonl", "data/one.jsonl"])
def test_the_bytes_of_a_source_decide_and_not_its_place(name):
    store(name)
    shutil.copytree("data", "copy")
    assert read(name) == read(name.replace("data", "copy")) == PARTS

    Path("data/one.jsonl").write_text('{"prompt": "One"}\n')
    assert read(name) is None

    shutil.rmtree("data")
    assert read(name) == PARTS


def test_a_data_set_on_the_hub_is_known_by_its_commit():
    store(f"owner/set:commit={'a' * 40}")
    assert read(f"owner/set:commit={'a' * 40}") == PARTS
    assert read(f"owner/set:commit={'b' * 40}") is None


def test_another_source_or_way_of_reading_needs_an_import():
    store("data/one.jsonl")
    assert read("data/one.jsonl", "data/two.jsonl") is None
    assert read("data/one.jsonl", reading={"columns": {"prompt": "input"}}) is None


def test_a_source_that_is_gone_is_named_if_another_has_changed():
    store("data/one.jsonl", "data/two.jsonl")
    Path("data/one.jsonl").unlink()
    Path("data/two.jsonl").write_text("{}\n")
    with pytest.raises(BadInput, match=r"one\.jsonl cannot be found.*\n  data/two\.jsonl has changed"):
        read("data/one.jsonl", "data/two.jsonl")


def test_a_half_copied_store_does_not_serve():
    store("data")
    Path(STORE_FILE).write_bytes(Path(STORE_FILE).read_bytes()[:-5])
    assert read("data") is None


def test_rows_with_a_secret_column_are_not_stored(caplog):
    store("data")
    store("data", parts={"tasks": [{"id": "a", "metadata": {"service": {"api_key": "made-up-value"}}}]})
    assert not Path(STORE_FILE).exists()
    assert "service.api_key seems to hold a secret" in caplog.text
