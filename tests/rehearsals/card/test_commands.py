"""What the owner of a GPU types, each to its end."""

from __future__ import annotations

import re
import shutil

import pytest

from tests.rehearsals.card.machine import CHECKOUT
from tests.support.whole_runs import statistics

pytestmark = pytest.mark.long


def test_the_demo_ends_with_a_better_model(machine):
    shutil.rmtree(CHECKOUT / "runs", ignore_errors=True)
    output = machine.run("make", "-C", CHECKOUT, "demo")
    print(re.search(r"^(Better|Not|No|Worse).*", output, re.MULTILINE)[0])

    assert "placement: shared" in output
    assert re.search(r"^Better: ", output, re.MULTILINE)
    assert "warning" not in output.lower()


def test_setup_proves_the_installation_again(machine):
    """The fixture's `make setup` does nothing unless the pins have changed."""
    assert "the engine sampled with its adapter: ok" in machine.run("haloforge", "setup", "cuda")


def test_a_model_is_fine_tuned_trained_on_measured_and_exported(machine, tiny_run):
    rows = (machine.folder / "data.jsonl").read_text().splitlines(keepends=True)
    (machine.folder / "sft.jsonl").write_text("".join(rows[:-4]))  # the last rows answer the held-out tasks
    machine.run("haloforge", "sft", "train", "--model=base", "--data=sft.jsonl", "--epochs=2", "--output=sft")
    assert machine.find_peak_bytes("ray::")

    raft = ("haloforge", "raft", "train", "--config=run.yaml", "--cycles=1", "--output=raft")
    machine.run(*raft, "--checkpoint=sft/final_model")
    assert statistics(machine.folder / "raft")["cycles"][1]["trained"]

    benchmark = (
        "haloforge",
        "benchmark",
        "run",
        "--tasks=heldout.jsonl",
        "--samples=8",
        "--set=generation.max_new_tokens=128",
    )
    output = machine.run(*benchmark, "--model=raft", "--output=result.json")
    assert re.search(r"verified 18/18, solved [1-9]", output)

    output = machine.run("haloforge", "export", "raft", "--format=merged", "--output=exported")
    assert "greedy on 2 tasks: " in output
    assert (machine.folder / "exported/model.safetensors").exists()
