"""What a run says before it starts and when it ends, and that its commands go on with it."""

from __future__ import annotations

import json
import os
import shlex
import sys

import numpy as np
import pytest

from haloforge.commands import raft as command
from haloforge.config import RaftConfig, SftConfig
from haloforge.core.errors import BadInput
from haloforge.core.files import format_json_line
from haloforge.core.launch import Launch, format_command, read_launch
from haloforge.core.records import Task
from haloforge.jobs import restarts
from haloforge.jobs.ending import format_ending
from haloforge.jobs.preparation.prepared_run import PreparedRun
from haloforge.jobs.preparation.sft import prepare_sft
from haloforge.jobs.preparation.tasks import find_task_file
from haloforge.jobs.preparation.warnings import check_prospects
from haloforge.progress.listeners import log_to_file
from haloforge.run.folders.output import resolve_config
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import make_split
from haloforge.run.reports import advice
from haloforge.stats.paired_gain import estimate_gain, number_groups
from tests.support.fake_runs import read_ending
from tests.support.page_runs import play_run

JOB = Launch("/my tasks", "10.0.0.1:6379", is_uploaded=True)


@pytest.mark.parametrize(
    ("run", "first", "cause"),
    [
        ({"solved": ((), range(12))}, "Better: 100% of 12 held-out tasks", None),
        (
            {"solved": ((), range(5))},
            "Too few tasks to tell: ",
            "12 held-out tasks can detect only a gain of 50 points",
        ),
        ({"solved": ((), ()), "held_out": 60}, "No clear change: ", "most tasks are too easy"),
        ({"solved": ((), ()), "held_out": 0}, "Not measured: ", "0 held-out tasks can detect no gain; a gain of 10"),
    ],
)
def test_a_run_ends_with_its_sentence_and_the_cause_of_no_gain(tmp_path, run, first, cause):
    lines = read_ending(play_run(tmp_path / "run", **run)).splitlines()
    assert lines[0].startswith(first)
    assert lines[1].startswith(f"likely cause: {cause}") if cause else "likely cause" not in lines[1]
    assert len(lines) <= 12
    named = {line.partition(":")[0] for line in lines}
    assert named >= {"model", "the run did not train on reference solutions", "use", "export", "two more cycles"}


def test_a_run_that_healed_itself_says_how_often(tmp_path, monkeypatch):
    run = play_run(tmp_path / "run")
    assert "restarts" not in read_ending(run)
    monkeypatch.setattr(restarts, "CLEANUP_S", 0)
    with log_to_file(run / "raft.log"):
        for cause in ("trainer-0 died", "no progress"):
            restarts.FailureCount(run).add(cause)
    assert f"restarts after a failure: 2; their causes are in {run}/raft.log" in read_ending(run).splitlines()


def write_run(path, *cycles, updates=(), **identity):
    """A run folder with these entries after cycle 0's, of which the last has these updates."""
    run = RunFolder(path)
    run.statistics["run"]["identity"] = identity
    run.statistics |= {"cycles": [{"cycle": 0, "complete": True, "eval": {"a": {"intervals": {}}}}]}
    run.statistics["cycles"] += [{"cycle": number, **entry} for number, entry in enumerate(cycles, 1)]
    (path / f"cycle_{len(cycles)}_updates.jsonl").write_text("".join(map(format_json_line, updates)))
    return run


DROPPED = {"references": "dropped", "validation": 0.1, "trained": True, "optimizer_steps": 99, "complete": True}


def test_a_worse_model_gets_a_lower_rate_unless_it_is_a_control(tmp_path):
    run = write_run(tmp_path, training={"learning_rate": 3e-4})
    assert "--learning-rate 0.0001 " in advice.explain_no_gain(run, is_worse=True)
    run = write_run(tmp_path, training={"learning_rate": 3e-4}, raft={"selection": "uniform"})
    assert advice.explain_no_gain(run, is_worse=True).startswith("this is a control")


