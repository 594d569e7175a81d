"""A run stores its tasks: when they serve, which changes it goes on with, and what it then measures again."""

from __future__ import annotations

import json
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from haloforge.core.errors import BadInput
from haloforge.jobs import raft
from haloforge.jobs.raft_setup import _record_identity
from haloforge.judge.provenance import Changes
from haloforge.judge.verifiers.stub_trial import StubTrial
from haloforge.run.folders.task_excerpts import write_excerpts
from haloforge.run.folders.task_store import STORE_FILE
from haloforge.run.loop.remeasuring import keep_provenance
from tests.support.tiny_models import build_model

WORDS = ["apples", "bridges", "clouds", "dunes", "eagles", "ferns", "glaciers", "harbours"]


@pytest.fixture(scope="module")
def base(tmp_path_factory):
    return build_model(tmp_path_factory.mktemp("base"))


@pytest.fixture(autouse=True)
def place(tmp_path, monkeypatch, home, base):
    monkeypatch.chdir(tmp_path)
    Path("base").symlink_to(base)


def begin(training=WORDS[:6], held_out=WORDS[6:], answer="1", has_ids=True, is_released=False, first_row=None):
    """Do what a command does before it samples. Return what has changed, and the ids of the training tasks."""
    for file, words in (("tasks.jsonl", training), ("test.jsonl", held_out)):
        rows = [{"prompt": f"{word}?", "answer": answer} for word in words]
        if first_row and file == "tasks.jsonl":
            rows[0] = first_row
        if has_ids:
            rows = [row | {"id": f"{file}{number}"} for number, row in enumerate(rows)]
        Path(file).write_text("".join(json.dumps(row) + "\n" for row in rows))

    changes, prepared = start(is_released)
    return changes, list(prepared.training)


def start(is_released=False, **settings):
    values = {"model.name": "base", "prompts": "tasks.jsonl", "evaluation.prompts": "test.jsonl", "output_dir": "run"}
    config, prepared, folder = raft._check_inputs(raft.resolve_config(None, values | settings), fresh=False)
    with folder.hold(fresh=False):
        changes = raft._compare_with_stored_run(folder, config, prepared)
        folder.statistics["run"]["base"] = prepared.start.base_dir
        _record_identity(folder, prepared.identity(config), config, prepared, {})
        with keep_provenance(folder, prepared.describe(config), Changes()):
            pass
        write_excerpts(folder.path, prepared.training, prepared.held_out)
        if is_released:
            folder.statistics["schema"] = 1
            for key in ("provenance", "hidden_fields", "dropped"):
                del folder.statistics["run"][key]
            folder.save()
            (folder.path / STORE_FILE).unlink()
    return list(changes.details), prepared


@pytest.mark.few(1)
@pytest.mark.parametrize("has_ids", [False, True])
def test_corrected_tests_are_scored_again_and_the_tasks_keep_their_ids(has_ids):
    _, ids = begin(has_ids=has_ids)
    assert begin(answer="2", has_ids=has_ids) == (["tasks"], ids)
    assert begin(answer="2", has_ids=has_ids) == ([], ids)


def test_a_reworded_prompt_is_answered_again():
    begin()
    assert begin(held_out=["icebergs", "harbours"])[0] == ["prompts", "tasks"]


@pytest.mark.long
def test_a_run_of_an_earlier_release_is_scored_again_once():
    begin(is_released=True)
    assert begin()[0] == ["judge"]
    assert begin()[0] == []


ONLY_PRINTS = {"prompt": "Write int add(int a, int b).", "language": "c", "tests": "int main(void) { add(1, 2); }"}


@pytest.mark.long
def test_a_run_goes_on_with_a_task_that_only_its_own_judge_accepted(monkeypatch, caplog):
    with monkeypatch.context() as released:
        released.setattr(StubTrial, "explain_unusable", lambda *_: "")
        _, ids = begin(first_row=ONLY_PRINTS, is_released=True)

    assert begin(first_row=ONLY_PRINTS) == (["judge"], ids)
    assert "neither trained on nor counted any more: prompt 'tasks.jsonl0'" in caplog.text
    assert begin(first_row=ONLY_PRINTS) == ([], ids)


def test_tests_that_an_edit_has_broken_are_refused():
    begin()
    with pytest.raises(BadInput, match="tests that cannot fail"):
        begin(first_row=ONLY_PRINTS)


