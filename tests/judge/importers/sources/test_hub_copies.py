"""Data sets on the hub, through the real `datasets` and a local server that speaks the hub's protocol."""

from __future__ import annotations

import gzip
import io
import json
import random
import shutil
from functools import partial

import pyarrow
import pyarrow.parquet
import pytest

from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.jobs.preparation.commits import pin_data_sets
from haloforge.judge.importers.conversations import read_sft_rows
from haloforge.judge.importers.sources.files import read_rows
from haloforge.judge.importers.sources.hub_copies import pin_commit, unpin_if_outdated
from haloforge.judge.importers.sources.sources import find_source, find_validation_split
from haloforge.judge.tasks.prompts import read_prompts
from haloforge.rewards.rows import load_rows
from haloforge.run.folders.output import OutputFolder
from tests.support.hub import hub
from tests.support.hub_client import client, run_command

pytestmark = pytest.mark.xdist_group("hub client")

CARD = b"""---
configs:
- config_name: easy
  data_files:
  - {split: train, path: easy/train-*}
  - {split: test, path: easy/test-*}
- config_name: hard
  data_files:
  - {split: test, path: hard/test-*}
  - {split: extra, path: hard/extra-*}
---
"""


def make_rows(*ids):
    return [{"id": id_, "prompt": f"Где {id_}?", "answer": f"у {id_}"} for id_ in ids]


def as_parquet(rows, **options):
    data = io.BytesIO()
    pyarrow.parquet.write_table(pyarrow.Table.from_pylist(rows), data, **options)
    return data.getvalue()


def as_jsonl(rows):
    return "".join(json.dumps(row) + "\n" for row in rows).encode()


REPOSITORIES = {
    "lab/places": {
        "README.md": CARD,
        "easy/train-0.parquet": as_parquet(make_rows("a", "b")),
        "easy/train-1.parquet": as_parquet(make_rows("c")),
        "easy/test-0.parquet": as_parquet(make_rows("d")),
        "hard/test-0.parquet": as_parquet(make_rows("e")),
        "hard/extra-0.parquet": as_parquet(make_rows("f")),
    },
    "lab/plain.v2": {"rows.jsonl": as_jsonl(make_rows("g", "h"))},
    "lab/scripted": {
        "scripted.py": b"open('has-run', 'w')",
        "rows.jsonl": as_jsonl(make_rows("i")),
        "rows2.parquet": as_parquet(make_rows("j")),
    },
    "lab/converted": {
        "all/train/0000.parquet": as_parquet(make_rows("k", "l")),
        "all/test/0000.parquet": as_parquet(make_rows("m")),
        "easy/partial-train/0000.parquet": as_parquet(make_rows("k")),
    },
    "lab/damaged": {"train.parquet": b"PAR1 cut off"},
    "lab/gated": None,
}


@pytest.fixture(scope="module")
def server():
    with hub(REPOSITORIES) as server:
        yield server


@pytest.fixture(scope="module")
def process(server, tmp_path_factory):
    with client(server.url, tmp_path_factory.mktemp("hf")) as call:
        yield call


@pytest.fixture
def call(process, tmp_path):
    return partial(process, tmp_path)


@pytest.mark.few(2)
@pytest.mark.parametrize(
    ("name", "ids"),
    [
        ("lab/plain.v2", "gh"),
        ("lab/places:subset=easy", "abc"),
        ("lab/places@main:subset=easy:split=test", "d"),
        ("lab/places:limit=2:subset=easy", "ab"),
        ("hf://datasets/lab/places:subset=hard:split=extra", "f"),
        ("hf://datasets/lab/places/easy:split=test", "d"),
        ("hf://datasets/lab/places/hard/test-0.parquet", "e"),
        ("hf://datasets/lab/places@main/*/test-*.parquet", "de"),
        ("hf://datasets/lab/scripted/rows*", "ij"),
        ("lab/converted@refs/convert/parquet:subset=all", "kl"),
        ("lab/converted@refs/convert/parquet:subset=all:split=test", "m"),
    ],
)
def test_a_name_selects_its_rows(call, name, ids):
    assert [(task.id, task.text) for task in call(read_prompts, name)] == [(id_, f"Где {id_}?") for id_ in ids]


