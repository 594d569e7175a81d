"""A file with a few bad rows: they are named with the flag that leaves them out, and results count them."""

from __future__ import annotations

import json
import logging

import pytest
from typer.testing import CliRunner

from haloforge.commands.cli import build_app
from haloforge.core.errors import BadInput
from haloforge.judge.tasks.bad_rows import BadRows
from haloforge.judge.tasks.prompts import read_prompts

pytestmark = pytest.mark.usefixtures("home")
GOOD = {"id": "good", "prompt": "Write f.", "tests": "assert f() == 1", "reference": "def f():\n    return 1"}
LACKING = GOOD | {"id": "lacking", "tests": "import numpy\nassert numpy.isclose(f(), 1)"}


@pytest.fixture
def tasks(tmp_path):
    rows = [json.dumps(GOOD), '{"prompt": "Half of five?", "answer": "2,5"}', "not JSON", json.dumps(LACKING)]
    (tmp_path / "tasks.jsonl").write_text("\n".join(rows))
    return tmp_path / "tasks.jsonl"


def test_the_refusal_names_every_bad_row_and_the_flag(tasks):
    with pytest.raises(
        BadInput, match=r"(?s)2 rows cannot be used.*line 2: answer is '2,5'.*line 3: not JSON.*--skip-bad"
    ):
        read_prompts(tasks, bad=BadRows())


def test_a_file_without_a_good_row_is_refused_whatever_the_flag(tmp_path):
    (tmp_path / "tasks.jsonl").write_text('{"prompt": 1}\n' * 3)
    with pytest.raises(BadInput, match="line 1: prompt is 1"):
        read_prompts(tmp_path / "tasks.jsonl", bad=BadRows(skip=True))


def test_a_benchmark_leaves_bad_rows_out_and_counts_them(tasks, tmp_path):
    result = tmp_path / "result.json"
    command = ["benchmark", "run", "--prompts", str(tasks), "--answers", "reference", "--output", str(result)]
    refused, done = (CliRunner().invoke(build_app(command[:1]), [*command, *flag]) for flag in ([], ["--skip-bad"]))
    assert (refused.exit_code, done.exit_code) == (2, 0), done.output
    assert "--skip-bad" in refused.output
    written = json.loads(result.read_text())
    assert (written["tasks"], [*written["left_out"]]) == (1, [f"{tasks}, line 2", f"{tasks}, line 3", "task lacking"])
    assert "in no figure: 3" in " ".join(done.output.split())


def test_tasks_that_the_verifier_refuses_are_named_with_the_flag(tmp_path):
    (tmp_path / "tasks.jsonl").write_text(f"{json.dumps(GOOD)}\n{json.dumps(LACKING)}")
    command = ["data", "validate", str(tmp_path / "tasks.jsonl"), "--changes", "0"]
    refused, done = (CliRunner().invoke(build_app(command[:1]), [*command, *flag]) for flag in ([], ["--skip-bad"]))
    assert (refused.exit_code, done.exit_code) == (2, 1), done.output
    assert "references: 1 of 2 pass" in done.output
    assert all(word in refused.output for word in ("task lacking", "numpy", "--skip-bad"))
    assert "could not be read or verified: 1" in done.output


@pytest.mark.few(1)
@pytest.mark.parametrize("flags", [[], ["--skip-bad"]])
def test_validate_lists_and_counts_every_failing_reference(tmp_path, flags):
    references = ["def f():\nreturn 1", "import absent", *(f"def f():\n    return {n}" for n in range(2, 11))]
    failing = [GOOD | {"id": f"bad{n}", "reference": reference} for n, reference in enumerate(references)]
    (tmp_path / "tasks.jsonl").write_text("\n".join(map(json.dumps, [GOOD, *failing])))
    done = CliRunner().invoke(
        build_app(["data"]), ["data", "validate", str(tmp_path / "tasks.jsonl"), "--changes=0", *flags]
    )
    assert (done.exit_code, "references: 1 of 12 pass" in done.output) == (1, True), done.output
    assert all(f"{row['id']}: " in done.output for row in failing)


def test_validate_makes_the_folder_of_its_findings_and_refuses_a_folder_in_their_place(tmp_path):
    (tmp_path / "tasks.jsonl").write_text(json.dumps(GOOD))
    command = ["data", "validate", str(tmp_path / "tasks.jsonl"), "--changes", "0", "--output"]
    findings = tmp_path / "new/findings.jsonl"
    done, refused = (CliRunner().invoke(build_app(["data"]), [*command, str(path)]) for path in (findings, tmp_path))
    assert (done.exit_code, findings.is_file()) == (0, True), done.output
    assert (refused.exit_code, "is a folder" in refused.output) == (2, True)


def test_reading_says_how_far_it_is_while_it_takes_long(tmp_path, monkeypatch, caplog):
    (tmp_path / "tasks.jsonl").write_text("".join(json.dumps(GOOD | {"id": n}) + "\n" for n in range(3)))
    with caplog.at_level(logging.INFO, "haloforge"):
        read_prompts(tmp_path / "tasks.jsonl")
        assert "read 2 rows" not in caplog.text
        monkeypatch.setattr("haloforge.core.progress.PROGRESS_EVERY_S", 0)
        read_prompts(tmp_path / "tasks.jsonl")
    assert "tasks.jsonl: read 2 rows" in caplog.text
