"""Number formats: what a device computes in natively, and what becomes of `auto` and of a typed value."""

from __future__ import annotations

import os

import pytest

from haloforge.actors.cluster import Node
from haloforge.actors.cpu_plan import CpuPlan
from haloforge.actors.group import build_actor_environment as environment_of
from haloforge.actors.group import build_engine_settings
from haloforge.actors.planning import ClusterPlan
from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.engine.launch import build_common_arguments, set_environment
from haloforge.hardware import formats
from haloforge.hardware.budgets import GpuPlan
from haloforge.hardware.formats import Device, apply_device_formats
from haloforge.hardware.sizing import apply_gpu_plan
from haloforge.model.checkpoint import StartPoint
from haloforge.run.folders import output

PLAIN_CPU, NEW_CPU = Device(gpu=False, bf16=False), Device(gpu=False, bf16=True)
TURING, AMPERE = Device(gpu=True, bf16=False), Device(gpu=True, bf16=True)


@pytest.mark.parametrize(
    ("cpuinfo", "native"),
    [
        ("processor\t: 0\nflags\t\t: fpu avx2 avx512f avx512_bf16 sse\n", True),
        ("flags\t\t: fpu amx_bf16 amx_tile\n", True),
        ("flags\t\t: fpu avx2 avx512f avx512_vnni\n", False),
        ("processor\t: 0\nFeatures\t: fp asimd i8mm bf16\n", True),
        ("Features\t: fp asimd\n", False),
        ("", False),
    ],
)
def test_a_processors_flags_say_whether_it_computes_in_bf16(tmp_path, cpuinfo, native):
    (tmp_path / "proc").mkdir()
    (tmp_path / "proc/cpuinfo").write_text(cpuinfo)
    assert formats.detect_device(False, tmp_path) == Device(gpu=False, bf16=native)


@pytest.mark.parametrize(
    ("capability", "native"), [("8.6", True), ("9.0\n8.0", True), ("7.5", False), ("9.0\n7.0", False)]
)
def test_nvidia_gpus_compute_in_bf16_from_ampere_on(tmp_path, monkeypatch, capability, native):
    tool = tmp_path / "nvidia-smi"
    rows = "\n".join(f"{i}, GPU-{i}, {number}" for i, number in enumerate(capability.split()))
    tool.write_text(f"#!/bin/sh\ncat <<EOF\n{rows}\nEOF\n")
    tool.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    assert formats.detect_device(True, tmp_path) == Device(gpu=True, bf16=native)


@pytest.mark.parametrize(
    ("target", "native"),
    [
        (110501, True),
        (110000, True),
        (120001, True),
        (90010, True),
        (90402, True),
        (90008, True),
        (90006, False),
        (100300, False),
    ],
)
def test_amd_gpus_compute_in_bf16_from_cdna_and_rdna3_on(target, native):
    assert formats.amd_has_bf16(target) is native


@pytest.mark.parametrize(
    ("engine", "trainer", "expected"),
    [
        (PLAIN_CPU, PLAIN_CPU, ("float32", False)),
        (NEW_CPU, NEW_CPU, ("bfloat16", True)),
        (TURING, TURING, ("float16", False)),
        (AMPERE, PLAIN_CPU, ("bfloat16", False)),
    ],
)
def test_auto_takes_what_each_device_computes_in_and_a_typed_value_is_obeyed(engine, trainer, expected):
    chosen = apply_device_formats(RaftConfig(), engine, trainer)
    assert (chosen.generation.dtype, chosen.hardware.bf16) == expected
    typed = RaftConfig.model_validate({"generation": {"dtype": "float16"}, "hardware": {"bf16": True}})
    obeyed = apply_device_formats(typed, engine, trainer)
    assert (obeyed.generation.dtype, obeyed.hardware.bf16) == ("float16", True)


def test_an_engine_on_a_gpu_refuses_the_formats_that_vllm_has_not_there():
    with pytest.raises(BadInput, match=r"generation.dtype is float32.*generation.dtype: auto.*placement: cpu"):
        formats.choose_engine_dtype("float32", AMPERE)
    with pytest.raises(BadInput, match=r"generation.dtype is bfloat16.*generation.dtype: float16"):
        formats.choose_engine_dtype("bfloat16", TURING)
    assert formats.choose_engine_dtype("float16", TURING) == "float16"
    assert formats.choose_engine_dtype("bfloat16", PLAIN_CPU) == "bfloat16"


def test_an_engine_on_a_gpu_works_on_the_requests_that_its_cache_holds_up_to_256():
    def count(samples, mode="shared", **settings):
        return apply_gpu_plan(RaftConfig.model_validate(settings), GpuPlan(mode, requests=samples)).in_flight

    assert [count(1000), count(70), count(3), count(0, "cpu")] == [256, 68, 4, 64]
    assert count(1000, raft={"samples_per_prompt": 1000}) == 1000
    assert count(0, "cpu", raft={"samples_per_prompt": 2}) == 64
    assert count(1000, generation={"batch_size": 3}) == 12


