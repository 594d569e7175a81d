"""One config with only `languages` serves every command, and a run remembers it."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from typer.testing import CliRunner

from haloforge import config as schema
from haloforge.actors.survey import inspect_node
from haloforge.config import RaftConfig
from haloforge.evaluation.verifier_settings import build_verifier_arguments
from haloforge.jobs.preparation.runtimes import inherit_runtimes
from haloforge.run.folders.output import OutputFolder, resolve_config
from tests.support.cli import app

ROW = {
    "prompt": "Double it.",
    "language": "awk",
    "reference": "{ print $1 * 2 }",
    "tests": [{"input": "4", "output": "8"}],
}


@pytest.fixture(autouse=True)
def place(tmp_path, home, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("awk.yaml").write_text('languages: {awk: {file: main.awk, run: "awk -f {file}"}}')
    Path("tasks.jsonl").write_text(json.dumps(ROW))
    Path("twice.awk").write_text(ROW["reference"])


@pytest.mark.parametrize(
    ("command", "words"),
    [
        ("verify twice.awk --stdin 4 --expect 8", "twice.awk: passed"),
        ("data validate tasks.jsonl --changes 2", "1 of 1 pass their tests"),
        ("data stats tasks.jsonl", "languages: awk 1"),
        ("benchmark run --tasks tasks.jsonl --answers reference --quiet", "1.000"),
    ],
)
def test_a_command_takes_the_language_from_its_config(command, words):
    result = CliRunner().invoke(app, [*command.split(), "--config", "awk.yaml"])
    assert result.exit_code == 0, result.output
    assert words in result.output


def test_a_resumed_run_and_a_benchmark_of_its_model_find_the_language_again():
    first = resolve_config(RaftConfig, "awk.yaml", {"output_dir": "run"}).config
    Path("run/cycle_1_final").mkdir(parents=True)
    OutputFolder(Path("run")).write_config(first.model_dump(mode="json"))

    assert resolve_config(RaftConfig, None, {"output_dir": "run"}).config.languages == first.languages
    for model in ("run", "run/cycle_1", "run/cycle_1_final"):
        assert inherit_runtimes(RaftConfig(), [model]).languages == first.languages
    assert not inherit_runtimes(RaftConfig(), ["owner/model"]).languages


def test_a_node_that_lacks_the_tool_says_so():
    config = schema.load(RaftConfig, Path("awk.yaml"), {"languages.awk.run": "no-such-awk -f {file}"})
    description = inspect_node("auto", build_verifier_arguments(config), ["awk"], {}, self_test=False)
    assert "language awk needs no-such-awk, absent on this node" in description["lacks"]
