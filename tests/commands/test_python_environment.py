"""`--python` serves every command that verifies, and a run remembers it."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest
from typer.testing import CliRunner

from haloforge.actors.survey import inspect_node
from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.jobs.preparation.runtimes import inherit_runtimes
from haloforge.judge.languages.python.interpreter import find_named_interpreter
from haloforge.run.folders.output import OutputFolder, resolve_config
from tests.support.cli import app
from tests.support.own_library import BAND, make_project


@pytest.fixture(autouse=True)
def place(tmp_path, home, monkeypatch):
    monkeypatch.chdir(make_project(tmp_path / "project"))
    Path("tasks.jsonl").write_text(json.dumps(BAND))
    Path("band.py").write_text(BAND["reference"])
    Path("checks.py").write_text(BAND["tests"])


@pytest.mark.few(1)
@pytest.mark.parametrize(
    ("command", "words"),
    [
        ("verify band.py --tests checks.py", "band.py: passed"),
        ("data validate tasks.jsonl --changes 2", "1 of 1 pass their tests"),
        ("benchmark run --tasks tasks.jsonl --answers reference --quiet", "1.000"),
    ],
)
def test_a_command_verifies_in_the_environment(command, words):
    result = CliRunner().invoke(app, [*command.split(), "--python", ".venv"])
    assert result.exit_code == 0, result.output
    assert words in result.output


def test_a_relative_path_begins_at_the_config_and_is_found_again_by_the_run_and_its_model(monkeypatch):
    environment = str(Path(".venv").absolute())
    Path("run.yaml").write_text("verifier: {python: .venv}")
    monkeypatch.chdir("..")
    first = resolve_config(RaftConfig, "project/run.yaml", {"output_dir": "run"}).config
    assert first.verifier.python == environment

    Path("run").mkdir()
    OutputFolder(Path("run")).write_config(first.model_dump(mode="json"))
    assert resolve_config(RaftConfig, None, {"output_dir": "run"}).config.verifier.python == environment
    assert inherit_runtimes(RaftConfig(), ["run"]).verifier.python == environment


def test_a_node_that_lacks_the_environment_says_so(tmp_path):
    description = inspect_node("auto", {"python": str(tmp_path / "gone")}, ["python"], {}, self_test=False)
    assert f"{tmp_path}/gone does not exist on this machine" in description["lacks"]


@pytest.mark.parametrize("name", ["env", "python3"])
def test_a_folder_wins_over_a_program_of_its_name(name):
    Path(".venv").rename(name)
    assert RaftConfig(verifier={"python": name}).verifier.python == str(Path(name).absolute())
    assert find_named_interpreter(name).prefixes[0] == Path(name).absolute()


def test_only_a_python_is_taken_from_the_path():
    assert RaftConfig(verifier={"python": "python3"}).verifier.python == shutil.which("python3")
    with pytest.raises(BadInput, match="project/env is no Python"):
        find_named_interpreter("env")