@pytest.mark.parametrize(
    ("gpus", "settings", "tokens"),
    [
        (GpuPlan("cpu"), {}, None),
        (GpuPlan("shared", engine_share=0.5), {}, 8192),
        (GpuPlan("shared", engine_share=0.5), {"batch_size": 4000}, 16000),
        (GpuPlan("shared", engine_share=0.5), {"max_num_batched_tokens": 4096}, 4096),
    ],
)
def test_a_step_of_an_engine_on_a_gpu_takes_8192_tokens(tmp_path, gpus, settings, tokens):
    node = Node("id", "10.0.0.1", "here", 2, 2)
    device = PLAIN_CPU if gpus.mode == "cpu" else AMPERE
    blocks = {"generation": settings, "lora": {"target_modules": ["q_proj"]}}
    config = apply_device_formats(RaftConfig.model_validate(blocks), device, device)
    plan = ClusterPlan(config, node, node, (node,), CpuPlan(1, (0,), 1), gpus, 1301, 0, {}, (None,))
    asked = build_engine_settings(StartPoint(str(tmp_path)), plan)
    assert (asked.max_num_batched_tokens, asked.max_model_len) == (tokens, 1301)
    hidden = {name: value for name, value in environment_of(plan, gpus).items() if name.endswith("VISIBLE_DEVICES")}
    nothing = {"CUDA_VISIBLE_DEVICES": "-1", "HIP_VISIBLE_DEVICES": "-1"}
    assert hidden == (nothing if gpus.mode == "cpu" else {}), "by the plan, also where it was found automatically"


def test_a_notice_names_a_typed_format_that_the_device_emulates():
    (notice,) = formats.list_emulated_formats({"generation.dtype": "bfloat16"}, PLAIN_CPU)
    assert "generation.dtype is bfloat16" in notice
    assert "this processor has to emulate" in notice
    (notice,) = formats.list_emulated_formats({"hardware.bf16": True}, TURING)
    assert "hardware.bf16 is true" in notice
    for quiet in ("auto", "float32", False):
        assert formats.list_emulated_formats({"key": quiet}, PLAIN_CPU) == []
    assert formats.list_emulated_formats({"generation.dtype": "bfloat16"}, AMPERE) == []
    assert formats.list_emulated_formats({"generation.dtype": "float16"}, TURING) == []


def test_a_run_goes_on_in_the_format_that_it_was_begun_in(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    folder = output.OutputFolder(tmp_path / "run")
    folder.open()
    begun = apply_device_formats(RaftConfig(output_dir="run"), NEW_CPU, NEW_CPU)
    folder.write_config(begun.model_dump(mode="json"))
    folder.close()
    for typed in ({}, {"generation.dtype": "auto", "hardware.bf16": "auto"}):
        settings = {"output_dir": "run", **typed}
        again = output.resolve_config(RaftConfig, None, settings).config
        assert (again.generation.dtype, again.hardware.bf16) == ("bfloat16", True)
    settings = {"output_dir": "run", "generation.dtype": "float32", "placement": "auto"}
    changed = output.resolve_config(RaftConfig, None, settings).config
    assert changed.generation.dtype == "float32"
    fresh = output.resolve_config(RaftConfig, None, {"output_dir": "run"}, fresh=True)
    assert fresh.config.generation.dtype == "auto"


def test_debug_shows_the_engines_own_log(tmp_path, monkeypatch):
    node = Node("id", "10.0.0.1", "here", 2, 2)
    settings = {"lora": {"target_modules": ["q_proj"]}}
    config = apply_device_formats(RaftConfig.model_validate(settings), PLAIN_CPU, PLAIN_CPU)
    plan = ClusterPlan(config, node, node, (node,), CpuPlan(1, (0,), 1), GpuPlan("cpu"), 64, 0, {}, (None,))
    for debug, level in ((True, "DEBUG"), (False, "ERROR")):
        monkeypatch.setattr("haloforge.actors.group.is_debug_on", lambda debug=debug: debug)
        settings = build_engine_settings(StartPoint(str(tmp_path)), plan)
        with set_environment("scratch", settings):
            assert os.environ["VLLM_LOGGING_LEVEL"] == level
    monkeypatch.setenv("VLLM_LOGGING_LEVEL", "INFO")  # as hardware.env sets it
    with set_environment("scratch", settings):
        assert os.environ["VLLM_LOGGING_LEVEL"] == "INFO"


@pytest.mark.parametrize(("objective", "mode"), [("raft", None), ("grpo", "processed_logprobs")])
def test_only_an_objective_with_advantages_gets_tempered_log_probabilities(tmp_path, objective, mode):
    node = Node("id", "10.0.0.1", "here", 2, 2)
    blocks = {"raft": {"objective": objective}, "lora": {"target_modules": ["q_proj"]}}
    config = apply_device_formats(RaftConfig.model_validate(blocks), PLAIN_CPU, PLAIN_CPU)
    plan = ClusterPlan(config, node, node, (node,), CpuPlan(1, (0,), 1), GpuPlan("cpu"), 64, 0, {}, (None,))
    settings = build_engine_settings(StartPoint(str(tmp_path)), plan)
    assert build_common_arguments(settings).get("logprobs_mode") == mode