@pytest.mark.parametrize(
    ("name", "words"),
    [
        ("lab/places", "several subsets; choose one with :subset=NAME: easy, hard"),
        ("lab/places:subset=esay", "no subset 'esay'"),
        ("lab/places:subset=hard", "no split 'train', but test, extra; choose one with :split=NAME"),
        ("lab/places:test", "cannot read 'test' in lab/places:test; expected :subset=NAME"),
        ("hf://datasets/lab/places/easy/dev.parquet", "has no files easy/dev.parquet"),
        ("hf://lab/places", "expected hf://datasets/OWNER/NAME"),
        ("lab/gated", "accept its terms"),
        ("lab/damaged", "cannot read lab/damaged"),
        ("lab/scripted", "haloforge runs none.*such as hf://datasets/lab/scripted/rows.jsonl"),
        ("lab/converted@refs/convert/parquet", "several subsets; choose one with :subset=NAME: all, easy"),
        ("dtaa/train", "'dtaa/train' not found as a path in .* there is no data set at"),
    ],
)
def test_what_cannot_be_read_is_refused_with_its_cause(call, tmp_path, name, words):
    with pytest.raises(BadInput, match=words):
        call(read_prompts, name)
    assert [path for path in tmp_path.rglob("*") if path.is_file()] == []


@pytest.mark.parametrize("file", ["rows.jsonl.gz", "rows.json", "rows.csv"])
def test_values_arrive_as_they_are_written(call, server, file):
    rows = [{"day": "2024-01-31", "code": "007", "size": 2**70}, {"day": "2024-02-01", "code": "NA", "size": 0.5}]
    contents = {"rows.jsonl.gz": gzip.compress(as_jsonl(rows)), "rows.json": json.dumps(rows, indent=1).encode()}
    if file == "rows.csv":
        rows = [row | {"size": str(row["size"])} for row in rows]
        contents[file] = "\n".join(map(";".join, [rows[0], *(row.values() for row in rows)])).encode()
    server.push("lab/values", {file: contents[file]})
    assert call(find_source, "lab/values", "rows").read_bytes() == as_jsonl(rows)


def test_a_split_of_which_the_hub_has_converted_only_the_start_is_named(call):
    name = "lab/converted@refs/convert/parquet:subset=easy"
    code, said = call(run_command, "data", "stats", name)
    assert (code, "has only the first rows" in " ".join(said.split())) == (0, True), said


def test_labels_and_json_arrive_alike_from_the_hub_and_from_a_file(call, server, tmp_path):
    label = {"_type": "ClassLabel", "names": ["no", "yes"]}
    features = {"answer": label, "level": label, "turns": {"_type": "List", "feature": {"_type": "Json"}}}
    turns = pyarrow.ListArray.from_arrays([0, 1, 1], pyarrow.array(['{"a": 1}'], pyarrow.json_()))
    table = pyarrow.table({"answer": [1, -1], "level": [0, 1], "turns": turns})
    table = table.replace_schema_metadata({"huggingface": json.dumps({"info": {"features": features}})})
    pyarrow.parquet.write_table(table, file := tmp_path / "train.parquet")
    server.push("lab/labels", {file.name: file.read_bytes()})

    expected = [{"answer": "yes", "level": 0, "turns": [{"a": 1}]}, {"answer": None, "level": 1, "turns": []}]
    for source in (file, call(find_source, "lab/labels", "rows")):
        assert [row for _, row in read_rows(source, "rows")] == expected


def test_a_data_set_cannot_take_its_rows_from_a_file_of_this_machine(call, server, tmp_path):
    (tmp_path / "mine.jsonl").write_bytes(as_jsonl(make_rows("mine")))
    card = f"---\nconfigs:\n- config_name: default\n  data_files: {tmp_path}/mine.jsonl\n---\n"
    server.push("lab/outside", {"README.md": card.encode()})
    with pytest.raises(BadInput, match="don't belong to lab/outside"):
        call(read_prompts, "lab/outside")


