"""Two days of RAFT and of SFT for real. The second day's command is the one that the refusal prints, run by a shell."""

from __future__ import annotations

import json
import random
import subprocess

import pytest

from haloforge.core.files import RowFile
from tests.support.tiny_models import build_model
from tests.support.whole_runs import command, finish, nothing_left, scratch

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("runs")]

REWARD = "def count(completions, **columns):\n    return [str(text).count('i') for text in completions]\n"


def write_prompts(file, count, **columns):
    """Write the newest first, with ids by position, so that neither order nor ids stay."""
    chance = random.Random(0)
    prompts = [" ".join(str(chance.randrange(1000)) for _ in range(6)) for _ in range(count)]
    rows = [{"id": str(place), "prompt": text, **columns} for place, text in enumerate(reversed(prompts))]
    file.write_text("".join(json.dumps(row) + "\n" for row in rows))


@pytest.fixture
def place(tmp_path, monkeypatch):
    build_model(tmp_path / "base")
    monkeypatch.setenv("HALOFORGE_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("TMPDIR", str(scratch(tmp_path)))
    monkeypatch.delenv("RAY_ADDRESS", raising=False)
    return tmp_path


def paste_last_line(place, refusal):
    done = subprocess.run(refusal.splitlines()[-1], shell=True, cwd=place, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr[-4000:]
    assert nothing_left(place)
    return done.stdout


def read_prompts(run, kind):
    return {row["prompt"] for file in run.glob(f"cycle_?_{kind}.jsonl") for row in RowFile(file).read()}


def test_raft_goes_on_with_more_tasks(place):
    (place / "reward.py").write_text(REWARD)
    write_prompts(place / "my tasks.jsonl", 12)
    settings = ("evaluation.holdout=0.25", "evaluation.samples=0", "verifiers.count=1", "generation.dtype=float32")
    options = ["--model=base", "--tasks=my tasks.jsonl", "--verifier=reward.py:count", "--objective=grpo", "--cycles=1"]
    options += ["--samples=2", "--max-new-tokens=8", *(f"--set={setting}" for setting in settings)]
    assert "The comparison is with" not in finish(command(place, *options, "--output=my run"))

    write_prompts(place / "my tasks.jsonl", 20)
    summary = paste_last_line(place, finish(command(place, "--output=my run"), 2))
    assert f"The comparison is with {place}/my run/final_model, the model that this run started from." in summary

    first = place / "my run"
    second = place / "my run-2"
    assert read_prompts(first, "samples") < read_prompts(second, "samples")
    assert read_prompts(first, "eval_samples") < read_prompts(second, "eval_samples")
    assert not read_prompts(second, "samples") & read_prompts(second, "eval_samples")
    assert len(list(RowFile(second / "cycle_1_samples.jsonl").read())) == 15 * 2
    assert len(json.loads((second / "final_model/task_history.json").read_text())["tasks"]) == 20


def test_sft_goes_on_with_more_rows(place):
    def read_statistics(name):
        return json.loads((place / name / "sft_statistics.json").read_text())

    write_prompts(place / "my rows.jsonl", 12, completion="int main return")
    settings = ("data.validation_split=0.25", "training.gradient_accumulation_steps=1", "hardware.bf16=false")
    options = ["--model=base", "--data=my rows.jsonl", "--epochs=2", "--lr=2e-3"]
    options += [f"--set={setting}" for setting in settings]
    finish(command(place, *options, "--output=my sft", module="haloforge.sft"))

    # One more row is too few to be held out, so the second day validates on exactly the first day's rows.
    write_prompts(place / "my rows.jsonl", 13, completion="int main return")
    summary = paste_last_line(place, finish(command(place, "--output=my sft", module="haloforge.sft"), 2))
    assert f"The comparison is with {place}/my sft/final_model" in summary

    first = read_statistics("my sft")
    second = read_statistics("my sft-2")
    assert (second["train_rows"], second["eval_rows"]) == (10, 3)
    assert second["eval_loss_before"] == pytest.approx(first["eval_loss"], abs=1e-4)
    assert second["eval_loss"] < first["eval_loss"]
