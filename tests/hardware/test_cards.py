"""What is recommended and planned on common cards, held against vLLM's own classes. No GPU needed."""

from __future__ import annotations

import math
from dataclasses import replace
from functools import cache
from types import SimpleNamespace

import pytest

from haloforge.actors.group import compute_allocator_limit
from haloforge.commands.plan import parse_gpu, show_plan
from haloforge.config import RaftConfig, SftConfig, load
from haloforge.hardware.budgets import NotEnoughMemory
from haloforge.hardware.devices import GIB
from haloforge.hardware.formats import Device, apply_device_formats
from haloforge.hardware.measuring import HardwareBudget
from haloforge.hardware.needs import PromptSizes
from haloforge.hardware.sft_sizing import require_trainer_memory
from haloforge.hardware.sizing import Sizing
from haloforge.model.known import find_known_model
from haloforge.readiness.fit import recommend_models
from tests.support.cards import CARDS, PROMPT, SAMPLE, describe_device, list_family, plan_run
from tests.support.paths import ROOT

FAMILIES = ("qwen2.5-coder", "deepseek-coder", "starcoder2", "llama", "qwen3", "gemma", "gpt-oss", "qwen3.5")


def count_by_vllm(model, cache_bytes, tokens=SAMPLE):
    """Blocks of the cache, and the samples that fit them, with vLLM's own grouping of layers and sizes of states."""
    import torch
    from transformers import AutoConfig
    from vllm.model_executor.layers.mamba.mamba_utils import MambaStateShapeCalculator
    from vllm.v1.core.kv_cache_utils import _get_kv_cache_groups_uniform_page_size
    from vllm.v1.kv_cache_interface import FullAttentionSpec, MambaSpec, SlidingWindowSpec

    kind = {"gemma3": "gemma3_text", "qwen3_5": "qwen3_5_text"}.get(
        model.config["model_type"], model.config["model_type"]
    )
    c = AutoConfig.for_model(**{**model.config, "model_type": kind})
    kinds = getattr(c, "layer_types", None) or ["full_attention"] * c.num_hidden_layers
    head = getattr(c, "head_dim", None) or c.hidden_size // c.num_attention_heads
    sizes = {"block_size": 16, "num_kv_heads": c.num_key_value_heads, "head_size": head, "dtype": torch.bfloat16}
    specs = {}
    if "linear_attention" in kinds:
        shapes = MambaStateShapeCalculator.gated_delta_net_state_shape(
            *(1, c.linear_num_key_heads, c.linear_num_value_heads, c.linear_key_head_dim, c.linear_value_head_dim),
            *(c.linear_conv_kernel_dim, 0),
        )
        state = MambaSpec(block_size=16, shapes=shapes, dtypes=(torch.bfloat16, torch.float32))
        sizes["block_size"] *= math.ceil(state.page_size_bytes / FullAttentionSpec(**sizes).page_size_bytes)
        specs["linear_attention"] = replace(state, page_size_padded=FullAttentionSpec(**sizes).page_size_bytes)
    full = specs["full_attention"] = FullAttentionSpec(**sizes)
    blocks_of = {FullAttentionSpec: math.ceil(tokens / full.block_size), MambaSpec: 2}
    if "sliding_attention" in kinds:
        window = specs["sliding_attention"] = SlidingWindowSpec(**sizes, sliding_window=c.sliding_window)
        blocks_of[SlidingWindowSpec] = min(
            window.max_admission_blocks_per_request(1, tokens), blocks_of[FullAttentionSpec]
        )
    groups = _get_kv_cache_groups_uniform_page_size({str(n): specs[kind] for n, kind in enumerate(kinds)})
    blocks = cache_bytes // (full.page_size_bytes * max(len(group.layer_names) for group in groups))
    return blocks, blocks // sum(blocks_of[type(group.kv_cache_spec)] for group in groups)


def is_good(model, gpu):
    if not (planned := plan_run(model, gpu)):
        return False
    arguments, config, _ = planned
    return count_by_vllm(model, arguments["kv_cache_memory_bytes"])[1] >= 64 and config.raft.prompts_per_update != "all"