@pytest.mark.few(1)
@pytest.mark.parametrize(
    "change",
    [
        {"training": [*WORDS[:6], "icebergs"]},
        {"training": [f"other {word[::-1]}" for word in WORDS[:6]]},
        {"training": [*WORDS[:5], "icebergs"], "held_out": ["ferns", "harbours"]},
    ],
    ids=["added", "another file", "a trained task is held out"],
)
def test_other_tasks_are_another_run(change):
    begin()
    with pytest.raises(BadInput, match="cannot be resumed"):
        begin(**change)


def test_unchanged_sources_are_not_imported_again(monkeypatch):
    _, ids = begin()
    monkeypatch.delattr("haloforge.jobs.preparation.raft._import_tasks")
    assert begin() == ([], ids)


def test_a_moved_run_goes_on_without_its_sources_home_and_working_directory(tmp_path, monkeypatch, caplog):
    begin()
    Path("replay.jsonl").write_text(json.dumps({"prompt": "Why?", "completion": "Because."}) + "\n")
    messages = [{"role": "user", "content": "apples?"}, {"role": "assistant", "content": "It is 1."}]
    Path("teacher.jsonl").write_text(json.dumps({"id": "tasks.jsonl0", "messages": messages}) + "\n")
    settings = {"output_dir": "all", "replay.file": "replay.jsonl", "raft.teacher_answers": "teacher.jsonl"}
    _, first = start(**settings)

    Path("elsewhere").mkdir()
    shutil.move("all", tmp_path / "elsewhere" / "all")
    monkeypatch.chdir(tmp_path / "elsewhere")
    monkeypatch.setenv("HALOFORGE_HOME", str(tmp_path / "other home"))
    changes, moved = start(**settings)

    assert (changes, moved.tasks, moved.held_out, moved.replay) == ([], first.tasks, first.held_out, first.replay)
    assert moved.references.texts["tasks.jsonl0"] == "It is 1."
    assert "cannot be found, so the tasks that are stored in" in caplog.text


def test_a_misspelt_source_is_not_taken_for_one_that_is_gone():
    begin()
    with pytest.raises(BadInput, match=r"'taks\.jsonl' not found"):
        start(prompts="taks.jsonl")


def test_sql_tasks_follow_their_database_or_name_it(tmp_path):
    Path("data").mkdir()
    with closing(sqlite3.connect("data/shop.db")) as database:
        database.executescript("CREATE TABLE fruit (name); INSERT INTO fruit VALUES ('fig'), ('plum')")
    rows = [{"prompt": f"{word}?", "database": "shop.db", "reference": "SELECT name FROM fruit"} for word in WORDS[:2]]
    Path("data/tasks.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    settings = {"evaluation.prompts": None, "verifier.args": {"copies": False}, "verifier.type": "sql"}
    start(prompts="data/tasks.jsonl", **settings)

    shutil.copytree("data", "upload")
    changes, prepared = start(prompts="upload/tasks.jsonl", **settings)
    assert (changes, prepared.imported_from) == ([], None)
    assert {task.database.path for task in prepared.every_task} == {str(tmp_path / "upload" / "shop.db")}

    shutil.rmtree("data")
    with pytest.raises(BadInput, match=r"data/shop\.db, which a task names, is missing"):
        start(prompts="data/tasks.jsonl", **settings)


def test_a_run_of_an_earlier_release_keeps_its_prompts_and_a_new_one_shows_all_fields(monkeypatch):
    row = {"prompt": "Print 1.", "language": "c", "system": "Be brief.", "tests": [{"input": "", "output": "1"}]}
    with monkeypatch.context() as released:
        released.setattr("haloforge.jobs.preparation.raft._choose_hidden_fields", lambda *_: ["language", "system"])
        begin(first_row=row, is_released=True)

    changes, resumed = start()
    assert changes == ["judge"]
    assert [turn.text for turn in resumed.tasks["tasks.jsonl0"].conversation] == ["Print 1."]

    _, new = start(output_dir="new")
    texts = [turn.text for turn in new.tasks["tasks.jsonl0"].conversation]
    assert texts == ["Be brief.", "Print 1.\n\nWrite the answer in C."]


def test_a_leak_stays_out_although_a_held_out_task_has_its_id():
    leak = "Count the harbours of the northern coast in which more than twenty boats lie through the winter"
    begin(training=[leak, *WORDS[:3]], held_out=[f"{leak} months", "ferns"])
    for file in map(Path, ("tasks.jsonl", "test.jsonl")):
        file.write_text(file.read_text().replace(file.name, ""))

    _, begun = start(is_released=True, output_dir="numbered")
    assert list(start(output_dir="numbered")[1].tasks) == list(begun.tasks) == ["1", "2", "3"]
