"""A deadline also ends a job that hangs while it starts."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from tests.support.tiny_models import build_model

IMPATIENT_HALOFORGE = """
import sys, time
from haloforge.__main__ import main
from haloforge.progress import start_limit
start_limit.MIN_SECONDS[start_limit.{step}] = 0
{hang}
main()
"""
HANGING_RAY = "import ray; ray.init = lambda *_, **__: time.sleep(600)"


def run_until_deadline(folder, step, *words, hang=""):
    row = {"prompt": "Write a C program that prints 1.", "completion": "int main() {}"}
    (folder / "rows.jsonl").write_text(json.dumps(row))
    command = [sys.executable, "-c", IMPATIENT_HALOFORGE.format(step=step, hang=hang), *words, "--output=out"]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=500)


@pytest.mark.long
@pytest.mark.usefixtures("home")
def test_a_reward_that_hangs_on_import_is_ended(tmp_path):
    (tmp_path / "own.py").write_text("import time\ntime.sleep(600)\n")
    words = ("raft", "train", "--model=builtin:practice/base", "--tasks=rows.jsonl", "--verifier=own.py:reward")
    done = run_until_deadline(tmp_path, "CHECKING", *words, "--hours=0.0005")
    assert (done.returncode, "the time was up while haloforge was still checking" in done.stderr) == (3, True)


@pytest.mark.long
@pytest.mark.usefixtures("home")
@pytest.mark.parametrize("words", ["sft train --data=rows.jsonl", "raft train --tasks=rows.jsonl --verifier=own.py:f"])
def test_a_ray_that_never_comes_up_is_ended(tmp_path, words):
    (tmp_path / "own.py").write_text("def f(completions, **_):\n    return [0] * len(completions)\n")
    options = (f"--model={build_model(tmp_path / 'model')}", "--hours=0.01")
    done = run_until_deadline(tmp_path, "LOADING", *words.split(), *options, hang=HANGING_RAY)
    assert (done.returncode, "was still starting its processes" in done.stderr) == (3, True), done.stderr
