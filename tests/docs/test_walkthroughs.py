"""The step-by-step parts of docs/guides/extending.md, as they stand: files written, commands run."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from tests.support.walkthroughs import NAMED, chapter

LIST = "haloforge verifiers list"
ONLY_PERL = """python -c "
from haloforge.judge.verifiers import self_test
self_test.TEST_PROGRAMS = {'perl': self_test.TEST_PROGRAMS['perl']}
import sys; sys.argv[1:] = ['verifiers', 'list']
from haloforge.commands.cli import main; main()" """
"""LIST without the languages that the page does not add; tests/commands/test_verify.py tries them."""


def follow(title: str, place: Path) -> list[str]:
    """Do what the chapter says in `place`, which has the code; returns what its commands printed."""
    for package in ("haloforge", "configs"):
        shutil.copytree(ROOT / package, place / package, ignore=shutil.ignore_patterns("__pycache__"))
    environment = {k: v for k, v in os.environ.items() if k != "RAY_ADDRESS"} | {
        "PYTHONPATH": str(place),
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
    }
    said = []
    for kind, text in chapter(title):
        if kind == "sh":
            done = subprocess.run(
                ["bash", "-exuo", "pipefail", "-c", text.replace(LIST, ONLY_PERL)], cwd=place, env=environment,
                text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            )  # fmt: skip
            assert done.returncode == 0, done.stdout
            said.append(done.stdout)
        else:
            name = NAMED.match(text)
            assert name, f"a block that names no file: {text}"
            (place / name[1]).parent.mkdir(parents=True, exist_ok=True)
            (place / name[1]).write_text(text)
    assert said, "no commands were run"
    return said


def row(name: str, said: str) -> dict[str, object]:
    return next(r for line in said.splitlines() if line.startswith("{") and (r := json.loads(line))["id"] == name)


@pytest.mark.long
def test_a_language_is_added_with_a_config_as_the_page_says(tmp_path, home):
    (said,) = follow("Add a language with a config", tmp_path)
    assert "twice.awk: passed" in said
    assert "1 of 1 pass their tests" in said


@pytest.mark.long
def test_a_language_is_built_in_as_the_page_says(tmp_path, home):
    (said,) = follow("Add a language, step by step", tmp_path)
    assert "twice.pl: compiled" in said
    assert (row("right", said)["status"], row("right", said)["trust"]) == ("passed", "output")
    assert row("wrong", said)["status"] == "wrong_answer"
    assert row("broken", said)["status"] == "compile_error"


@pytest.mark.long
def test_a_kind_of_task_is_added_as_the_page_says(tmp_path, home):
    (said,) = follow("Add a kind of task, step by step", tmp_path)
    assert re.findall(r'"status": "(\w+)"', said) == ["passed", "tests_failed"]


@pytest.mark.long
def test_a_test_framework_is_added_as_the_page_says(tmp_path, home):
    follow(r"Add a C or C\+\+ test framework", tmp_path)


@pytest.mark.long
def test_a_verifier_is_added_as_the_page_says(tmp_path, home):
    (said,) = follow("Add a verifier, step by step", tmp_path)
    assert "checks/run.yaml: ok (raft)" in said
    assert (row("good", said)["reward"], row("good", said)["trust"]) == (1.0, "custom")
    assert row("bad", said)["reward"] == 0.0
    assert "unused" in str(row("bad", said)["error"])


@pytest.mark.long
def test_the_example_with_z3_proves_the_right_answer_alone(home):
    (command,) = re.findall(r"^ +haloforge (verify .*)", (ROOT / "examples/z3_verifier.py").read_text(), re.M)
    said = subprocess.run(
        [sys.executable, "-m", "haloforge", *command.split()], cwd=ROOT, capture_output=True, text=True
    )
    verdicts = [row(name, said.stdout) for name in ("right", "wrong", "cheat")]
    assert [one["status"] for one in verdicts] == ["passed", "tests_failed", "no_code"], said.stderr
    assert "wrong for [x = " in verdicts[1]["details"]
