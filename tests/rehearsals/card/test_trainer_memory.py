"""The estimate of the trainer's memory against torch's allocator in real updates. `-rP` prints both."""

from __future__ import annotations

import pytest

from haloforge.config import RaftConfig
from haloforge.hardware.devices import GIB
from haloforge.hardware.formats import apply_device_formats
from haloforge.hardware.needs import TRAINER_RUNTIME_BYTES
from haloforge.hardware.sizing import Sizing
from haloforge.model.known import find_known_model
from tests.rehearsals.card.hollow_model import PROMPT_TOKENS, write_hollow_model
from tests.support.cards import CARDS, describe_device

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("hollow")]
STORED = {"hardware.gradient_checkpointing": False}


def size_run(machine, name, card, changes):
    gpu = CARDS[card]
    model = write_hollow_model(machine.folder / "hollow", *name.split())
    config = RaftConfig().with_values({"lora.target_modules": find_known_model(*name.split()).targets, **changes})
    config = apply_device_formats(config, describe_device(gpu), describe_device(gpu))
    return Sizing(config, str(model), PROMPT_TOKENS, [gpu])


def measure_updates(machine, config, limit_bytes, samples):
    machine.card_mib = 96 * 1024
    machine.is_hollow = True
    (machine.folder / "config.json").write_text(config.model_dump_json())
    return machine.rehearse("card.measured_update", "config.json", str(limit_bytes), str(samples))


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
def test_the_estimate_is_never_below_the_peak_and_for_tensors_within_a_tenth_of_it(machine, name, changes):
    sizing = size_run(machine, name, "80 GB", changes)
    estimate = sizing.need.trainer - TRAINER_RUNTIME_BYTES
    tensors_estimate = estimate - sizing.need.allocator_cache

    peak = measure_updates(machine, sizing.config, estimate, samples=1)
    print(f"tensors: estimate {tensors_estimate / GIB:.2f} GiB, peak {peak['tensors'] / GIB:.2f}")
    print(f"with the cache: estimate {estimate / GIB:.2f} GiB, peak {peak['with the cache'] / GIB:.2f}")
    assert peak["tensors"] <= tensors_estimate <= 1.1 * peak["tensors"]
    assert peak["with the cache"] <= estimate


def test_with_strix_halos_plan_the_trainer_gets_room_for_whole_passes_and_little_more(machine):
    sizing = size_run(machine, "qwen2.5-coder 7b", "Strix Halo, 0.5 carved out", {})
    limit = sizing.plan().trainer_bytes - TRAINER_RUNTIME_BYTES

    peak = measure_updates(machine, sizing.config, limit, samples=4)
    print(f"limit {limit / GIB:.2f} GiB, peak with the cache {peak['with the cache'] / GIB:.2f}")
    assert not peak["checkpointing"]
    assert 0.75 * limit < peak["with the cache"] < limit
