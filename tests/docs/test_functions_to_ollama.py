"""The guide from Python functions to Ollama, with its real model and a real Ollama, on a few tasks."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from haloforge.run.folders.run import RunFolder
from tests.support.markdown import BLOCK
from tests.support.paths import ROOT
from tests.support.runtimes import serve_ollama

PAGE = (ROOT / "docs/guides/tools.md").read_text()
MARK = "run by: tests/docs/test_functions_to_ollama.py"


@pytest.mark.long
@pytest.mark.xdist_group("runs")
@pytest.mark.skipif(not shutil.which("ollama"), reason="needs Ollama")
def test_the_commands_train_a_model_that_calls_the_functions_in_ollama(tmp_path):
    environment = {name: value for name, value in os.environ.items() if name not in ("RAY_ADDRESS", "HF_HUB_OFFLINE")}
    environment["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    script = "".join(block["text"] for block in BLOCK.finditer(PAGE) if block["mark"] == MARK)

    with serve_ollama(tmp_path) as ollama:
        for text, smaller in {
            "range(1000, 1200)": "range(1000, 1002)",
            "--hours 0.5": "--cycles 1 --set generation.kv_cache_gib=1 --set training.min_steps=2",
            "localhost:11434": ollama.address,
        }.items():
            assert text in script
            script = script.replace(text, smaller)
        environment["OLLAMA_HOST"] = ollama.address
        done = subprocess.run(["bash", "-euc", script], cwd=tmp_path, env=environment, capture_output=True, text=True)
    print(done.stdout)

    assert done.returncode == 0, done.stderr[-4000:]
    assert RunFolder.read(tmp_path / "runs/store").cycle(1)["trained"]
    assert str(2024 * 37 % 499) in done.stdout.rpartition("answer:")[2]
