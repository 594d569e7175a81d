"""What all formats share, tried on a format that is made up."""

from __future__ import annotations

import errno
import json
import re

import pytest

from haloforge import migrations
from haloforge.core.errors import BadInput, RunStopped
from haloforge.migrations.format import Format
from tests.support.migrations import Killed, fail_at_write, read_tree
from tests.support.paths import ROOT


def rename_scores(record, files):
    record["best"] = record.pop("top")
    files.rename_rows("scores.jsonl", "rewards/all.jsonl")


def count_rewards(record, files):
    record["count"] = len(files.read_rows("rewards/all.jsonl"))
    files.write("count.txt", str(record["count"]))


NOTES = Format("a folder of notes", (rename_scores, count_rewards))
TODAY = {"best": 1, "count": 2, "schema": 3}


def make_old_folder(folder):
    folder.mkdir(exist_ok=True)
    (folder / "scores.jsonl").write_text('{"reward": 0}\n{"reward": 1}\n{"rew')
    (folder / "record.json").write_text('{"top": 1}')
    return folder / "record.json"


def test_reading_applies_every_step_and_writes_nothing(tmp_path):
    path = make_old_folder(tmp_path)
    before = read_tree(tmp_path)

    record, files = NOTES.read(path)

    assert record == TODAY
    assert files.read_rows("rewards/all.jsonl") == [{"reward": 0}, {"reward": 1}]
    assert not files.exists("scores.jsonl")
    assert read_tree(tmp_path) == before


def test_only_the_later_steps_apply_and_the_given_record_stays(tmp_path):
    given = {"schema": 2, "best": 1}
    assert NOTES.upgrade(given, tmp_path / "record.json") == TODAY | {"count": 0}
    assert given == {"schema": 2, "best": 1}


def test_a_migration_runs_once(tmp_path):
    path = make_old_folder(tmp_path)
    NOTES.migrate(path)

    assert json.loads(path.read_text()) == TODAY
    assert set(read_tree(tmp_path)) == {"record.json", "rewards/all.jsonl", "count.txt"}
    with fail_at_write(1):
        assert NOTES.migrate(path)[0] == TODAY


@pytest.mark.parametrize("write", [1, 2, 3, 4])
def test_a_migration_that_is_killed_at_any_write_ends_the_same(tmp_path, write):
    NOTES.migrate(make_old_folder(tmp_path / "whole"))
    path = make_old_folder(tmp_path / "killed")

    with pytest.raises(Killed), fail_at_write(write):
        NOTES.migrate(path)
    assert NOTES.read(path)[0] == TODAY
    NOTES.migrate(path)

    assert read_tree(tmp_path / "killed") == read_tree(tmp_path / "whole")


@pytest.mark.parametrize("code", [errno.EROFS, errno.EACCES])
def test_a_folder_that_cannot_be_written_is_migrated_in_memory(tmp_path, code):
    path = make_old_folder(tmp_path)
    before = read_tree(tmp_path)

    with fail_at_write(1, OSError(code, "cannot write")):
        record, files = NOTES.migrate(path)

    assert (record, files.read("count.txt")) == (TODAY, b"2")
    assert read_tree(tmp_path) == before


def test_a_full_disk_stops_a_migration(tmp_path):
    path = make_old_folder(tmp_path)
    with pytest.raises(RunStopped, match="make room"), fail_at_write(1, OSError(errno.ENOSPC, "full")):
        NOTES.migrate(path)


def test_a_newer_format_is_refused_by_name(tmp_path):
    with pytest.raises(BadInput, match=r"record.json belongs to a folder of notes in format 4, .* up to 3; upgrade"):
        NOTES.upgrade({"schema": 4}, tmp_path / "record.json")


@pytest.mark.parametrize("number", [0, "2", None, True])
def test_a_record_with_no_proper_number_is_damaged(tmp_path, number):
    with pytest.raises(BadInput, match="damaged"):
        NOTES.upgrade({"schema": number}, tmp_path / "record.json")


def test_the_docs_list_every_format_with_its_number():
    listed = re.findall(r"^\| (.+?) \| .+ \| (\d+) \|$", (ROOT / "docs/reference/outputs.md").read_text(), re.M)
    formats = [value for value in vars(migrations).values() if isinstance(value, Format)]
    assert {name: int(number) for name, number in listed} == {each.name: each.number for each in formats}
