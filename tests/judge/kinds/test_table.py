"""The table of kinds: a folder is all that a kind needs, and no code outside the folders asks for one by name."""

from __future__ import annotations

import re
import subprocess
import sys
from contextlib import closing
from dataclasses import replace

import pytest

from haloforge.core.errors import BadInput
from haloforge.core.records import Answer, Case, Database, LineRepair, Place, Solution, Task
from haloforge.judge import kinds
from haloforge.judge.importers.foreign_rows import write_prompts
from haloforge.judge.judge import Judge
from haloforge.judge.kinds import get_form, get_kind, list_kinds
from haloforge.judge.tasks.hints import finish_prompt
from haloforge.judge.tasks.prompts import parse_task, read_prompts
from haloforge.judge.tasks.rows import read_row, write_row
from haloforge.judge.verifiers.cache_keys import serialise_deciding_fields
from tests.support.paths import ROOT
from tests.support.walkthroughs import NAMED, chapter

MAKERS = ("judge/kinds", "judge/importers", "data/mining", "data/repairs.py", "data/questions.py", "migrations")
"""The kinds themselves, and the code that makes the tasks of one kind."""
RECORDS = {
    "place": (Place("1.zip", "a.py", "f", 1, (2, 2), (2, 2)), "project"),
    "database": (Database("shop.db", "1", ""), "sql"),
    "repair": (LineRepair("int x", 1), "line_repair"),
    "solution": (Solution(("8",)), "answers"),
}
"""The fields of a Task that only one kind has, each with a value and that kind."""
ROW = {"prompt": "A year?", "tests_kind": "pattern", "matches": ["1984", "2001"], "rejects": ["84", "year"]}


def test_no_code_outside_of_their_folders_asks_for_a_kind():
    question = re.compile(rf"tests_kind (?:==|!=|in|not in) [^:\n]+|task(?:s\[\w+\])?\.(?:{'|'.join(RECORDS)})\b")
    own = tuple(str(ROOT / "haloforge" / name) for name in MAKERS)
    files = [file for package in ("haloforge", "actors") for file in (ROOT / package).rglob("*.py")]
    found = [
        f"{file.name}: {match}"
        for file in files
        if not str(file).startswith(own)
        for match in question.findall(file.read_text())
    ]
    assert found == ['records.py: tests_kind != "compile_only"']  # whether a Task has checks at all


@pytest.mark.parametrize("field", RECORDS)
def test_a_task_that_is_constructed_with_a_kinds_record_is_of_that_kind(field):
    record, name = RECORDS[field]
    plain = Task("", "")
    assert get_kind(Task("", "", **{field: record})).name == name
    assert get_kind(replace(plain, **{field: record})).name == name
    assert serialise_deciding_fields(replace(plain, **{field: record})) != serialise_deciding_fields(plain)


def test_a_task_without_a_record_has_cases_or_no_checks_or_a_kind_of_its_own():
    assert Task("", "", cases=(Case("4", "8"),)).tests_kind == "stdio"
    assert not Task("", "").has_checks
    assert get_kind(Task("", "", tests_kind="for my verifier")).is_code


def test_a_sandbox_that_imports_its_code_loads_no_kind():
    code = "import sys, haloforge.judge.kinds.sql.inside; assert 'haloforge.judge.kinds.record' not in sys.modules"
    subprocess.run([sys.executable, "-c", code], check=True)


@pytest.fixture
def kind_of_the_guide(tmp_path, monkeypatch):
    for language, text in chapter("Add a kind of task, step by step"):
        if language == "python":
            file = tmp_path / NAMED.findall(text)[0]
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)

    monkeypatch.setattr(kinds, "__path__", [*kinds.__path__, str(tmp_path / "haloforge/judge/kinds")])
    list_kinds.cache_clear()
    yield
    list_kinds.cache_clear()
    for name in ("haloforge.judge.kinds.pattern", "haloforge.judge.kinds.pattern.kind"):
        sys.modules.pop(name, None)


def test_the_kind_of_the_guide_is_read_written_prompted_and_verified(kind_of_the_guide, tmp_path, home):
    task = parse_task(ROW)
    assert read_row(write_row(task)) == task
    write_prompts(tmp_path / "tasks.jsonl", [task])
    assert read_prompts(tmp_path / "tasks.jsonl") == [task]
    with pytest.raises(BadInput, match="needs texts in both"):
        parse_task(ROW | {"rejects": []})

    assert finish_prompt(task).text == "A year?"
    assert get_form(task).stop == ("\n",)

    lenient = parse_task(ROW | {"rejects": ["year"]})
    with closing(Judge("auto")) as judge:
        assert judge.check([task]) == {}
        answers = [Answer("[0-9]{4}", task), Answer("[0-9]+", task), Answer("[0-9]+", lenient)]
        assert [judge.verify(answer).success for answer in answers] == [True, False, True]
