"""No value of a command line is dropped without a word."""

from __future__ import annotations

import subprocess
import sys

import pytest
import typer
from typer.testing import CliRunner

from haloforge.commands.options import collect_settings
from haloforge.commands.repeated_options import StrictCommand
from haloforge.core.errors import BadInput
from tests.support.cli import app


def list_commands(command):
    if not hasattr(command, "commands"):
        return [command]
    return [leaf for inner in command.commands.values() for leaf in list_commands(inner)]


def test_every_command_is_strict():
    commands = list_commands(typer.main.get_command(app))
    assert len(commands) > 40
    assert [command.name for command in commands if not isinstance(command, StrictCommand)] == []


def test_no_command_has_two_options_of_one_name():
    for command in list_commands(typer.main.get_command(app)):
        names = [name for parameter in command.params for name in parameter.opts]
        assert len(names) == len(set(names)), command.name


@pytest.mark.parametrize(
    ("words", "says"),
    [
        ("sft train --output a --output=b", "--output takes one value, but was given 2"),
        ("raft train --lr 1e-5 --learning-rate 2e-5", "--learning-rate or --lr takes one value"),
        ("benchmark run --k 1 --k 5", "1,5,10,20"),
        ("export m --check --no-check", "give either --check or --no-check"),
        ("benchmark run --tasks a --set prompts=b", "prompts is given by --set and by an option of its own"),
        ("benchmark full --model m --set raft.num_cycles=9", "use --cycles"),
        ("sft train --epochs 1 --set training.num_train_epochs=2", "training.epochs is set twice"),
        ("config show --set prompts=a --set prompts=b", "--set gives prompts twice"),
    ],
)
def test_a_second_value_is_refused_with_the_way_that_works(words, says):
    result = CliRunner().invoke(app, words.split())
    assert (result.exit_code, says in result.output) == (2, True), result.output


@pytest.mark.parametrize("module", ["haloforge.raft", "haloforge.sft"])
def test_the_entry_points_of_python_refuse_it_too(module):
    done = subprocess.run([sys.executable, "-m", module, "--model=a", "--model=b"], capture_output=True, text=True)
    assert (done.returncode, "--model takes one value" in done.stderr) == (2, True)


def test_the_same_value_twice_drops_nothing():
    words = "config show --for raft --for raft --set seed=3 --set seed=3 --set lora.r=4"
    result = CliRunner().invoke(app, words.split())
    assert (result.exit_code, "seed: 3" in result.output, "lora.r: 4" in result.output) == (0, True, True)


@pytest.mark.parametrize(
    ("flags", "assignments"),
    [
        ({"model.name": "a"}, ["model=b"]),
        ({}, ["episodes.tools=[python]", "episodes.tools=[sql]"]),
        ({}, ["model=a", "model.name=b"]),
        ({}, ["verifier.args.host=a", "verifier.args={user: b}"]),
        ({}, ["verifier.args={host: a}", "verifier.args.host=b"]),
    ],
)
def test_a_setting_cannot_replace_another_under_any_spelling(flags, assignments):
    with pytest.raises(BadInput, match=r"twice|option of its own"):
        collect_settings(flags, assignments)


def test_settings_that_complete_each_other_are_all_kept():
    assignments = ["verifier=a", "verifier.args={host: b}", "verifier.args.user=c"]
    assert len(collect_settings({"verifier.type": "a", "seed": None}, assignments)) == 4


def test_a_script_may_set_a_number_again_and_is_told_which_counts(caplog):
    assert collect_settings({}, ["seed=1", "seed=2"]) == {"seed": 2}
    assert caplog.messages == ["--set seed=2 replaces the earlier seed=1"]