@pytest.mark.few(7)
@pytest.mark.internals("vllm")
@pytest.mark.parametrize("card", CARDS)
@pytest.mark.parametrize("family", FAMILIES)
def test_the_recommended_model_is_the_largest_that_keeps_the_card_busy(card, family):
    gpu, models = CARDS[card], list_family(family)
    good = [model for model in models if is_good(model, gpu)]
    chosen = [model for model in recommend_for(gpu) if model.family == family]
    assert chosen == sorted(good, key=lambda model: model.shape.weights)[-1:]
    for model in chosen:
        arguments, config, plan = plan_run(model, gpu)
        given = SimpleNamespace(**arguments)
        blocks, samples = count_by_vllm(model, given.kv_cache_memory_bytes)
        assert plan.gpus.samples == samples
        running = count_by_vllm(model, given.kv_cache_memory_bytes, PROMPT + 1024 // 2)[1]
        assert 64 <= given.max_num_seqs <= min(running, blocks, 256)
        assert given.gpu_memory_utilization * gpu.total_bytes <= gpu.free_bytes
        assert config.raft.prompts_per_update * config.raft.samples_per_prompt >= given.max_num_seqs
        assert plan.overlaps == (plan.gpus.sleep_mode == "no")


@cache
def recommend_for(gpu):
    every = [model for name in FAMILIES for model in list_family(name)]
    machine = HardwareBudget([gpu], describe_device(gpu), 0)
    return recommend_models(every, machine, "raft", count=len(FAMILIES), any_licence=True)


@pytest.mark.parametrize("card", CARDS)
def test_every_card_gets_a_model_for_programs(card):
    assert recommend_for(CARDS[card])[0].for_programs


def test_a_model_with_states_gets_no_more_requests_than_its_cache_has_blocks_also_if_more_are_typed():
    model = find_known_model("qwen3.5", "4b")
    arguments, _, _ = plan_run(model, CARDS["16 GB"], generation={"batch_size": 64})
    assert arguments["max_num_seqs"] == count_by_vllm(model, arguments["kv_cache_memory_bytes"])[0] < 512


def size_run(family, version, gpus, ram=None, **changes):
    """What `Sizing.plan` gives or raises."""
    config = apply_device_formats(RaftConfig().with_values(changes), *[Device(True, True)] * 2)
    with find_known_model(family, version).folder() as folder:
        return Sizing(config, folder, PROMPT, list(map(parse_gpu, gpus)), ram=ram).plan()


def test_a_card_is_shared_only_with_a_cache_for_64_samples_and_slept_on_only_with_the_ram_for_it():
    assert size_run("qwen3", "8b", ["L40S,45"], **{"placement.mode": "shared"}).samples < 64
    assert size_run("qwen3", "8b", ["L40S,45"]).name == "sleep"
    assert size_run("qwen3", "8b", ["H100,80"]).name == "shared"
    small = size_run("qwen2.5-coder", "7b", ["card,24"], ram=24 * GIB)
    assert small.name == "restart"
    assert "GiB of RAM" in small.reason


def test_a_second_card_that_is_too_small_is_left_out():
    assert size_run("qwen2.5-coder", "7b", ["large,24", "small,12"]) == size_run("qwen2.5-coder", "7b", ["large,24"])
    with pytest.raises(NotEnoughMemory, match=r"It fits on GPU 1 \(large\) alone: .* CUDA_VISIBLE_DEVICES"):
        size_run("qwen2.5-coder", "7b", ["small,12", "large,24"])
    with pytest.raises(NotEnoughMemory, match="but small has room"):
        size_run("qwen2.5-coder", "7b", ["large,24", "small,12"], **{"placement.mode": "split"})


def test_answers_of_4096_tokens_need_no_restarts_on_24_gb():
    assert size_run("qwen2.5-coder", "7b", ["card,23.5"], **{"generation.max_new_tokens": 4096}).name == "sleep"


def test_plan_prints_the_samples_that_the_cache_holds_and_warns_of_few(capsys, caplog):
    with find_known_model("qwen2.5-coder", "14b").folder() as folder:
        show_plan(RaftConfig.model_validate({"model": folder}), [parse_gpu("A100,40")])
    samples = size_run("qwen2.5-coder", "14b", ["A100,40"]).samples
    printed = capsys.readouterr().out
    assert f"for {samples} whole samples at once" in printed
    assert f"requests in flight: {samples * 3 // 2 // 8 * 8}\n" in printed
    assert f"holds only {samples} whole samples" in caplog.text


def test_a_model_larger_than_a_card_is_offered_shards_and_qlora_and_fits_with_them():
    cards = ["card,48"] * 4
    offer = r"\d GiB with method: qlora, or [\d.]+ GiB on each of 2 GPUs with training\.shard: true and \S+ranks: 2"
    with pytest.raises(NotEnoughMemory, match=f"{offer}.*generation.tensor_parallel: 2"):
        size_run("deepseek-coder", "33b", cards)
    spread = {"generation.tensor_parallel": 2, "training.ranks": 2}
    with pytest.raises(NotEnoughMemory, match=r"It fits with training\.shard: true"):
        size_run("deepseek-coder", "33b", cards, **spread)
    assert size_run("deepseek-coder", "33b", cards, **spread, **{"training.shard": True}).name == "split"
    with find_known_model("deepseek-coder", "33b").folder() as folder:
        sft = SftConfig.model_validate({"hardware": {"bf16": True}})
        with pytest.raises(NotEnoughMemory, match=offer):
            require_trainer_memory(sft, folder, parse_gpu(cards[0]), None, 2048)
        sharded = sft.with_values({"training.ranks": 2, "training.shard": True})
        require_trainer_memory(sharded, folder, parse_gpu(cards[0]), None, 2048)


def test_a_card_keeps_room_for_the_logits_of_a_gpu_unless_there_are_images():
    assert size_run("qwen2.5-coder", "7b", ["card,24"], **{"generation.max_new_tokens": 2048}).name == "sleep"
    config = apply_device_formats(RaftConfig(), *[Device(True, True)] * 2)
    with find_known_model("qwen2.5-coder", "7b").folder() as folder:
        text = Sizing(config, folder, PROMPT, [CARDS["24 GB"]])
        assert text.need.logits < GIB < replace(text, prompts=PromptSizes(has_images=True)).need.logits


def test_one_long_prompt_costs_no_requests():
    config = apply_device_formats(RaftConfig(), *[Device(True, True)] * 2)
    with find_known_model("qwen2.5-coder", "7b").folder() as folder:
        even = Sizing(config, folder, PROMPT, [CARDS["24 GB"]])
        uneven = replace(even, prompt=2000, prompts=PromptSizes(500, PROMPT))
        assert uneven.plan().requests == even.plan().requests > even.plan().samples
        assert uneven.need.cache >= (2000 + 1024) * even.need.kv_per_token


@pytest.mark.parametrize(("typed", "update", "warns"), [(4, "auto", True), (24, "auto", False), (4, 4, False)])
def test_a_batch_size_that_wastes_the_gpu_is_named_with_its_cost(caplog, typed, update, warns):
    settings = {"generation": {"batch_size": typed}, "raft": {"samples_per_prompt": 8, "prompts_per_update": update}}
    with find_known_model("qwen2.5-coder", "7b").folder() as folder:
        show_plan(RaftConfig.model_validate({"model": folder, **settings}), [parse_gpu("halo,104,unified")])
    assert ("generation.batch_size" in caplog.text) == warns
    assert ("32 requests at once, but it has room for 256, so sampling takes up to 8 times" in caplog.text) == warns


@pytest.mark.parametrize("file", sorted((ROOT / "configs").glob("demo*.yaml")), ids=lambda file: file.name)
def test_on_a_gpu_no_demo_warns_of_its_own_settings(file):
    gpu = CARDS["24 GB"]
    config = apply_device_formats(load(RaftConfig, file), describe_device(gpu), describe_device(gpu))
    with find_known_model("qwen2.5-coder", "0.5b").folder() as model:
        assert Sizing(config, model, 32, [gpu]).explain_small_batch() is None


def test_the_trainers_context_and_allocator_together_stay_within_its_planned_memory():
    model = find_known_model("qwen2.5-coder", "7b")
    _, _, planned = plan_run(model, CARDS["80 GB"])
    assert compute_allocator_limit(planned) == planned.gpus.trainer_bytes - GIB

    _, _, configured = plan_run(model, CARDS["80 GB"], placement={"trainer_memory_gib": 30})
    assert compute_allocator_limit(configured) == 30 * GIB
