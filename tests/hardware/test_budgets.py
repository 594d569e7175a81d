"""Who gets how much of a GPU, by which settings, and what `haloforge plan` says of it. No GPU needed."""

from __future__ import annotations

import json
import math
import re
import struct
from dataclasses import replace

import pytest

from haloforge.commands.plan import parse_gpu, show_plan
from haloforge.config import PlacementBlock, RaftConfig, SftConfig
from haloforge.core.errors import BadInput
from haloforge.hardware import builds
from haloforge.hardware.budgets import NotEnoughMemory, count_usable_bytes, plan_gpus
from haloforge.hardware.devices import GIB, Gpu
from haloforge.hardware.needs import ENGINE_RUNTIME_BYTES, TRAINER_RUNTIME_BYTES, MemoryNeeds, estimate_memory_needs
from haloforge.hardware.sft_sizing import require_trainer_memory
from haloforge.hardware.sizing import Sizing, compute_sequence_limit
from haloforge.model.metadata import count_parameters
from haloforge.model.shape import read_model_shape
from haloforge.run.loop.sync_tokens import DECODED_TOKENS, START_IMAGE_TOKENS

SMALL = MemoryNeeds(
    weights=3 * GIB, kv_per_token=28 * 1024, longest_tokens=4096, requests=64, base=3 * GIB, activations=2 * GIB
)
"""The trainer needs 6 GiB, with its runtime."""
CARD = Gpu("card", "nvidia", 24 * GIB, 23 * GIB)
QWEN = {
    "0.5B": (896, 4864, 24, 14, 2, 151936, True),
    "1.5B": (1536, 8960, 28, 12, 2, 151936, True),
    "7B": (3584, 18944, 28, 28, 4, 152064, False),
}
"""Published shapes of Qwen2.5-Coder."""
KEYS = (
    *("hidden_size", "intermediate_size", "num_hidden_layers", "num_attention_heads", "num_key_value_heads"),
    *("vocab_size", "tie_word_embeddings"),
)


def plan(mode, engine=(), trainer=None, kv=None, of=SMALL, **typed):
    return plan_gpus(PlacementBlock(mode=mode, **typed), kv, engine, trainer, of)


@pytest.fixture
def models(tmp_path):
    """Folders with nothing but a config.json."""
    for name, sizes in QWEN.items():
        (tmp_path / name).mkdir()
        config = dict(zip(KEYS, sizes, strict=True)) | {"max_position_embeddings": 32768}
        (tmp_path / name / "config.json").write_text(json.dumps(config))
    return tmp_path


@pytest.mark.parametrize(
    ("engine", "trainer", "mode"),
    [((), None, "cpu"), ((CARD,), None, "shared"), ((CARD, CARD), None, "split"), ((CARD,), (CARD,), "split")],
)
def test_auto_takes_what_there_is(engine, trainer, mode):
    assert plan("auto", engine, trainer).mode == mode


def test_shared_gives_each_a_budget_and_leaves_a_little():
    found = plan("shared", (CARD,))
    assert (found.engine_gpus, found.trainer_gpus) == (0.5, 0.5)
    assert found.trainer_bytes == 6 * GIB
    taken = found.engine_share * 24 + 6
    assert 0.94 * 23 < taken <= 0.95 * 23
    assert found.kv_cache_bytes / GIB == pytest.approx(0.95 * 23 - 6 - 3 - 1.5, abs=0.001)


def test_typed_budgets_win_and_are_refused_where_they_do_not_fit():
    found = plan("shared", (CARD,), engine_memory_gib=9.5, trainer_memory_gib=12, kv=4)
    assert (round(found.engine_share * 24, 1), found.trainer_bytes, found.kv_cache_bytes) == (9.5, 12 * GIB, 4 * GIB)
    with pytest.raises(
        NotEnoughMemory, match=r"does not fit card.*trainer 14\.0.*21\.9 of 24\.0 .*engine_memory_gib is 10 and"
    ):
        plan("shared", (CARD,), engine_memory_gib=10, trainer_memory_gib=14)
    with pytest.raises(NotEnoughMemory, match=r"the engine needs at least 14\.5 GiB.*of yours 10"):
        plan("shared", (CARD,), engine_memory_gib=12, kv=10)


