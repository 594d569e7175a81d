"""Nothing in a folder vanishes or counts twice, whatever its links and names."""

from __future__ import annotations

import json
import os

import pytest

from haloforge.core.errors import BadInput
from haloforge.core.records import Case
from haloforge.judge.importers.folders import folder_files
from haloforge.judge.importers.sources.sources import has_only_data, read_source_rows
from haloforge.judge.tasks.bad_rows import BadRows
from haloforge.judge.tasks.prompts import read_prompts
from tests.support.task_folders import write_files

PAIR = {"1.in": "1", "1.out": "2", "1.ans": "2"}
TASK = {"statement.md": "Double it.", "sample/1.in": "3", "sample/1.out": "6"}
PACKAGE = {"problem.yaml": "", "statement/problem.md": "Double it.", "data/secret/1.in": "3", "data/secret/1.ans": "6"}


def count_cases(folder, **options):
    return {task.id: len(task.cases) for task in read_prompts(folder, **options)}


@pytest.mark.parametrize(("files", "link"), [(TASK, "secret"), (PACKAGE, "data/secret/more"), (PACKAGE, "data/sample")])
def test_linked_tests_are_read_and_a_broken_link_refuses_their_task(tmp_path, files, link):
    write_files(tmp_path / "tasks/other", files)
    (write_files(tmp_path / "tasks/linked", files) / link).symlink_to(write_files(tmp_path / "store", PAIR))
    assert count_cases(tmp_path / "tasks") == {"linked": 2, "other": 1}

    (tmp_path / "store").rename(tmp_path / "unmounted")
    with pytest.raises(BadInput, match=f"folder linked: .*{link} is a link to .*store, which does not exist"):
        read_prompts(tmp_path / "tasks")
    assert count_cases(tmp_path / "tasks", bad=BadRows(skip=True)) == {"other": 1}


def test_linked_tasks_are_read_once_and_loops_end(tmp_path):
    tasks = write_files(tmp_path / "tasks/own", TASK).parent
    write_files(tmp_path / "unrelated", TASK | {"statement.md": "Unrelated."})
    (tasks / "far").symlink_to(write_files(tmp_path / "far", TASK | {"statement.md": "Far."}))
    (tasks / "latest").symlink_to("own")
    (tasks / "up").symlink_to("..")
    (tasks / "own/sample/again").symlink_to("..")
    (tmp_path / "far/back").symlink_to(tasks)
    assert count_cases(tasks) == {"far": 1, "own": 1}

    (tasks / "gone").symlink_to("nowhere")
    with pytest.raises(BadInput, match=r"folder gone: .*nowhere"):
        read_prompts(tasks)


def test_an_exercise_may_be_linked_and_have_linked_files(tmp_path):
    config = json.dumps({"files": {"solution": ["leap.py"], "test": ["leap_test.py"]}})
    exercise = write_files(tmp_path / "leap", {".meta/config.json": config, "leap_test.py": "import leap"})
    (exercise / "cases").symlink_to(write_files(tmp_path / "store", {"years.txt": "1996"}))
    (tmp_path / "track").mkdir()
    (tmp_path / "track/leap").symlink_to(exercise)
    ((_, row),) = read_source_rows(tmp_path / "track", "tasks")
    assert row["files"]["cases/years.txt"] == "1996"


@pytest.mark.parametrize("pattern", ["", "**/*.jsonl"])
def test_linked_shards_are_read_once(tmp_path, pattern):
    pytest.importorskip("datasets")
    folder = write_files(tmp_path / "set", {"own/train-0.jsonl": '{"n": 0}\n'})
    (folder / "far").symlink_to(write_files(tmp_path / "far", {"train-1.jsonl": '{"n": 1}\n'}))
    (folder / "latest").symlink_to("own")
    assert sorted(row["n"] for _, row in read_source_rows(folder / pattern, "rows")) == [0, 1]
    assert has_only_data(folder)

    (folder / "own/train-2.jsonl").symlink_to("not-fetched")
    with pytest.raises(BadInput, match=r"train-2"):
        list(read_source_rows(folder / pattern, "rows"))


def test_names_that_differ_only_in_case_are_different_tasks_and_cases(tmp_path):
    files = {"A/task.md": "Upper.", "A/1.in": "A", "A/1.out": "A", "a/task.md": "Lower."}
    files |= {"a/1.in": "a", "a/1.OUT": "a", "a/x.in": "x", "a/x.out": "x", "a/X.in": "X", "a/X.out": "X"}
    tasks = read_prompts(write_files(tmp_path, files))
    assert {task.text: [case.stdin for case in task.cases] for task in tasks} == {
        "Upper.": ["A"],
        "Lower.": ["a", "X", "x"],
    }
    assert all(case == Case(case.stdin, case.stdin) for task in tasks for case in task.cases)


@pytest.mark.long
def test_folders_may_be_nested_deeper_than_python_recurses(tmp_path):
    write_files(tmp_path / "task", TASK)
    deepest = tmp_path
    for _ in range(1200):
        deepest /= "d"
        deepest.mkdir()
    try:
        assert count_cases(tmp_path) == {"task": 1}
    finally:
        os.removedirs(deepest)  # pytest's own removal would recurse


def test_a_named_pipe_is_no_statement(tmp_path):
    os.mkfifo(write_files(tmp_path, PAIR) / "notes.txt")
    with pytest.raises(BadInput, match="no statement"):
        read_prompts(tmp_path)


def test_a_folder_that_cannot_be_read_refuses_its_task(tmp_path, monkeypatch):
    closed = write_files(write_files(tmp_path, TASK) / "secret", PAIR)
    scandir = os.scandir

    def fake_scandir(folder):  # root may read any folder
        if folder == closed:
            raise PermissionError
        return scandir(folder)

    monkeypatch.setattr(folder_files.os, "scandir", fake_scandir)
    with pytest.raises(BadInput, match="secret cannot be read"):
        read_prompts(tmp_path)