@pytest.mark.few(1)
@pytest.mark.parametrize("suffix", ["parquet", "jsonl"])
def test_a_limit_downloads_only_the_start_of_a_large_file(call, server, suffix):
    noise = random.Random(0).randbytes
    rows = [row | {"notes": noise(10_000).hex()} for row in make_rows(*map(str, range(1000)))]
    shard = as_parquet(rows, row_group_size=20, compression="none") if suffix == "parquet" else as_jsonl(rows)
    server.push("lab/large", {f"data/train-0000{number}-of-00003.{suffix}": shard for number in range(3)})
    before = server.sent_bytes

    code, said = call(run_command, "benchmark", "run", "--tasks", "lab/large", "--limit", "3", "--answers", "reference")
    assert (code, "reference-large.json" in said) == (0, True), said
    share = (server.sent_bytes - before) / len(shard)
    assert share < 0.9  # how far pyarrow reads ahead depends on the load


def test_the_start_of_a_large_csv_file_keeps_its_texts(call, server):
    table = b"code,answer,notes\n" + (b"007,NA," + b"x" * 200 + b"\n") * 100_000
    server.push("lab/table", {"rows.csv": table})
    before = server.sent_bytes

    row = json.loads(call(find_source, "lab/table:limit=1", "rows").read_bytes())
    share = (server.sent_bytes - before) / len(table)
    assert (row["code"], row["answer"], share < 0.5) == ("007", "NA", True)


def test_a_stored_run_keeps_its_rows_and_needs_no_hub(call, server, tmp_path):
    commit = server.push("lab/growing", {"train.jsonl": as_jsonl(make_rows("a"))})
    values = {"prompts": "lab/growing", "evaluation.prompts": {"other": "lab/plain.v2"}, "output_dir": "run"}
    typed = RaftConfig().with_values(values)
    begun = call(pin_data_sets, typed, False)
    assert begun.prompts == f"lab/growing:commit={commit}:reader=2"
    tasks = call(read_prompts, begun.prompts)
    (tmp_path / "run").mkdir()
    OutputFolder(tmp_path / "run").write_config(begun.model_dump(mode="json"))

    server.push("lab/growing", {"train.jsonl": as_jsonl(make_rows("a", "b"))})
    (tmp_path / "lab").mkdir()
    server.asked.clear()
    assert call(pin_data_sets, typed, True) == begun
    assert call(read_prompts, begun.prompts) == tasks
    assert server.asked == []

    # Another machine gets the same rows, and a new run the new ones.
    shutil.rmtree(tmp_path / "home")
    (tmp_path / "lab").rmdir()
    assert call(read_prompts, begun.prompts) == tasks
    assert len(call(read_prompts, call(pin_data_sets, typed, False).prompts)) == 2


def test_only_a_stored_run_uses_the_copy_of_an_earlier_reader(call):
    stored = call(pin_commit, "lab/plain.v2").removesuffix(":reader=2")
    call(find_source, stored, "rows").write_bytes(as_jsonl(make_rows("old")))

    def read_ids(*names):
        return [task.id for task in call(read_prompts, call(pin_commit, *names))]

    assert read_ids("lab/plain.v2", stored) == read_ids(stored, stored) == ["old"]
    assert read_ids("lab/plain.v2") == read_ids(stored) == ["g", "h"]


def test_a_name_loses_its_commit_only_if_the_hub_has_a_newer_one(call, server, monkeypatch):
    server.push("lab/news", {"train.jsonl": as_jsonl(make_rows("a"))})
    pinned = call(pin_commit, "lab/news:split=train")
    assert call(unpin_if_outdated, pinned) == pinned
    server.push("lab/news", {"train.jsonl": as_jsonl(make_rows("a", "b"))})
    assert call(unpin_if_outdated, pinned) == "lab/news:split=train"
    monkeypatch.setattr(server, "fault", "a web page")
    assert call(unpin_if_outdated, pinned) == pinned