def test_by_turns_each_part_gets_nearly_all_that_is_free():
    large = replace(SMALL, weights=15 * GIB, base=15 * GIB)
    with pytest.raises(NotEnoughMemory):
        plan("shared", (CARD,), of=large)
    found = plan("restart", (CARD,), of=large)
    assert (found.sleep_mode, found.mode) == ("restart", "shared")
    assert found.trainer_bytes == count_usable_bytes(CARD)
    assert found.engine_share * 24 == pytest.approx(0.95 * 23 - 1, abs=0.03), "the resting trainer keeps its runtime"
    assert plan("auto", (CARD,), of=large).sleep_mode == "sleep"
    assert re.search(r"by turns, because together they need .* GiB", plan("auto", (CARD,), of=large).describe())
    assert plan("sleep", (CARD,), of=large).trainer_bytes == count_usable_bytes(CARD) - ENGINE_RUNTIME_BYTES


def test_what_sleeps_in_ram_is_still_in_the_way_where_the_gpu_uses_that_ram():
    apu = Gpu("apu", "amd", 100 * GIB, 60 * GIB, unified=True)
    card = replace(apu, unified=False)
    large = replace(SMALL, weights=15 * GIB, base=15 * GIB)
    less = plan("sleep", (card,), of=large).trainer_bytes - plan("sleep", (apu,), of=large).trainer_bytes
    assert less == 15 * GIB
    assert plan("restart", (apu,), of=large).trainer_bytes == count_usable_bytes(apu), (
        "an engine that has ended holds nothing"
    )


def test_on_unified_memory_the_cache_is_no_larger_than_all_requests_can_fill():
    apu = Gpu("apu", "amd", 120 * GIB, 110 * GIB, unified=True)
    assert plan("shared", (apu,)).kv_cache_bytes == 64 * 4096 * 28 * 1024
    assert plan("shared", (apu,), kv=20).kv_cache_bytes == 20 * GIB


def test_without_a_gpu_the_engine_can_restart_but_not_sleep():
    assert (plan("restart").mode, plan("restart").sleep_mode, plan("cpu").sleep_mode) == ("cpu", "restart", "no")
    with pytest.raises(BadInput, match=r"placement sleep needs a GPU.*placement: restart"):
        plan("sleep")
    with pytest.raises(BadInput, match=r"placement restart uses one GPU.*name only one node"):
        plan("restart", (CARD,), (CARD,))


def test_split_asks_a_gpu_each_and_says_what_to_do_with_fewer():
    found = plan("split", (CARD, CARD))
    assert (found.engine_gpus, found.trainer_gpus, found.engine_share) == (1, 1, 0.9)
    with pytest.raises(
        BadInput, match=r"1 GPU for the generator and 1 for the trainer; their node has 1: set placement: sh"
    ):
        plan("split", (CARD,))
    with pytest.raises(BadInput, match=r"their node has 0.*placement: cpu"):
        plan("split")
    with pytest.raises(BadInput, match="the generator's has 1, the trainer's 0"):
        plan("split", (CARD,), ())
    with pytest.raises(BadInput, match=r"Ray counts none on the generator's node.*--num-gpus=1"):
        plan("shared")


def test_an_engine_asks_for_less_than_is_free_where_others_use_its_gpu():
    desktop = Gpu("card", "nvidia", 24 * GIB, 21 * GIB)
    assert plan("split", (desktop, CARD)).engine_share * 24 < 21
    with pytest.raises(NotEnoughMemory, match=r"the trainer needs about 31\.0 GiB, but card has room for 21\.9"):
        plan("split", (CARD, CARD), of=replace(SMALL, base=28 * GIB))


