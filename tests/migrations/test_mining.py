"""Mined tasks of every release are read, and their mining goes on."""

from __future__ import annotations

import errno
import json
import zipfile
from contextlib import closing

import pytest

from haloforge import migrations
from haloforge.core.errors import BadInput
from haloforge.data.mining.kinds import KIND_NAMES, LAST_ROUND
from haloforge.data.mining.output import Output
from haloforge.judge.kinds.project.stored import read_project
from tests.support.migrations import Killed, copy_sample, fail_at_write, read_tree


def resume(folder):
    with closing(Output(folder / "mined.jsonl", KIND_NAMES, is_easy=False)) as output:
        output.resume(limit=100)
    return output


@pytest.mark.parametrize(("number", "tasks"), [(1, 7), (2, 5)])
def test_mining_goes_on_with_all_its_tasks_and_its_project(tmp_path, number, tasks):
    copy_sample(f"mining/{number}", tmp_path)
    mined = (tmp_path / "mined.jsonl").read_bytes()

    output = resume(tmp_path)

    assert (len(output.ids), output.get_last_round("ranges.py:1")) == (tasks, LAST_ROUND)
    assert (tmp_path / "mined.jsonl").read_bytes() == mined
    header = json.loads((output.folder / "progress.jsonl").read_text().partition("\n")[0])
    assert header["schema"] == migrations.MINING.number

    (part,) = read_project(str(output.folder / header["stored"])).parts
    assert part.tests == ["test_ranges.Clamp.test_clamp"]
    assert bool(part.environment.versions) == (number == 2)


@pytest.mark.parametrize(("error", "raised"), [(Killed(), Killed), (OSError(errno.ENOSPC, "full"), Exception)])
def test_the_progress_is_migrated_once_even_after_a_failure(tmp_path, error, raised):
    resume(copy_sample("mining/1", tmp_path / "whole"))
    folder = copy_sample("mining/1", tmp_path / "killed")

    with pytest.raises(raised), fail_at_write(1, error):
        resume(folder)
    resume(folder)
    with fail_at_write(1):
        resume(folder)

    assert read_tree(folder) == read_tree(tmp_path / "whole")


def test_tasks_that_carry_their_project_count_as_mined(tmp_path):
    copy_sample("mining/in_rows", tmp_path)
    with closing(Output(tmp_path / "mined.jsonl", KIND_NAMES, is_easy=False)) as output:
        assert output.find_recorded("any request") is None


def test_newer_formats_are_refused(tmp_path):
    folder = copy_sample("mining/2", tmp_path) / "mined.project"
    (folder / "progress.jsonl").write_text('{"schema": 99, "stored": "new.zip"}\n')
    with zipfile.ZipFile(folder / "new.zip", "w") as archive:
        archive.writestr("project.json", '{"format": 99}')

    with pytest.raises(BadInput, match="the progress of mining in format 99"):
        resume(tmp_path)
    with pytest.raises(BadInput, match=r"new.zip belongs to a mined project in format 99"):
        read_project(str(folder / "new.zip"))
