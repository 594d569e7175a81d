"""`improve` takes a spreadsheet of questions and queries."""

from __future__ import annotations

import pytest
from typer.testing import CliRunner

import haloforge
from haloforge.judge.kinds import get_subject
from haloforge.judge.tasks.prompts import read_prompts
from haloforge.judge.verifiers import get_verifier
from tests.support.cli import app
from tests.support.shop import write_database


@pytest.mark.long
def test_improve_splits_the_questions_and_measures_with_their_database(fake, tmp_path, home, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_database(tmp_path / "shop.db")
    rows = (f"Who is over {age}?,SELECT name FROM customers WHERE age > {age}" for age in range(40))
    (tmp_path / "questions.csv").write_text("\n".join(["question,query", *rows]))
    options = "--database shop.db --tables=customers --hours 8 --model model --output out --set raft.num_cycles=1"
    result = CliRunner().invoke(app, ["improve", "questions.csv", *options.split()])
    assert result.exit_code == 0, result.output

    (tmp_path / "shop.db").unlink()  # the folder has its own snapshot
    task = read_prompts(tmp_path / "out/heldout.jsonl")[0]
    assert get_verifier("auto").verify(task.reference, task).success
    call = result.stdout.splitlines()[-1]
    assert eval(call, {"haloforge": haloforge, "question": get_subject(task)}) == task.text