def test_a_models_need_is_counted_from_its_files(tmp_path):
    shapes = {"a.weight": [1000, 64], "b.weight": [64]}
    header, at = {}, 0
    for name, shape in shapes.items():
        header[name] = {"dtype": "BF16", "shape": shape, "data_offsets": [at, at := at + 2 * math.prod(shape)]}
    raw = json.dumps(header).encode()
    (tmp_path / "model.safetensors").write_bytes(struct.pack("<Q", len(raw)) + raw + bytes(at))
    config = {"hidden_size": 64, "num_hidden_layers": 2, "num_attention_heads": 4, "num_key_value_heads": 2}
    (tmp_path / "config.json").write_text(json.dumps({**config, "intermediate_size": 128, "vocab_size": 1000}))
    assert count_parameters(tmp_path) == 64064

    def asked(**changed):
        given = {
            **{"engine_bytes_per_weight": 2, "trainer_bytes_per_weight": 4, "max_model_len": 100},
            **{"batch_size": 20, "lora_r": 8, "checkpointing": False},
        }
        return estimate_memory_needs(tmp_path, **{**given, **changed})

    found = asked()
    adapter = 8 * 2 * ((64 + 64) + 2 * (64 + 32) + (64 + 64) + 3 * (64 + 128))  # q, k and v, o, gate up down
    assert found.weights == 2 * (64064 + 2 * adapter)
    assert found.kv_per_token == 2 * 2 * 2 * 16 * 2  # keys and values, layers, heads, numbers, bytes
    assert found.adapter == adapter * (4 + 4 + 8 + 8)  # weight, gradient, moments, copies
    assert found.base == 4 * 64064
    assert found.logits == 2000 * 1000 * 12
    assert found.trainer == found.base + found.adapter + found.activations + found.logits + TRAINER_RUNTIME_BYTES
    on_gpu = asked(trains_on_gpu=True)
    tensors = on_gpu.base + on_gpu.adapter + on_gpu.activations + on_gpu.logits
    assert on_gpu.trainer - tensors - TRAINER_RUNTIME_BYTES == on_gpu.allocator_cache > 0
    assert asked(checkpointing=True).trainer < found.trainer
    assert asked(batch_size=40).activations == 2 * found.activations


def test_weights_that_are_not_there_yet_are_counted_from_the_config(models):
    counted = [read_model_shape(models / name).weights / 1e9 for name in QWEN]
    assert counted == pytest.approx([0.494, 1.544, 7.616], rel=0.002)  # as their model cards say


def test_the_engine_holds_the_longest_prompt_with_its_answer_and_no_more(models):
    config = RaftConfig.model_validate({"generation": {"max_new_tokens": 1000}})
    assert compute_sequence_limit(config, str(models / "7B"), 300) == 1301
    assert compute_sequence_limit(config, str(models / "7B"), 32000) == 32768
    assert (
        compute_sequence_limit(config.with_values({"generation.max_model_len": 4096}), str(models / "7B"), 300) == 4096
    )


def test_the_sync_checks_samples_fit_an_engine_for_answers_of_one_token(models):
    config = RaftConfig.model_validate({"generation": {"max_new_tokens": 1}})
    decoding_prompt = len("Write.") + 1  # at most a token for each character, after a start token

    assert compute_sequence_limit(config, str(models / "7B"), 1) > decoding_prompt + DECODED_TOKENS
    assert compute_sequence_limit(config, str(models / "7B"), 300) > 300 + START_IMAGE_TOKENS


def sizing(models, gpu, **settings):
    blocks = {"generation": {"dtype": "bfloat16"}, "hardware": {"bf16": True}}
    for key, value in settings.items():
        blocks[key] = {**blocks.get(key, {}), **value} if isinstance(value, dict) else value
    return Sizing(RaftConfig.model_validate(blocks), str(models / "7B"), 512, (parse_gpu(gpu),))


