"""What `haloforge --help` and `make help` list."""

from __future__ import annotations

import re
import subprocess
import sys
from operator import attrgetter
from pathlib import Path

import pytest
import typer
from typer.testing import CliRunner

from haloforge.config import RaftConfig, SftConfig
from haloforge.progress.terminal import exit_on_error
from tests.support.cli import app
from tests.support.paths import ROOT


def test_help_lists_each_command_once_under_its_purpose_and_imports_none():
    command = [sys.executable, "-X", "importtime", "-m", "haloforge", "--help"]
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    sections = {
        title: re.findall(r"^  (\w+)  ", rows, re.M)
        for title, rows in re.findall(r"^(\w[\w ]+):\n((?:  .*\n)+)", done.stdout, re.M)
    }
    del sections["Options"]
    assert next(iter(sections.values())) == ["data", "raft", "status", "benchmark", "export"]
    assert sections["Experimental"] == ["improve", "vlm"]
    listed = [name for names in sections.values() for name in names]
    assert sorted(listed) == sorted(typer.main.get_command(app).commands)
    imported = {line.rpartition("|")[2].strip() for line in done.stderr.splitlines()}
    assert not imported & {"rich", "haloforge.config", "haloforge.judge"}


def test_make_help_lists_every_target():
    printed = subprocess.run(["make", "-s", "help"], cwd=ROOT, capture_output=True, text=True, check=True).stdout
    targets = re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(), re.M)
    assert [line.split()[0] for line in printed.splitlines()] == targets


def read_help(*words: str) -> str:
    printed = CliRunner().invoke(app, [*words, "--help"])
    assert printed.exit_code == 0
    return printed.output


def test_help_shows_the_commands_and_flags_of_the_predecessors():
    assert re.search("^  train  ", read_help("models"), re.M)
    assert re.search("^  full  ", read_help("benchmark"), re.M)

    printed = read_help("raft", "train")
    assert [flag for flag in ("--prompts", "--lr-decay", "--host", "--user", "--ssh-key") if flag not in printed] == []


@pytest.mark.parametrize(
    ("flag", "key", "value"),
    [
        ("--lora-rank=8", "lora.r", 8),
        ("--objective=grpo", "raft.objective", "grpo"),
        ("--tasks=tasks.jsonl", "prompts", "tasks.jsonl"),
        ("--prompts=tasks.jsonl", "prompts", "tasks.jsonl"),
        ("--lr-decay=0.5", "raft.lr_decay", 0.5),
        ("--host=windows", "verifier.args", {"host": "windows"}),
    ],
)
def test_flags_of_raft_train_set_their_keys(flag, key, value, monkeypatch, tmp_path):
    checked = []
    monkeypatch.setattr("haloforge.jobs.raft.dry_run", lambda resolved, *_: checked.append(resolved.config))
    CliRunner().invoke(app, ["raft", "train", "--dry-run", "--output", str(tmp_path / "run"), flag])
    (config,) = checked
    assert attrgetter(key)(config) == value


@pytest.mark.parametrize("command", ["improve", "data mine"])
def test_help_says_that_training_on_a_project_is_experimental(command):
    assert "is experimental: it has shown no gain" in " ".join(read_help(*command.split()).split())


def test_a_groups_help_has_whole_sentences():
    assert "verified by its own tests." in " ".join(CliRunner().invoke(app, ["data", "--help"]).output.split())


@pytest.mark.parametrize("flag", ["--tasks", "--prompts"])
def test_a_task_file_has_two_flags(flag):
    assert (
        "'gone.jsonl' not found"
        in CliRunner().invoke(app, ["benchmark", "run", "--answers=reference", flag, "gone.jsonl"]).output
    )


RAFT_KEYS = {
    "batch_size": "training.batch_size",
    "lora_rank": "lora.r",
    "lr_decay": "raft.lr_decay",
    "objective": "raft.objective",
    "output": "output_dir",
    "samples": "raft.samples_per_prompt",
    "temperature": "generation.temperature",
}


@pytest.mark.parametrize(
    ("group", "kind", "keys"),
    [("raft", RaftConfig, RAFT_KEYS), ("sft", SftConfig, {"epochs": "training.epochs", "output": "output_dir"})],
)
def test_help_gives_the_defaults_that_a_run_has(group, kind, keys):
    helps = {one.name: one.help for one in typer.main.get_command(app).commands[group].commands["train"].params}
    for flag, key in keys.items():
        assert helps[flag].endswith(f"({attrgetter(key)(kind())})")


def test_help_says_how_many_cycles_a_run_has_without_a_deadline():
    flags = typer.main.get_command(app).commands["raft"].commands["train"].params
    (cycles,) = (flag for flag in flags if flag.name == "cycles")
    assert cycles.help.endswith(f"(until the deadline, else {RaftConfig().cycles_without_deadline})")


def test_any_command_ends_in_words_on_a_full_disk(capsys):
    with pytest.raises(SystemExit) as ended, exit_on_error():
        Path("/dev/full").write_text("x")
    assert (ended.value.code, "No space left on device; make room" in capsys.readouterr().err) == (3, True)
