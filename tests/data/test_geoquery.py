"""GeoQuery is fetched once, and its splits are apart."""

from __future__ import annotations

import hashlib
import json
import os
from pathlib import Path

import pytest

from haloforge.core.errors import BadInput
from haloforge.data import geoquery
from haloforge.data.prepare import prepare_data
from haloforge.jobs.preparation.leaks import drop_leaks, refuse_leaked_answers
from haloforge.jobs.preparation.tasks import add_few_shot, read_few_shot
from haloforge.judge.kinds import get_subject
from haloforge.judge.tasks.prompts import read_prompts
from tests.support.shop import write_database


def test_the_pinned_files_are_fetched_once_and_their_variables_filled(tmp_path, home, monkeypatch):
    query = 'SELECT CUSTOMERSalias0.NAME FROM CUSTOMERS AS CUSTOMERSalias0 WHERE CUSTOMERSalias0.CITY = "city0" ;'
    sentences = [{"question-split": "test", "text": "in city0", "variables": some} for some in ({}, {"city0": "Kiev"})]
    published = [{"sql": [query], "variables": [{"name": "city0", "example": "Oslo"}], "sentences": sentences}]
    remote = write_database(tmp_path / "remote" / geoquery.DATABASE).parent
    monkeypatch.setattr(geoquery, "URL", remote.as_uri())
    with pytest.raises(BadInput, match=r"cannot fetch GeoQuery .* use --input FOLDER"):
        prepare_data("geoquery", tmp_path / "test.jsonl", split="test")
    (remote / geoquery.QUESTIONS).write_text(json.dumps(published))
    with pytest.raises(BadInput, match="is not the one of commit"):
        prepare_data("geoquery", tmp_path / "test.jsonl", split="test")
    for file in remote.iterdir():
        monkeypatch.setitem(geoquery.SHA256, file.name, hashlib.sha256(file.read_bytes()).hexdigest())
    prepare_data("geoquery", tmp_path / "test.jsonl", split="test")
    (remote / geoquery.QUESTIONS).unlink()
    prepare_data("geoquery", tmp_path / "test.jsonl", split="test")
    (task,) = read_prompts(tmp_path / "test.jsonl")
    assert (get_subject(task), task.reference) == ("in Oslo", "SELECT name FROM customers WHERE city = 'Oslo';")


@pytest.mark.long
def test_the_real_splits_share_no_question_and_the_examples_give_no_answer_away(tmp_path, home):
    if not (folder := os.environ.get("HALOFORGE_TEST_DATA")):
        pytest.skip("HALOFORGE_TEST_DATA is not set")
    splits = {}
    for name in geoquery.SPLITS:
        file = tmp_path / f"{name}.jsonl"
        prepare_data("geoquery", file, format="prompts", split=name, input=str(Path(folder, "geoquery")))
        splits[name] = {task.id: task for task in read_prompts(file)}
    assert [*map(len, splits.values())] == [419, 148, 269, 3]
    assert len({id_ for split in splits.values() for id_ in split}) == 522 + 48 + 269
    trained = add_few_shot(splits["train"], read_few_shot(tmp_path / "examples.jsonl"))
    refuse_leaked_answers(trained.values(), [*splits["dev"].values(), *splits["test"].values()])
    assert len(drop_leaks(trained, {"test": splits["test"]})) >= 418
