"""Folders and patterns of shards, folders from `save_to_disk`, and which names are hub ids."""

from __future__ import annotations

import gzip
import json
import subprocess
import sys
from pathlib import Path

import pytest
from typer.testing import CliRunner

from haloforge.assistant.bounds import require_bounded_run
from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput, MissingTool
from haloforge.improve.tasks import is_project
from haloforge.jobs.preparation.tasks import read_few_shot
from haloforge.judge.importers.sources.hub_names import is_hub_name
from haloforge.judge.importers.sources.sources import find_source
from haloforge.judge.tasks.bad_rows import BadRows
from haloforge.judge.tasks.prompts import read_prompts
from haloforge.run.folders.output import resolve_config
from tests.support.cli import app


@pytest.fixture(autouse=True)
def working_directory(tmp_path, monkeypatch):
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    monkeypatch.setenv("HALOFORGE_HOME", str(tmp_path / "home"))


@pytest.fixture
def datasets(tmp_path, monkeypatch):
    datasets = pytest.importorskip("datasets")
    monkeypatch.setattr(datasets.config, "HF_DATASETS_CACHE", tmp_path / "cache")
    return datasets


def make_rows(ids):
    return [{"id": id_, "prompt": f"Where is {id_}?", "answer": f"near {id_}"} for id_ in ids]


def write_shard(name, rows):
    data = "".join(json.dumps(row) + "\n" for row in rows).encode()
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    Path(name).write_bytes(gzip.compress(data) if name.endswith(".gz") else data)


def read_ids(name):
    return "".join(task.id for task in read_prompts(find_source(name, "prompts")))


def test_a_name_is_a_hub_id_only_if_it_cannot_be_a_path(tmp_path):
    Path("data").mkdir()
    (tmp_path / "home/results").mkdir(parents=True)
    on_hub = ["lab/chats", "lab/chats-v1.5", "lab/chats@v2:split=test", "hf://datasets/data/train.jsonl"]
    local = ["data/trian", "results/x", "lab/x.jsonl", "lab/x.CSV", "lab/x.txt", "./x", "/x", "a/b/c", "x", "lab/*"]
    assert [*filter(is_hub_name, on_hub + local)] == on_hub
    for name in local:
        with pytest.raises(BadInput, match="not found; looked at"):
            find_source(name, "prompts")


def test_a_pattern_is_read_in_the_order_of_its_numbers_and_needs_no_package(monkeypatch):
    monkeypatch.setitem(sys.modules, "datasets", None)
    write_shard("shards/part-10.jsonl", make_rows("c"))
    write_shard("shards/part-2.jsonl.gz", make_rows("ab"))
    write_shard("shards/more/part-1.jsonl", make_rows("d"))
    Path("shards/_SUCCESS").touch()
    Path("shards/._part-2.jsonl").write_bytes(b"\0\5\26\7")  # macOS writes these on foreign disks
    assert (read_ids("shards/*"), read_ids("shards/**/*.jsonl")) == ("abc", "dc")
    with pytest.raises(MissingTool, match=r"pip install 'haloforge\[datasets\]'"):
        read_ids("shards")


def test_the_readers_are_imported_without_datasets():
    script = "import sys, haloforge.judge.judge, haloforge.rewards.rows; sys.exit('datasets' in sys.modules)"
    subprocess.run([sys.executable, "-c", script], check=True)


def test_a_folder_of_shards_gives_its_training_split_and_names_what_it_leaves_out(datasets, caplog):
    for name, ids in {"train-0": "ab", "train-1": "c", "test-0": "d", "more": "e"}.items():
        datasets.Dataset.from_list(make_rows(ids)).to_parquet(f"set/{name}.parquet")
    assert (read_ids("set"), read_ids("set/test-*")) == ("abc", "d")
    assert "files of no split are not read: 1, such as more.parquet" in caplog.text


def test_an_evaluation_file_among_unrelated_ones_is_not_taken_for_the_folders_rows(datasets):
    write_shard("set/chats.jsonl", make_rows("a"))
    write_shard("set/evaluation_set.jsonl", make_rows("b"))
    with pytest.raises(BadInput, match="cannot tell which files"):
        read_ids("set")


def test_a_clone_without_git_lfs_is_called_that():
    Path("train.parquet").write_text("version https://git-lfs.github.com/spec/v1\noid sha256:a8\nsize 15096\n")
    with pytest.raises(BadInput, match="git lfs pull"):
        read_ids("train.parquet")


def test_splits_that_were_saved_one_by_one_are_read_without_the_caches_of_map(datasets):
    datasets.Dataset.from_list(make_rows("ab")).save_to_disk("set/train")
    datasets.Dataset.from_list(make_rows("c")).save_to_disk("set/eval")
    datasets.load_from_disk("set/train").map(lambda row: {"id": row["id"] * 2, "prompt": row["prompt"] * 2})
    assert any(Path("set/train").glob("cache-*.arrow"))
    assert (read_ids("set"), read_ids("set/train/*"), is_project(Path("set"))) == ("ab", "ab", False)


