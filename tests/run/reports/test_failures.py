"""Failures with one cause get one message, `status` counts their tasks, and one command writes those to a file."""

from __future__ import annotations

import json
import shlex

import pytest
from typer.testing import CliRunner

from haloforge.jobs.preparation.tasks import read_tasks
from haloforge.run.folders.run import VerdictsName
from haloforge.run.folders.statistics import Checkpoint, make_statistics
from haloforge.run.reports.failure_messages import describe_failure
from haloforge.run.reports.failures import FailureTally, format_failures, format_writing_command
from tests.support.cli import app
from tests.support.page_runs import make_held_out, play_run, store_tasks

pytestmark = pytest.mark.xdist_group("failures")

PROMPT = "Using portion, write `union(first, second)`, which returns an `Interval`."
NO_UNION = "module 'portion' has no attribute 'union'"
CRASH = "case 2 of 9: ended with exit code 1: "


def make_verdict(status, details="", error=None, id_="1/a/0"):
    code = "def helper(x):\n    total = 0"
    return {"id": id_, "prompt": PROMPT, "code": code, "status": status, "details": details, "error": error}


@pytest.mark.parametrize(
    ("error", "message"),
    [
        (f"AttributeError: {NO_UNION}. Did you mean: 'unions'?", NO_UNION),
        ("AttributeError: 'Interval' object has no attribute 'first'", "'Interval' object has no attribute 'first'"),
        ("NameError: name 'union' is not defined", "name <own name> is not defined"),
        ("NameError: name 'total' is not defined", "name <own name> is not defined"),
        ("NameError: name 'portion' is not defined", "name 'portion' is not defined"),
        ("NameError: name 'P' is not defined", "name 'P' is not defined"),
        ("TypeError: helper() takes 1 argument but 2 were given", "<own name>() takes … argument but … were given"),
        ("TypeError: closed() needs an argument", "closed() needs an argument"),
        ("TypeError: unhashable type: 'set'", "unhashable type: 'set'"),
        ("ValueError: could not convert string to float: 'kg'", "could not convert string to float: …"),
        ("KeyError: 'three whole words'", "KeyError: …"),
        ("ImportError: cannot import name 'I' from 'math' (/lib/math.so)", "cannot import name 'I' from 'math'"),
        ("AssertionError: 3 != 4", "wrong result in a test"),
        (None, "wrong result in a test"),
        ("ValueError: \x1b[31m in \u202e red", "[31m in red"),
    ],
)
def test_a_failed_test_keeps_the_names_of_libraries_and_loses_the_tasks_own(error, message):
    assert describe_failure(make_verdict("tests_failed", "line 2: except ValueError", error)) == message


@pytest.mark.parametrize(
    ("status", "details", "error", "message"),
    [
        ("wrong_answer", "case 1 of 3: printed 'YES', expected '8'", None, "printed …, expected …"),
        ("runtime_error", f"{CRASH}AttributeError: {NO_UNION}", None, NO_UNION),
        ("runtime_error", f"{CRASH}thread 'main' panicked at main.rs:1:5:\nthe len is 1", None, "the len is …"),
        ("runtime_error", "case 1 of 1: killed by SIGSEGV", None, "killed by SIGSEGV"),
        ("compile_error", "", "a.c: In ‘f’:\na.c:2:1: error: expected ‘;’\na.c:3:1: error: more", "expected ‘;’"),
        ("compile_error", "", "a.rs:1:9: error[E0599]: no method named `foo`", "no method named `foo`"),
        ("compile_error", "", "main.go:2:14: x declared but not used", "<own name> declared but not used"),
        ("compile_error", "", "SyntaxError: invalid syntax (solution.py, line 1)", "SyntaxError: invalid syntax"),
        ("no_code", "the answer has no code", None, "the answer has no code"),
        ("infra_error", "the node is gone", None, ""),
        ("scored", "", None, ""),
    ],
)
def test_each_kind_of_verdict_gives_its_cause(status, details, error, message):
    assert describe_failure(make_verdict(status, details, error)) == message


@pytest.mark.parametrize("order", [1, -1])
def test_a_training_task_counts_once_and_only_in_its_last_cycle(order):
    answers = [
        (1, "learnt", 0, False),
        (2, "learnt", 0, True),
        (1, "x/y", 0, False),
        (2, "b", 0, False),
        (2, "b", 1, False),
    ]
    tally = FailureTally()
    for cycle, task, index, passes in answers[::order]:
        verdict = make_verdict("passed" if passes else "no_code", id_=f"{cycle}/{task}/{index}")
        tally.add(VerdictsName(Checkpoint(cycle), "training"), verdict)

    sets = tally.list_sets(make_statistics())
    assert format_failures(sets) == ["2 of 3 training tasks had a failed sample in their last cycle:", "  2 × no code"]
    assert sets[0].find_tasks("code") == ["b", "x/y"]


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    return store_tasks(play_run(tmp_path_factory.mktemp("failures") / "run"))


def status(*arguments, exit_code=0):
    result = CliRunner().invoke(app, ["status", *map(str, arguments)])
    assert result.exit_code == exit_code, result.output
    return result.output


def test_status_groups_the_failures_of_the_selected_model(run):
    output = status(run)
    assert "1 of 10 training tasks had a failed sample in their last cycle:\n  1 × does not compile\n" in output
    assert "3 of 12 test tasks fail after cycle 2:\n  3 × <own name> undeclared\n" in output
    groups = json.loads(status(run, "--json"))["failures"][1]["groups"]
    assert groups == [{"message": "<own name> undeclared", "tasks": ["h/0", "h/10", "h/11"]}]


def test_the_command_of_a_group_writes_tasks_that_are_read_back_the_same(run, tmp_path, monkeypatch, home):
    monkeypatch.chdir(tmp_path)
    _, _, *arguments, file = shlex.split(format_writing_command(run, "test", "<own name> undeclared"))
    for _ in range(2):  # the command may replace its own file
        assert "held out" in status(*arguments, tmp_path / file)
    assert read_tasks(str(tmp_path / file)) == {id_: make_held_out()[id_] for id_ in ("h/0", "h/10", "h/11")}


def test_writing_a_group_is_refused_in_words(run, tmp_path, home):
    mine = tmp_path / "mine.jsonl"
    mine.write_text("my tasks")
    new = f"--output={tmp_path}/new.jsonl"
    for arguments, words in (
        ([run, "--failure=compile"], "give both"),
        ([run, "--failure=undeclared", new], "try --among test"),
        ([run, "--failure=compile", f"--output={mine}"], "did not write"),
        ([run, "--failure=compile", f"--output={tmp_path}/new.csv"], "ends in .jsonl"),
        ([play_run(tmp_path / "old", ((), ())), "--failure=compile", new], "has not stored these tasks"),
    ):
        assert words in " ".join(status(*arguments, exit_code=2).split())
    assert mine.read_text() == "my tasks"


def test_each_group_is_written_to_a_file_of_its_own(tmp_path):
    messages = ("no module named 'a.b'", "no module named 'a.c'", "…", "列表")
    groups = [(tmp_path / run, among, text) for run in "ab" for among in ("training", "test") for text in messages]
    files = {shlex.split(format_writing_command(*group))[-1] for group in groups}
    assert len(files) == len(groups)
    assert all(file.isascii() and file.endswith(".jsonl") and "/" not in file for file in files)
