"""A job takes several files, a mapping of their columns, and for SFT the user's own validation rows."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from haloforge import config as schema
from haloforge.api.arguments import Settings
from haloforge.config import RaftConfig, SftConfig
from haloforge.core.errors import BadInput
from haloforge.data.history import TaskHistory, convert_row
from haloforge.jobs.preparation.sft_rows import import_rows, use_validation_splits
from haloforge.jobs.preparation.sft_split import draw_named_split
from haloforge.jobs.preparation.tasks import read_all_tasks
from haloforge.judge.importers.field_use import FieldReport
from haloforge.judge.tasks.sft_rows import SftRow


@pytest.fixture(autouse=True)
def in_scratch(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write(name: str, *rows: dict) -> str:
    Path(name).parent.mkdir(exist_ok=True)
    Path(name).write_text("".join(json.dumps(row) + "\n" for row in rows))
    return name


def make_rows(*questions: str) -> list[SftRow]:
    return [SftRow(question, f"about {question}") for question in questions]


def test_an_sft_reads_each_file_by_the_mapping_and_names_what_is_unread():
    settings = {
        "data.train_file": [
            write("a.jsonl", {"input": "One?", "target": "1", "response": "draft"}),
            write("b.jsonl", {"prompt": "Two?", "completion": "2"}),
        ],
        "data.validation_file": write("c.jsonl", {"input": "Three?", "target": "3"}),
        "data.columns": {"prompt": "input", "completion": "target"},
    }
    report = FieldReport()
    training, validation = import_rows(schema.load(SftConfig, None, settings), (), report)

    assert (training, validation) == ([SftRow("One?", "1"), SftRow("Two?", "2")], [SftRow("Three?", "3")])
    assert [line.replace(f"{Path.cwd()}/", "") for line in report.lines()[:2]] == [
        "fields of a.jsonl: input → prompt, target → completion",
        "unread in a.jsonl: response",
    ]


def test_a_run_reads_each_file_by_the_mapping():
    files = [write(f"{word}.jsonl", {"input": f"{word}?", "target": "4"}) for word in ("Sum", "Square")]
    config = schema.load(RaftConfig, None, {"prompts": files, "columns": {"prompt": "input", "answer": "target"}})
    tasks = read_all_tasks(config, {}).tasks.values()
    assert [(task.text.split()[0], task.has_checks) for task in tasks] == [("Sum?", True), ("Square?", True)]


def test_in_python_a_list_holds_files_or_prompts(tmp_path):
    settings = Settings(RaftConfig, None, {})
    settings.add_tasks("prompts", ["a.jsonl", Path("more")], tmp_path / "run")
    assert settings.values["prompts"] == ["a.jsonl", "more"]

    settings.add_tasks("prompts", ["Read a.jsonl"], tmp_path / "run")
    assert json.loads(Path(settings.values["prompts"]).read_text()) == {"prompt": "Read a.jsonl"}


def test_the_split_validation_of_a_folder_validates_unless_the_user_chooses():
    for split in ("train", "validation", "test"):
        write(f"rows/{split}.jsonl", {"prompt": split, "completion": "yes"})

    def choose(**settings):
        config = SftConfig.model_validate({"data": {"train_file": "rows", **settings}})
        return use_validation_splits(config).data.validation_file

    assert choose() == ["rows/validation.jsonl"]
    assert choose(validation_split=0.05) is None
    assert choose(validation_file="mine.jsonl") == "mine.jsonl"


def test_named_validation_rows_hold_no_training_row_out_and_are_new_to_the_model():
    config = SftConfig.model_validate({"data": {"validation_split": 0.5, "validation_file": "mine.jsonl"}})
    history = TaskHistory()
    history.add_tasks({"training": [*map(convert_row, make_rows("Spell oak."))]})
    rows = make_rows("Add 1 and 2.", "Name a planet.", "Sort a list.", "Name a planet.", "Spell oak.")

    assert draw_named_split(config, rows, 3, history) == {"validation": [2], "unused": [3, 4]}
    with pytest.raises(BadInput, match=r"no row of mine\.jsonl can validate"):
        draw_named_split(config, rows, 2, history)