@pytest.mark.parametrize(
    ("solved", "left_out", "cause"),
    [
        ({"a": 2}, {}, "6 optimizer steps hardly"),
        ({}, {}, "hardly any task is ever solved"),
        ({"a": 2}, {"cut_off": 1, "right_but_cut_off": 1}, "25% of the answers are cut off"),
    ],
)
def test_a_cycle_that_the_deadline_ended_is_explained_by_its_updates(tmp_path, solved, left_out, cause):
    update = {"prompts": {"a": 4, "b": 4}, "solved": solved, "left_out": left_out, "report": {"optimizer_steps": 3}}
    update["seconds"] = {"generate_and_verify": 2.0, "train": 1.0}
    update["unfinished"] = left_out
    run = write_run(tmp_path, DROPPED, {}, updates=[update] * 2)
    said = advice.explain_no_gain(run, is_worse=False)
    assert (said.startswith(cause), "continue" in said) == (True, True)


def test_a_run_that_ends_after_dropping_its_references_says_so_and_can_go_on(tmp_path):
    run = write_run(tmp_path, DROPPED)
    run.statistics["best_cycle"] = 0
    run.statistics["run"]["base"] = str(tmp_path)
    run.write_config({"early_stopping": {"enabled": True}})
    first, cause, *_, more, _, _ = format_ending(run, Launch())
    assert first == "No gain: final_model is the starting model."
    assert cause.startswith("likely cause: SFT has not improved")
    assert more.endswith("--cycles 3 --set early_stopping.enabled=false")


def test_a_program_gets_its_path_unless_the_users_shell_finds_the_same(tmp_path, monkeypatch):
    ours = os.path.dirname(sys.executable)
    (tmp_path / "haloforge").touch(0o755)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", f"{tmp_path}:{ours}")
    assert shlex.split(format_command("haloforge")) == [f"{ours}/haloforge"]
    monkeypatch.setenv("PATH", ours)
    assert format_command("haloforge") == "haloforge"
    monkeypatch.setenv("RAY_JOB_CONFIG_JSON_ENV_VAR", "{}")
    assert shlex.split(format_command("haloforge")) == [f"{ours}/haloforge"]


def test_the_numbers_of_held_out_tasks_that_are_named_do_what_is_said():
    def is_shown(won, lost):
        changes = np.array([1.0] * won + [-1.0] * lost)
        return estimate_gain(changes, 0 * changes, number_groups(range(won + lost))).is_significant

    assert (is_shown(advice.MIN_WON, 0), is_shown(advice.MIN_WON - 1, 0), is_shown(15, 5)) == (True, False, True)
    share = float(advice.explain_few_held_out(20, 419).partition("holdout=")[2].split()[0])
    assert int(share * 419) == advice.ENOUGH_HELD_OUT


def test_the_command_that_continues_is_a_job_only_after_a_job(tmp_path, monkeypatch):
    folder = play_run(tmp_path / "a run", solved=((), range(12)))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", os.path.dirname(sys.executable))
    monkeypatch.setenv("RAY_AUTH_MODE", "token")
    assert "two more cycles: haloforge raft train --output 'a run' --cycles 3\n" in read_ending(folder)
    assert (
        "continue: RAY_AUTH_MODE=token ray job submit --address 10.0.0.1:6379 --working-dir '/my tasks' "
        '--metadata-json \'{"submitted_from": "/my tasks"}\' -- '
        f"python -m haloforge.raft --output '{folder}'\n"
    ) in read_ending(folder, JOB, "stopped")
    assert f"continue: cd '{folder}' && " in read_ending(folder, Launch(str(folder)), "stopped")
    monkeypatch.setenv("PATH", "")
    assert os.access(shlex.split(read_ending(folder).splitlines()[-1].partition(": ")[2])[0], os.X_OK)


