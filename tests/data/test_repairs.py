"""The splits of TRACER are apart, and the students' fixes reach training only on request."""

from __future__ import annotations

import csv
import hashlib
import io
import json
import os
import zipfile
from pathlib import Path

import pytest

from haloforge.core.errors import BadInput
from haloforge.core.records import LineRepair
from haloforge.data import repairs
from haloforge.data.prepare import prepare_data
from haloforge.data.repair_prompts import write_prompt
from haloforge.judge.importers.conversations import read_sft_rows
from haloforge.judge.tasks.prompts import read_prompts
from haloforge.judge.verifiers import get_verifier


def write_program(name, line):
    declarations = "".join(f"int {name}_{number};\n" for number in range(20))
    return f"int main() {{\n{declarations}{line}\n}}"


def make_submission(name, broken, fixed):
    return write_program(name, broken), write_program(name, fixed)


@pytest.fixture
def archive(tmp_path, monkeypatch):
    """Seven different programs, a near-duplicate of one, a repeated line, and three that are of no use."""
    submissions = {name: make_submission(name, f"{name}_0 = 1", f"{name}_0 = 1; // done") for name in "abcdef"}
    submissions |= {
        "like_a": make_submission("a", "a_1 = 2", "a_1 = 2;"),
        "line": make_submission("g", "return 7", "return 7;"),
        "same_line": make_submission("h", "return  7", "return 7;"),
        "deleted": make_submission("i", "i_0 = 1", ""),
        "compiles": make_submission("j", "j_0 = 1;", "j_0 = 2;"),
        "still_broken": make_submission("k", "k_0 = 1", "k_0 = 2"),
    }
    table = io.StringIO()
    rows = [(id_, *programs) for id_, programs in submissions.items()]
    csv.writer(table).writerows([("id", "sourceText", "targetText"), *rows])

    file = tmp_path / "remote" / repairs.ARCHIVE
    file.parent.mkdir()
    with zipfile.ZipFile(file, "w") as files:
        files.writestr(repairs.TABLE, table.getvalue())
    monkeypatch.setattr(repairs, "RESERVED", {"dev": 3, "test": 3})
    monkeypatch.setattr(repairs, "SIZES", {"dev": 3, "test": 3})
    return file


def prepare(folder, split, **options):
    file = folder / f"{split}.jsonl"
    prepare_data("repairs", file, split=split, **options)
    return file


def test_the_splits_have_each_confirmed_problem_once_and_only_held_out_tasks_have_fixes(archive, tmp_path):
    splits = {split: read_prompts(prepare(tmp_path, split, input=str(archive))) for split in repairs.SPLITS}
    names = [task.id.removeprefix("repairs/") for tasks in splits.values() for task in tasks]
    assert sorted(name.removeprefix("like_").removeprefix("same_") for name in names) == [*"abcdef", "line"]

    for task in splits["train"]:
        assert task.reference is None
        assert task.repair.line + ";" not in (tmp_path / "train.jsonl").read_text()
    for task in (*splits["dev"], *splits["test"]):
        assert (task.reference, task.metadata["evaluation_only"]) == (None, True)
        assert task.repair.human_fix.endswith(";")
        assert "gcc says: expected ';' before '}' token" in task.text
        assert get_verifier("auto").verify(task.repair.human_fix, task).success


def test_a_held_out_split_ends_at_its_size(archive, tmp_path, monkeypatch):
    monkeypatch.setitem(repairs.SIZES, "test", 1)
    assert len(read_prompts(prepare(tmp_path, "test", input=str(archive)))) == 1


def test_sft_rows_answer_the_same_training_prompts_with_the_fixes(archive, tmp_path):
    tasks = read_prompts(prepare(tmp_path, "train", input=str(archive.parent)))
    rows = read_sft_rows(prepare(tmp_path, "train", input=str(archive.parent), format="sft"))
    assert [row.prompt for row in rows] == [task.text for task in tasks]
    assert [row.completion.replace("  ", " ") for row in rows] == [
        f"```c\n{task.repair.line};\n```".replace("  ", " ") for task in tasks
    ]
    with pytest.raises(BadInput, match="no right answer"):
        prepare(tmp_path, "test", input=str(archive), format="sft")


def test_the_pinned_archive_is_fetched_and_checked(archive, tmp_path, home, monkeypatch):
    monkeypatch.setattr(repairs, "URL", archive.parent.as_uri())
    with pytest.raises(BadInput, match="is not the one of commit"):
        prepare(tmp_path, "train")
    monkeypatch.setitem(repairs.SHA256, archive.name, hashlib.sha256(archive.read_bytes()).hexdigest())
    assert read_prompts(prepare(tmp_path, "train"))


def test_another_input_is_refused(archive, tmp_path, monkeypatch):
    (tmp_path / "text.zip").write_text("no archive")
    with zipfile.ZipFile(tmp_path / "columns.zip", "w") as files:
        files.writestr(repairs.TABLE, "id,code\n1,x\n")
    for given in (tmp_path, tmp_path / "text.zip", tmp_path / "columns.zip"):
        with pytest.raises(BadInput, match=r"expected singleL_Test\.zip of umairzahmed/tracer"):
            prepare(tmp_path, "train", input=str(given))

    monkeypatch.setitem(repairs.RESERVED, "test", 500)
    with pytest.raises(BadInput, match="has only 9 usable programs"):
        prepare(tmp_path, "train", input=str(archive))


def test_an_undeclared_name_gets_the_variables_in_scope_and_no_others():
    program = """#include <stdio.h>
struct point { int member; } origin;
int other(int parameter) { int local; return parameter; }
int main(int argc) { // a comment
    for (int ended = 0; ended < 3; ended++) { int inner; }
    for (int i = 0; i < origin.member; i++) {
        printf("a text");
        totl += i;
        int later;"""
    undeclared = LineRepair(program, 8, "'totl' undeclared (first use in this function)")
    assert write_prompt(undeclared).count("origin, argc, i\n") == 1
    assert "member" not in write_prompt(undeclared)
    assert "argc" not in write_prompt(LineRepair(program, 8, "expected ';'"))


@pytest.mark.long
def test_the_real_dev_split_has_its_size_and_most_of_its_fixes_are_paid(tmp_path):
    folder = os.environ.get("HALOFORGE_TEST_DATA")
    if not folder:
        pytest.skip("HALOFORGE_TEST_DATA is not set")
    file = prepare(tmp_path, "dev", input=str(Path(folder, "tracer")))
    tasks = read_prompts(file)
    results = get_verifier("auto").verify_batch([task.repair.human_fix for task in tasks], tasks)

    assert len(tasks) == 200
    assert sum(result.success for result in results) >= 145
    assert all(json.loads(line)["licence"] == "Apache-2.0" for line in file.read_text().splitlines())
