"""The pipelines of examples/, as typed; only the model and the hub are small stand-ins."""

from __future__ import annotations

import io
import json
import os
import re
import shutil
import subprocess
import sys
import zlib
from pathlib import Path

import pyarrow
import pyarrow.parquet
import pytest

from haloforge.core.errors import RunStopped
from haloforge.model.checkpoint import StartPoint, find_model
from haloforge.run.folders.run import RunFolder
from tests.support.hub import hub
from tests.support.paths import ROOT
from tests.support.public_sets import read_public_set
from tests.support.tiny_models import build_model

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("runs")]
EXAMPLES = ROOT / "examples"
TRAINED_ON = ("double a number", "return a number times two", "return twice a number", "add a number to itself")
MEASURED = ("return a number doubled", "compute twice a number", "add a number to the same number", "double n")
SMALL = "--set=generation.max_new_tokens=64 --set=generation.max_model_len=512 --set=generation.dtype=float32"
SFT = (
    "--epochs=150 --set=method=full --set=training.batch_size=4 --set=data.validation_split=0 "
    "--set=training.gradient_accumulation_steps=1 --set=training.learning_rate=3e-3"
)
RAFT = f"{SMALL} --samples=4 --set=training.gradient_accumulation_steps=1"


def rows(wordings: tuple[str, ...]) -> bytes:
    """A file of MBPP with one task in several words, which a small model can learn."""
    made = [
        {"task_id": zlib.crc32(words.encode()), "text": f"Write a function to {words}.",
         "code": "def double(n):\n    return n * 2",
         "test_list": ["assert double(2) == 4", "assert double(5) == 10"], "test_setup_code": "",
         "challenge_test_list": []}
        for words in wordings
    ]  # fmt: skip
    return as_parquet(made)


def as_parquet(made: list[dict]) -> bytes:
    file = io.BytesIO()
    pyarrow.parquet.write_table(pyarrow.Table.from_pylist(made), file)
    return file.getvalue()


def run(name: str, place: Path, exit_code: int = 0, **environment: str) -> str:
    env = {k: v for k, v in os.environ.items() if k not in ("RAY_ADDRESS", "HF_HUB_OFFLINE")}
    env |= {
        "HALOFORGE_HOME": str(place / "home"),
        "HF_HOME": str(place / "hf"),
        "HF_HUB_DISABLE_XET": "1",
        "PATH": f"{Path(sys.executable).parent}:{env['PATH']}",
        **environment,
    }
    done = subprocess.run(
        [EXAMPLES / name / "run.sh"], cwd=place, env=env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    )
    assert done.returncode == exit_code, done.stdout[-6000:]
    return done.stdout


def test_the_full_pipeline_ends_with_a_comparison(tmp_path):
    build_model(tmp_path / "model", vocab_size=384, hidden=64, layers=2, intermediate=160, spread=0.02)
    model = {path.name: path.read_bytes() for path in (tmp_path / "model").iterdir()}
    served = {
        "google-research-datasets/mbpp": {
            "full/train-0.parquet": rows(TRAINED_ON),
            "full/validation-0.parquet": rows(MEASURED),
        },
        "some/model": model,
    }
    with hub(served) as server:
        said = run(
            "full_pipeline", tmp_path, HF_ENDPOINT=server.url, MODEL="some/model", SFT=SFT, RAFT=RAFT,
            BENCHMARK=SMALL, CYCLES="1", SAMPLES="2",
        )  # fmt: skip
    assert "sft → raft, 4 common tasks" in said
    assert json.loads((tmp_path / "results/raft.json").read_text())["tasks"] == 4
    assert (tmp_path / "models/raft/report.html").exists()


@pytest.mark.parametrize("name", ["compile_verified", "test_verified"])
def test_the_small_pipelines_run(name, small_base, tmp_path):
    said = run(name, tmp_path, MODEL=str(small_base / "base"), RAFT=RAFT, CYCLES="1")
    assert f"run folder: {tmp_path}" in said


@pytest.mark.skipif(not shutil.which("jq"), reason="jq is not installed")
def test_every_task_of_the_own_language_is_accepted(small_base, tmp_path):
    said = run("own_language", tmp_path, MODEL=str(small_base / "base"), RAFT="--dry-run")
    assert re.search(r"reference solutions for SFT: 5\d\d", said)


def build_contest_repositories() -> dict[str, dict[str, bytes]]:
    """The shortest contest programs and problems of the test data, in the layout of `codeforces_cpp` on the hub."""
    solutions = []
    for row in sorted(read_public_set("codeforces_cpp_r1_compile"), key=lambda row: len(row["code"]))[:24]:
        answer = f"<think>\nLet me see.\n</think>\n```cpp\n{row['code']}\n```"
        messages = [{"role": "user", "content": row["prompt"]}, {"role": "assistant", "content": answer}]
        solutions.append({"id": row["id"], "generation": answer, "messages": messages})

    problems = []
    for row in sorted(read_public_set("stdio_prompts"), key=lambda row: len(row["prompt"]))[:12]:
        tests = [{"input": case["stdin"], "output": case["expected_stdout"]} for case in row["tests"]]
        problems.append({"id": row["id"], "title": "Problem", "description": row["prompt"], "official_tests": tests})

    return {
        "open-r1/codeforces-cots": {"solutions/train-0.parquet": as_parquet(solutions)},
        "open-r1/codeforces": {
            "verifiable/test-0.parquet": as_parquet(problems[:6]),
            "verifiable/train-0.parquet": as_parquet(problems[6:]),
        },
    }


@pytest.mark.timeout(7200)  # over an hour on one slow core
def test_the_first_day_prints_compile_rates_and_says_that_no_program_passed(tmp_path, monkeypatch):
    repositories = build_contest_repositories()
    monkeypatch.setattr("huggingface_hub.constants.HF_HUB_OFFLINE", False)
    model = find_model("HuggingFaceTB/SmolLM2-135M-Instruct")
    StartPoint(str(model)).fetch_weights()
    # An adapter names a cached model by its hub id, which the stand-in for the hub does not have.
    model = shutil.copytree(model, tmp_path / "model")

    short = "--set=generation.max_new_tokens=160 --set=generation.kv_cache_gib=1"
    with hub(repositories) as server:
        said = run(
            "first_day",
            tmp_path,
            exit_code=RunStopped.exit_code,
            HF_ENDPOINT=server.url,
            MODEL=str(model),
            SFT="--lr=1e-3 --set=training.batch_size=1 --set=training.gradient_accumulation_steps=1",
            RAFT=f"--samples=2 --set=training.min_steps=1 {short}",
            BENCHMARK=short,
            SAMPLES="2",
        )
    print(said)

    assert "<think>" not in (tmp_path / "data/programs.jsonl").read_text()
    assert "says in which language to answer" not in said
    assert RunFolder.read(tmp_path / "models/compiler").cycle(5)["compile_rate"] > 0
    assert re.search(r"^sft +[\d.]+% +[\d.]+%\ncompiler +[\d.]+% +[\d.]+%$", said, re.M)
    assert "nothing was kept in cycles 1 and 2" in said.partition("== 4.")[2]