@pytest.mark.parametrize(
    ("settings", "remedy"),
    [
        ({"placement": "shared"}, "placement: restart"),
        ({"placement": "sleep", "generation": {"max_new_tokens": 5500}}, "placement: restart"),
        ({"hardware": {"gradient_checkpointing": False}}, "hardware.gradient_checkpointing: true"),
        ({"placement": {"engine_memory_gib": 11}}, "placement.engine_memory_gib: null"),
        ({"generation": {"kv_cache_gib": 20}}, "generation.kv_cache_gib: null"),
        ({"generation": {"max_new_tokens": 9000}}, "method: qlora"),
        ({"generation": {"max_model_len": 9000}}, "generation.max_model_len: null"),
    ],
)
def test_a_run_that_does_not_fit_is_told_the_key_and_the_value_that_would(models, settings, remedy):
    asked = sizing(models, "card,24", **settings)
    with pytest.raises(NotEnoughMemory, match=f"It fits with {remedy}") as refused:
        asked.plan()
    pairs = re.findall(r"([\w.]+): (\w+)", str(refused.value).partition("It fits with ")[2].partition(". ")[0])
    values = {key: {"null": None, "true": True}.get(value, value) for key, value in pairs}
    values = {key: int(value) if str(value).isdigit() else value for key, value in values.items()}
    values = {"placement.mode" if key == "placement" else key: value for key, value in values.items()}
    replace(asked, config=asked.config.with_values(values)).plan()


def test_a_model_that_no_setting_makes_fit_is_told_the_gpu_that_would(models):
    with pytest.raises(NotEnoughMemory, match=r"No setting makes it fit.*a GPU with") as refused:
        sizing(models, "card,12").plan()
    wanted = int(re.search(r"a GPU with (\d+) GiB", str(refused.value))[1])
    sizing(models, f"card,{wanted}").plan()
    with pytest.raises(NotEnoughMemory):
        sizing(models, f"card,{wanted - 3}").plan()


@pytest.mark.parametrize(
    ("gpu", "modes"),
    [
        ("RTX 4090,24", ["shared", "shared", "sleep"]),
        ("H100,80", ["shared"] * 3),
        ("Strix Halo,104,unified", ["shared"] * 3),
    ],
)
def test_the_plan_of_a_machine_that_is_not_here_needs_only_a_config(models, capsys, gpu, modes):
    for name, mode in zip(QWEN, modes, strict=True):
        show_plan(RaftConfig.model_validate({"model": str(models / name)}), [parse_gpu(gpu)])
        printed = capsys.readouterr().out
        assert f"placement: {mode}: engine" in printed
        columns = [re.findall(r" ([\d.]+|–)(?= )", line)[:2] for line in printed.splitlines()[-7:]]
        for column in zip(*columns, strict=True):
            *parts, total = (0 if cell == "–" else float(cell) for cell in column)
            assert sum(parts) == pytest.approx(total, abs=0.3)


@pytest.mark.parametrize(
    "text", ["24", "card", "card,much", "card,24,small", "card,0", "card,inf", "card,24,unified,x"]
)
def test_a_gpu_that_is_not_described_well_is_refused_with_the_form(text):
    with pytest.raises(BadInput, match=r"write NAME,GIB, such as"):
        parse_gpu(text)


@pytest.mark.parametrize(("named", "made_for"), [("", "cpu"), ("cuda = '13.0'", "cuda"), ("hip = '7.2'", "rocm")])
def test_torch_says_in_a_file_what_it_was_built_for(named, made_for):
    assert builds.parse_torch_backend(f"cuda: Optional[str] = None\n{named}\n") == made_for


def test_the_builds_of_this_environment_are_read():
    import torch  # PyPI's build for CUDA, where setup could not reach the one for CPUs

    assert builds.read_package_builds() == {"torch": "gpu" if torch.version.cuda else "cpu", "vllm": "cpu"}


def test_a_build_that_cannot_use_the_gpu_is_named_with_the_page_that_helps(caplog):
    cpu, gpu = {"torch": "cpu", "vllm": "cpu"}, {"torch": "gpu", "vllm": "gpu"}
    assert builds.can_use_gpus("auto", "box", gpu)
    assert not caplog.messages
    assert not builds.can_use_gpus("auto", "box", cpu)
    assert "box has a GPU, but its torch and vllm are builds for CPUs" in caplog.text
    assert "docs/getting-started/install.md" in caplog.text
    with pytest.raises(BadInput, match=r"placement shared needs a GPU.*docs/getting-started/install.md"):
        builds.can_use_gpus("shared", "box", cpu)
    builds.require_cpu_engine("cpu", "box", cpu)
    with pytest.raises(BadInput, match=r"placement is cpu, but the vLLM of box.*requirements/cpu.txt"):
        builds.require_cpu_engine("cpu", "box", gpu)
    with pytest.raises(BadInput, match=r"no GPU that Ray counts.*--num-gpus"):
        builds.require_cpu_engine("auto", "box", gpu)