def test_a_job_knows_where_it_was_submitted_and_how_to_send_a_missing_file(tmp_path, monkeypatch):
    monkeypatch.setenv("RAY_ADDRESS", JOB.head)
    uploaded = {"runtime_env": {"working_dir": "gcs://x.zip"}, "metadata": {"submitted_from": JOB.folder}}
    monkeypatch.setenv("RAY_JOB_CONFIG_JSON_ENV_VAR", json.dumps(uploaded))
    assert read_launch() == JOB
    monkeypatch.setenv("RAY_JOB_CONFIG_JSON_ENV_VAR", "{}")
    monkeypatch.setattr(sys, "orig_argv", ["python", "-m", "haloforge.raft", "--tasks", "my tasks"])
    with pytest.raises(BadInput, match=r"--working-dir \. -- python -m haloforge.raft --tasks 'my tasks'$"):
        find_task_file("my tasks", "prompts")
    with pytest.raises(BadInput, match=r"(?s)config 'my.yaml' not found.*--working-dir"):
        resolve_config(RaftConfig, "my.yaml", {})
    with pytest.raises(BadInput, match=r"(?s)training data 'my rows' not found.*--working-dir"):
        prepare_sft(SftConfig.model_validate({"data": {"train_file": "my rows"}}))


def check(tmp_path, *tasks, held_out=100, validation=40, **verifier):
    sizes = {"heldout": held_out, "validation": validation}
    measured = {name: {str(n): Task(str(n), "") for n in range(size)} for name, size in sizes.items()}
    split = make_split() | {"validation_set": "validation"}
    prepared = PreparedRun(tmp_path, {task.id: task for task in tasks}, measured, None, None, split=split)
    check_prospects(RaftConfig.model_validate({"verifier": verifier}), prepared)


def test_tasks_that_can_teach_or_show_nothing_are_named_before_the_start(tmp_path, caplog):
    parsed, built = Task("p", "Add.", "python"), Task("c", "Add.", "c")
    with pytest.raises(BadInput, match="1 of 1 tasks, such as 'p', can never be trained on: they have no tests"):
        check(tmp_path, parsed)
    for task, verifier in ((parsed, {"args": {"cpu_s": 2}}), (Task("s", "Add.", "powershell"), {"type": "powershell"})):
        with pytest.raises(BadInput, match="can never be trained on"):
            check(tmp_path, task, **verifier)
    check(tmp_path, parsed, type="execution", args={"test_cases": [{"input": "", "output": "1"}]})
    check(tmp_path, parsed, run_after_compile=True)
    check(tmp_path, built)
    assert not caplog.text
    check(tmp_path, parsed, built, held_out=1)
    assert "1 of 2 tasks, such as 'p'" in caplog.text
    assert "1 held-out task can detect no gain; a gain of 10 points needs about 100" in caplog.text
    check(tmp_path, built, validation=12)
    assert "12 validation tasks are too few to select the best checkpoint" in caplog.text
    check(tmp_path, built, check_only=True)
    assert "with verifier.check_only no sample is trained on" in caplog.text


@pytest.mark.parametrize(
    ("other", "is_warned"),
    [
        ({"powershell": {"tree-sitter": "1"}, "tools": {"rustc": "2", "g++": "2"}}, False),
        ({"tools": {"python3": "2"}}, True),
        ({"python": {"pytest": "2"}}, True),
        ({"machine": "aarch64"}, True),
    ],
)
def test_another_machine_is_warned_of_only_for_the_tools_of_the_runs_languages(caplog, other, is_warned):
    from haloforge.actors.survey import SurveyedNode, warn_of_other_tools

    usual = {"machine": "x86_64", "tools": {}, "python": {}, "powershell": {}}
    warn_of_other_tools(SurveyedNode("box", {"fingerprint": usual | other}, ""), usual, ["python"])
    assert ("WARNING" in caplog.text) == is_warned


@pytest.mark.parametrize("flag", ["--lr", "--learning-rate"])
def test_learning_rate_and_answer_length_are_flags(flag, monkeypatch):
    from typer.testing import CliRunner

    seen = []
    monkeypatch.setattr(command.raft, "dry_run", lambda resolved, *_: seen.append(resolved.config))
    CliRunner().invoke(command.app, ["--model=m", flag, "3e-5", "--max-new-tokens=77", "--dry-run"])
    assert (seen[0].training.learning_rate, seen[0].generation.max_new_tokens) == (3e-5, 77)