def test_without_the_hub_a_name_means_its_last_copy(call, server, monkeypatch):
    pinned = call(pin_commit, "lab/plain.v2")
    tasks = call(read_prompts, pinned)
    monkeypatch.setattr(server, "fault", "a web page")
    assert call(pin_commit, "lab/plain.v2") == pinned
    assert call(read_prompts, "lab/plain.v2") == tasks
    with pytest.raises(BadInput, match="hf download --repo-type dataset lab/places"):
        call(read_prompts, "lab/places:subset=easy")


def test_the_split_validation_is_found_at_the_same_commit(call, server, monkeypatch):
    server.push("lab/two", {"train.jsonl": as_jsonl(make_rows("a")), "validation.jsonl": as_jsonl(make_rows("b"))})
    pinned = call(pin_commit, "lab/two")
    (name,) = call(find_validation_split, pinned)
    assert name.startswith(pinned)
    assert [task.id for task in call(read_prompts, name)] == ["b"]
    assert call(find_validation_split, call(pin_commit, "lab/plain.v2")) == []

    monkeypatch.setattr(server, "fault", "a web page")
    assert call(find_validation_split, f"lab/two:commit={'0' * 40}") == []


def test_the_images_of_a_data_set_come_along(call, server):
    from PIL import Image

    image = io.BytesIO()
    Image.new("RGB", (3, 2), "red").save(image, "PNG")
    row = {"file_name": "a.png", "question": "Which colour?", "answer": "red"}
    server.push("lab/pictures", {"train/a.png": image.getvalue(), "train/metadata.jsonl": as_jsonl([row])})
    (task,) = call(read_prompts, "lab/pictures")
    with open(task.images[0].path, "rb") as file:
        assert file.read() == image.getvalue()


def test_commands_and_functions_take_a_hub_id_and_write_into_the_working_directory(call, server, tmp_path):
    name = "lab/places:subset=easy"
    assert call(run_command, "data", "split", name, "--held-out", "0.34")[0] == 0
    parts = [task.id for part in ("train", "heldout") for task in read_prompts(tmp_path / f"{part}.jsonl")]
    assert sorted(parts) == ["a", "b", "c"]
    assert call(run_command, "data", "decontaminate", name, "--against", f"{name}:limit=1")[0] == 0
    assert [task.id for task in read_prompts(tmp_path / "places-easy.clean.jsonl")] == ["b", "c"]
    assert len(call(load_rows, name)) == 3

    server.push("lab/answers", {"test.jsonl": as_jsonl([{"task_id": "a", "completion": "у a"}])})
    code, said = call(run_command, "verify", "lab/answers", "--tasks", name)
    assert (code, '"id": "a#0", "status": "passed"' in said) == (0, True), said

    turns = [{"role": "user", "content": "你好"}, {"role": "assistant", "content": "Hello"}]
    server.push("lab/chats", {"train.parquet": as_parquet([{"messages": turns}])})
    assert [(row.prompt, row.completion) for row in call(read_sft_rows, "lab/chats")] == [("你好", "Hello")]


def test_during_an_outage_the_last_whole_copy_serves_although_a_newer_commit_has_its_first_rows(
    call, server, monkeypatch
):
    server.push("lab/busy", {"train.jsonl": as_jsonl(make_rows("a", "b", "c"))})
    whole = call(read_prompts, "lab/busy")
    pinned = call(pin_commit, "lab/busy")
    server.push("lab/busy", {"train.jsonl": as_jsonl(make_rows("d", "e", "f"))})
    first = call(read_prompts, "lab/busy:limit=1")

    monkeypatch.setattr(server, "fault", "503")
    assert call(read_prompts, "lab/busy") == whole
    assert call(pin_commit, "lab/busy") == pinned
    assert call(read_prompts, "lab/busy:limit=2") == whole[:2]
    assert [task.id for task in first] == ["d"]