def test_a_method_that_cannot_fit_is_refused_with_one_that_does(models):
    assert sizing(models, "A,80", method="lora").fits()
    with pytest.raises(NotEnoughMemory, match=r"does not fit A.*It fits with method: lora"):
        sizing(models, "A,80", method="full").plan()
    sft = SftConfig.model_validate({"method": "full", "hardware": {"bf16": True}})
    with pytest.raises(
        NotEnoughMemory, match=r"method full needs 1\d\d\.\d GiB .* fits with method lora or qlora or dora"
    ):
        require_trainer_memory(sft, str(models / "7B"), parse_gpu("A,24"), None, 2048)
    with pytest.raises(NotEnoughMemory, match=r"but this machine has 32\.0 GiB of RAM; it fits with method lora"):
        require_trainer_memory(sft, str(models / "7B"), None, 32 * GIB, 2048)
    require_trainer_memory(sft, str(models / "0.5B"), None, 32 * GIB, 2048)
    on_cpu = Sizing(sizing(models, "A,80").config, str(models / "7B"), 512, (), ram=8 * GIB)
    with pytest.raises(
        NotEnoughMemory, match=r"the weights alone need .* in engine and trainer.*It fits with|No setting"
    ):
        on_cpu.plan()


QWEN_14B = {
    **{"hidden_size": 5120, "num_hidden_layers": 48, "num_attention_heads": 40, "num_key_value_heads": 8},
    **{"intermediate_size": 13824, "vocab_size": 152064},
}


def estimate_quantised(folder, quantisation, config=QWEN_14B):
    (folder / "config.json").write_text(json.dumps({**config, "quantization_config": quantisation}))
    sizes = {"engine_bytes_per_weight": 2, "trainer_bytes_per_weight": 2, "max_model_len": 100, "batch_size": 1}
    return estimate_memory_needs(folder, **sizes, lora_r=0, checkpointing=True)


@pytest.mark.parametrize(
    ("quantisation", "engine_bits", "trainer_bits"),
    [
        (None, 16, 16),
        ({"quant_method": "awq", "bits": 4}, 4, 4),
        ({"quant_method": "gptq", "bits": 3}, 3, 3),
        ({"quant_method": "bitsandbytes", "load_in_4bit": False, "load_in_8bit": True}, 8, 8),
        ({"quant_method": "fp8"}, 8, 16),
        ({"quant_method": "compressed-tensors", "config_groups": {"a": {"weights": {"num_bits": 4}}}}, 4, 16),
    ],
)
def test_a_quantised_checkpoint_is_counted_at_its_own_width(tmp_path, quantisation, engine_bits, trainer_bits):
    layers, embeddings = 13.21e9, 2 * 152064 * 5120
    need = estimate_quantised(tmp_path, quantisation)
    for counted, bits in ((need.weights, engine_bits), (need.base, trainer_bits)):
        assert 8 * (counted - 2 * embeddings) / layers == pytest.approx(bits, abs=0.3)


def test_a_checkpoint_of_an_unknown_method_is_counted_by_its_files_or_not_at_all(tmp_path):
    with pytest.raises(BadInput, match=r"quantised by new, and its config\.json does not say to how many bits"):
        estimate_quantised(tmp_path, {"quant_method": "new"})

    with (tmp_path / "model.safetensors").open("wb") as file:
        file.truncate(9 * GIB)  # a sparse file
    need = estimate_quantised(tmp_path, {"quant_method": "new"})
    assert (need.weights, round(need.parameters / 1e9, 1)) == (9 * GIB, 14.8)
