"""The estimate of the trainer's memory against traces of real updates. `-rP` prints both."""

from __future__ import annotations

import json

import pytest

from haloforge.config import RaftConfig
from haloforge.hardware.devices import GIB
from haloforge.hardware.formats import apply_device_formats
from haloforge.hardware.needs import TRAINER_RUNTIME_BYTES
from haloforge.hardware.sizing import Sizing
from haloforge.model.known import find_known_model
from tests.support.cards import CARDS, describe_device
from tests.support.tiny_models import build_tokenizer

pytestmark = pytest.mark.long
PROMPT = 600
STORED = {"hardware.gradient_checkpointing": False}


def size_run(folder, name, card, changes):
    model, gpu = find_known_model(*name.split()), CARDS[card]
    build_tokenizer(folder)
    (folder / "config.json").write_text(json.dumps(dict(model.config)))
    config = RaftConfig().with_values({"lora.target_modules": model.targets, **changes})
    return Sizing(apply_device_formats(config, describe_device(gpu), describe_device(gpu)), str(folder), PROMPT, [gpu])


@pytest.mark.parametrize(
    ("name", "changes"),
    [
        ("qwen2.5-coder 7b", {}),
        ("qwen2.5-coder 7b", {"generation.max_new_tokens": 4096}),
        ("qwen2.5-coder 7b", STORED | {"lora.dropout": 0.05}),
        ("qwen2.5-coder 7b", STORED),
        ("deepseek-coder 6.7b", STORED),
        ("qwen3 8b", STORED),
    ],
    ids=str,
)
def test_the_estimate_is_never_below_the_traced_peak_and_within_a_tenth_of_it(tmp_path, name, changes):
    from tests.rehearsals.traced_update import trace_updates

    sizing = size_run(tmp_path, name, "80 GB", changes)
    estimate = sizing.need.trainer - TRAINER_RUNTIME_BYTES
    longest = (PROMPT, sizing.config.generation.max_new_tokens)
    peak = trace_updates(sizing.config, tmp_path, estimate, [longest]).peak_bytes
    print(f"{name} {changes}: estimate {estimate / GIB:.2f} GiB, peak {peak / GIB:.2f} GiB")
    assert peak <= estimate <= 1.1 * peak


def test_on_strix_halo_the_trainer_gets_room_for_whole_passes_and_little_more(tmp_path):
    from tests.rehearsals.traced_update import trace_updates

    sizing = size_run(tmp_path, "qwen2.5-coder 7b", "Strix Halo, 0.5 carved out", {})
    limit = sizing.plan().trainer_bytes
    trace = trace_updates(sizing.config, tmp_path, limit, [(PROMPT, 1024)] * 4)
    print(f"Strix Halo: limit {limit / GIB:.2f} GiB, peak {trace.peak_bytes / GIB:.2f} GiB")
    assert not trace.checkpointing
    assert 0.75 * limit < trace.peak_bytes < limit
