from __future__ import annotations

import pytest

from tests.rehearsals.card.machine import Machine, prepare_checkout

TINY_CONFIG = """
model: base
prompts: prompts.jsonl
seed: 3
raft: {samples_per_prompt: 4, keep_top_percent: 1.0}
generation: {temperature: 1.0, max_new_tokens: 128, max_model_len: 256, batch_size: 4}
lora: {r: 8, alpha: 16}
training: {learning_rate: 1e-3}
verifier: {type: execution}
evaluation: {prompts: heldout.jsonl, samples: 2}
"""
"""A run of `small_base`, which leaves number formats and memory to haloforge."""


@pytest.fixture(scope="session")
def checkout():
    prepare_checkout()


@pytest.fixture
def machine(checkout, tmp_path):
    """A machine with one card of 24 GB. A test may change that before its first command."""
    return Machine(tmp_path)


@pytest.fixture
def tiny_run(machine, small_base):
    """Put the tiny model, its tasks and run.yaml into the machine's folder."""
    for name in ("base", "prompts.jsonl", "heldout.jsonl", "data.jsonl"):
        (machine.folder / name).symlink_to(small_base / name)
    (machine.folder / "run.yaml").write_text(TINY_CONFIG)