def test_a_row_means_the_same_in_a_shard_as_in_one_file(datasets):
    dates = [{"prompt": f"When was day {day}?", "answer": f"2024-01-0{day}"} for day in (1, 2)]
    programs = [{"prompt": "Print 1.", "language": "c", "tests": [{"input": "", "output": "1"}]}]
    write_shard("set/0.jsonl", dates)
    write_shard("set/1.jsonl", programs)
    write_shard("all.jsonl", dates + programs)
    assert read_prompts("set") == read_prompts("all.jsonl")


def test_brackets_in_the_name_of_a_folder_are_no_wildcard(datasets):
    write_shard("set [1]/0.jsonl", make_rows("a"))
    write_shard("set [1]/1.jsonl", make_rows("b"))
    assert read_ids("set [1]/*.jsonl") == read_ids("set [1]") == "ab"


def test_a_bad_row_and_an_empty_shard_are_named(caplog):
    write_shard("set/2.jsonl", [])
    write_shard("set/0.jsonl", make_rows("a"))
    write_shard("set/1.jsonl", [*make_rows("b"), 5])
    bad = BadRows(True)
    assert len(read_prompts("set/*.jsonl", bad=bad)) == 2
    assert [*bad.reasons] == ["set/*.jsonl, 1.jsonl, line 2"]
    assert "2.jsonl has no rows" in caplog.text


def test_what_save_to_disk_wrote_is_read(datasets):
    train = datasets.Dataset.from_list(make_rows("abc"))
    train.with_format("numpy", columns=["id"]).save_to_disk("one", num_shards=2)
    datasets.DatasetDict(train=train.select([2, 0]), test=train.select([1])).save_to_disk("both")
    names = ("one", "both", "both/test", "one/data-00001-of-00002.arrow")
    assert [*map(read_ids, names)] == ["abc", "ca", "b", "c"]

    datasets.DatasetDict(dev=train, test=train).save_to_disk("neither")
    with pytest.raises(BadInput, match=r"no split 'train', but dev, test; name the folder of one"):
        read_ids("neither")


def test_saved_images_and_images_beside_shards_are_found(datasets):
    from PIL import Image

    write_shard("set/0.jsonl", [{"image": "a.png", "question": "Which colour?", "answer": "red"}])
    Image.new("RGB", (3, 2), "red").save("set/a.png")
    saved = datasets.Dataset.from_list([{"image": "set/a.png", "question": "Which colour?", "answer": "red"}])
    saved.cast_column("image", datasets.Image()).save_to_disk("saved")
    for name in ("set", "set/*.jsonl", "saved"):
        (task,) = read_prompts(name)
        assert Path(task.images[0].path).read_bytes() == Path("set/a.png").read_bytes()


def test_few_shot_examples_may_be_shards():
    write_shard("shots/0.jsonl", [{"prompt": "1 + 1?", "completion": "2"}])
    for name in ("shots", "shots/*"):
        assert [turn.text for turn in read_few_shot(find_source(name, "few-shot context"))] == ["1 + 1?", "2"]


def test_the_outputs_of_a_pattern_do_not_join_its_shards():
    write_shard("set/0.jsonl", make_rows("abcd"))
    assert CliRunner().invoke(app, ["data", "split", "set/*.jsonl", "--held-out", "0.5"]).exit_code == 0
    assert sorted(map(str, Path().rglob("*.jsonl"))) == ["heldout.jsonl", "set/0.jsonl", "train.jsonl"]


def test_a_folder_with_exercises_or_code_is_no_data_set():
    write_shard("set/0.jsonl", make_rows("a"))
    Path("set/README.md").write_text("Print the input.")
    assert (read_ids("set"), is_project(Path("set"))) == ("a", False)
    for name in ("1.in", "1.out", "solution.py"):
        Path("set", name).write_text("1\n")
    assert ([task.id for task in read_prompts("set")], is_project(Path("set"))) == (["set"], True)


@pytest.mark.parametrize("name", ["set", "set/*", "private/*"])
def test_an_assistant_reaches_no_shard_outside_its_folder(tmp_path, name):
    write_shard(str(tmp_path / "home/private/0.jsonl"), make_rows("a"))
    Path("set").mkdir()
    Path("set/0.jsonl").symlink_to(tmp_path / "home/private/0.jsonl")
    with pytest.raises(BadInput, match="leads out of"):
        require_bounded_run(resolve_config(RaftConfig, None, {"prompts": name}), allow_weak=False)
