"""GPUs as the kernel and nvidia-smi describe them. No GPU needed."""

from __future__ import annotations

import os

import pytest

from haloforge.config import RaftConfig
from haloforge.hardware import builds, devices
from haloforge.hardware.devices import GIB, NO_GPU_ENVIRONMENT, RESERVE_BYTES, detect_amd_gpus, detect_gpus
from haloforge.hardware.formats import apply_device_formats, detect_device, gpu_has_bf16, list_slow_quantisation
from haloforge.hardware.measuring import measure_hardware
from haloforge.readiness import on_device
from tests.support import recorded_machines as recorded


@pytest.fixture(autouse=True)
def everything_visible(monkeypatch):
    for name in (*NO_GPU_ENVIRONMENT, "ROCR_VISIBLE_DEVICES"):
        monkeypatch.delenv(name, raising=False)


def write(file, text):
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(str(text))


def amd_machine(root, *, gfx, vram, vram_used=0, gtt=0, gtt_used=0, pages=0, available=100 * GIB, cpu_cores=0):
    """/sys and /proc of a machine with a CPU node and one AMD GPU, in the kernel's formats."""
    nodes = root / "sys/class/kfd/kfd/topology/nodes"
    write(nodes / "0/properties", "cpu_cores_count 32\nsimd_count 0\ngfx_target_version 0\n")
    write(
        nodes / "1/properties",
        f"cpu_cores_count {cpu_cores}\nsimd_count 80\ngfx_target_version {gfx}\ndrm_render_minor 128\n",
    )
    device = root / "sys/class/drm/renderD128/device"
    for name, value in {"vram_total": vram, "vram_used": vram_used, "gtt_total": gtt, "gtt_used": gtt_used}.items():
        write(device / f"mem_info_{name}", value)
    if pages:
        write(root / "sys/module/ttm/parameters/pages_limit", pages)
    write(root / "proc/meminfo", f"MemTotal: 131072000 kB\nMemAvailable: {available // 1024} kB\n")
    return root


def test_strix_halo_has_the_memory_that_the_kernel_lets_graphics_have(tmp_path):
    root = amd_machine(
        tmp_path,
        gfx=110501,
        vram=GIB // 2,
        gtt=120 * GIB,
        gtt_used=2 * GIB,
        pages=104 * GIB // 4096,
        available=90 * GIB,
    )
    (gpu,) = detect_amd_gpus(root)
    assert gpu.name == "gfx1151 (Strix Halo)"
    assert gpu.unified
    assert gpu.total_bytes == 104 * GIB, "never the carve-out added"
    assert gpu.free_bytes == 90 * GIB - RESERVE_BYTES, "compilers and the system need their part"


def test_of_unified_memory_no_more_is_free_than_the_limit_leaves(tmp_path):
    root = amd_machine(tmp_path, gfx=110501, vram=GIB // 2, gtt=62 * GIB, gtt_used=GIB, available=110 * GIB)
    assert detect_amd_gpus(root)[0].free_bytes == 61 * GIB


@pytest.mark.parametrize(
    ("gfx", "vram", "gtt", "total", "unified"),
    [(110501, 8, 104, 104, True), (110501, 32, 48, 48, True), (110501, 96, 16, 96, False), (110003, 8, 28, 28, True),
     (100304, 4, 32, 4, False)],
)  # fmt: skip
def test_an_apu_computes_in_the_larger_of_its_two_memories_and_a_card_in_its_own(
    tmp_path, gfx, vram, gtt, total, unified
):
    (gpu,) = detect_amd_gpus(amd_machine(tmp_path, gfx=gfx, vram=vram * GIB, gtt=gtt * GIB, available=50 * GIB))
    assert (gpu.total_bytes, gpu.unified) == (total * GIB, unified)
    assert gpu.free_bytes == (min(total * GIB, 50 * GIB - RESERVE_BYTES) if unified else total * GIB)


def test_strix_halo_gets_its_attention_and_its_variables_without_a_config(tmp_path, monkeypatch):
    monkeypatch.setenv("VLLM_ROCM_USE_AITER", "1")
    monkeypatch.setattr(builds, "read_torch_target", lambda: "rocm")
    halo = detect_device(True, amd_machine(tmp_path / "halo", gfx=110501, vram=GIB, gtt=62 * GIB))
    card = detect_device(True, amd_machine(tmp_path / "card", gfx=110000, vram=24 * GIB))
    typed = RaftConfig.model_validate({"generation": {"attention_backend": "ROCM_ATTN"}})
    cases = [(RaftConfig(), halo), (typed, halo), (RaftConfig(), card)]
    chosen = [apply_device_formats(config, device, device).generation.attention_backend for config, device in cases]
    assert chosen == ["TRITON_ATTN", "ROCM_ATTN", None]
    assert (halo.variables["MIOPEN_FIND_MODE"], card.variables) == ("FAST", {})
    assert "VLLM_ROCM_USE_AITER" not in halo.variables, "what the user has set stays"
    eight = RaftConfig.model_validate({"method": "qlora", "qlora": {"bits": 8}})
    assert "slow on Strix Halo" in list_slow_quantisation(eight, halo)[0]
    assert list_slow_quantisation(eight, card) == list_slow_quantisation(RaftConfig(method="qlora"), halo) == []


@pytest.mark.parametrize(
    ("target", "hip", "after"), [("rocm", "", (None, "0,1")), ("rocm", "1", (None, "1")), ("cuda", "", ("0,1", ""))]
)
def test_ray_starts_on_amd_with_hips_variable_alone(monkeypatch, target, hip, after):
    from haloforge.actors import cluster

    monkeypatch.setattr(os, "environ", {"CUDA_VISIBLE_DEVICES": "0,1", "HIP_VISIBLE_DEVICES": hip})
    monkeypatch.setattr(builds, "read_torch_target", lambda: target)
    monkeypatch.setattr(cluster.ray, "init", lambda **_: tuple(map(os.environ.get, NO_GPU_ENVIRONMENT)))
    assert cluster._start_local({}) == after


def test_a_discrete_card_has_its_own_memory(tmp_path):
    (gpu,) = detect_amd_gpus(amd_machine(tmp_path, gfx=110000, vram=24 * GIB, vram_used=GIB, gtt=60 * GIB))
    assert (gpu.name, gpu.total_bytes, gpu.free_bytes, gpu.unified) == ("gfx1100", 24 * GIB, 23 * GIB, False)


def test_amd_says_what_is_used_and_how_busy_it_is(tmp_path):
    apu = amd_machine(tmp_path / "apu", gfx=110501, vram=GIB // 2, gtt=62 * GIB, gtt_used=3 * GIB, available=40 * GIB)
    write(apu / "sys/class/drm/renderD128/device/gpu_busy_percent", "97\n")
    assert [(gpu.used_bytes, gpu.busy) for gpu in detect_amd_gpus(apu)] == [(3 * GIB, 0.97)]
    card = amd_machine(tmp_path / "card", gfx=110000, vram=24 * GIB, vram_used=GIB)
    assert [(gpu.used_bytes, gpu.busy) for gpu in detect_amd_gpus(card)] == [(GIB, None)]


def test_a_machine_without_the_kernel_driver_has_no_amd_gpu(tmp_path):
    assert detect_amd_gpus(tmp_path) == []


SMI = """#!/bin/sh
case "$1" in
  *compute_cap*) printf '0, GPU-aa11, 9.0\\n1, GPU-bb22, 7.5\\n' ;;
  *) printf '0, GPU-aa11, NVIDIA H100, 81559, 500, 81000, 97\\n1, GPU-bb22, Tesla T4, 15360, 15000, 360, [N/A]\\n' ;;
esac
"""


@pytest.fixture
def two_cards(tmp_path, monkeypatch):
    """A machine whose nvidia-smi knows an H100, nearly full, and a T4."""
    tool = tmp_path / "nvidia-smi"
    tool.write_text(SMI)
    tool.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")


def test_nvidia_smi_says_what_each_card_has(two_cards, tmp_path):
    full, empty = detect_gpus(tmp_path)
    assert (full.name, full.total_bytes, full.free_bytes) == ("NVIDIA H100", 81559 * 2**20, 500 * 2**20)
    assert (full.used_bytes, full.busy, empty.busy) == (81000 * 2**20, 0.97, None)


@pytest.mark.parametrize(
    ("wanted", "names"),
    [
        ("1", ["Tesla T4"]),
        ("1,0", ["Tesla T4", "NVIDIA H100"]),
        ("GPU-bb", ["Tesla T4"]),
        ("0,-1,1", ["NVIDIA H100"]),
        ("-1", []),
        ("", []),
        ("7", []),
    ],
)
def test_only_the_gpus_that_ray_may_use_are_counted(two_cards, tmp_path, monkeypatch, wanted, names):
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", wanted)
    assert [gpu.name for gpu in detect_gpus(tmp_path)] == names


def test_slices_of_a_divided_card_have_the_memory_that_their_name_says(tmp_path, monkeypatch):
    tool = tmp_path / "nvidia-smi"
    listed = ["GPU 0: NVIDIA H100 80GB HBM3 (UUID: GPU-aa)", "  MIG 3g.40gb     Device  0: (UUID: MIG-1a)"]
    listed += ["  MIG 1g.10gb+me  Device  1: (UUID: MIG-2b)"]
    tool.write_text("#!/bin/sh\n" + "".join(f"echo '{line}'\n" for line in listed))
    tool.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "MIG-2b,MIG-1a")
    found = [(gpu.name, gpu.free_bytes // GIB) for gpu in detect_gpus(tmp_path)]
    assert found == [("MIG 1g.10gb+me", 10), ("MIG 3g.40gb", 40)]


def test_the_number_format_is_that_of_the_visible_card(two_cards, tmp_path, monkeypatch):
    assert not gpu_has_bf16(tmp_path)
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "0")
    assert gpu_has_bf16(tmp_path)


@pytest.mark.parametrize(("hip", "cuda", "seen"), [("0", "-1", 1), ("-1", None, 0), ("", "-1", 0), ("", "", 1)])
def test_an_empty_variable_hides_nothing_on_amd(tmp_path, monkeypatch, hip, cuda, seen):
    root = amd_machine(tmp_path, gfx=110000, vram=24 * GIB)
    monkeypatch.setenv("HIP_VISIBLE_DEVICES", hip)
    if cuda is None:
        monkeypatch.delenv("CUDA_VISIBLE_DEVICES", raising=False)
    else:
        monkeypatch.setenv("CUDA_VISIBLE_DEVICES", cuda)
    assert len(detect_amd_gpus(root)) == seen


def test_an_nvidia_gpu_without_memory_of_its_own_has_the_machines(tmp_path, monkeypatch):
    tool = tmp_path / "nvidia-smi"
    tool.write_text("#!/bin/sh\necho '0, GPU-cc33, NVIDIA GB10, [N/A], [N/A], [N/A], 3'\n")
    tool.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    write(tmp_path / "proc/meminfo", "MemTotal: 125829120 kB\nMemAvailable: 104857600 kB\n")
    (gpu,) = detect_gpus(tmp_path)
    assert gpu.unified
    assert (gpu.total_bytes, gpu.free_bytes, gpu.used_bytes) == (120 * GIB, 92 * GIB, 20 * GIB)


@pytest.mark.parametrize(
    ("torch", "name", "bf16"),
    [
        ("cuda", "NVIDIA GeForce RTX 4090", True),
        ("rocm", "gfx1036", False),
        ("cpu", "NVIDIA GeForce RTX 4090", True),
        (None, "NVIDIA GeForce RTX 4090", True),
    ],
)
def test_a_card_and_a_processors_own_graphics_never_count_together(tmp_path, monkeypatch, torch, name, bf16):
    monkeypatch.setenv("PATH", str(recorded.desktop(tmp_path)), prepend=":")
    monkeypatch.setattr(builds, "read_torch_target", lambda: torch)
    assert [gpu.name for gpu in detect_gpus(tmp_path)] == [name]
    assert gpu_has_bf16(tmp_path) is bf16


def test_without_torch_a_plan_says_which_gpu_it_is_for(tmp_path, monkeypatch, caplog):
    monkeypatch.setenv("PATH", str(recorded.desktop(tmp_path)), prepend=":")
    here = devices.detect_all_gpus(tmp_path)
    monkeypatch.setattr(devices, "detect_all_gpus", lambda: here)
    monkeypatch.setattr(builds, "read_torch_target", lambda: None)
    monkeypatch.setattr(builds, "read_package_builds", dict)
    caplog.set_level("INFO", "haloforge")
    assert [gpu.name for gpu in measure_hardware().gpus] == ["NVIDIA GeForce RTX 4090"]
    assert "no torch is installed yet" in caplog.text
    assert "for NVIDIA GeForce RTX 4090 alone, not for gfx1036" in caplog.text


@pytest.mark.parametrize(("set_", "seen"), [(None, "0"), ("2,3", "2"), ("", ""), ("GPU-aa,GPU-bb", "GPU-aa")])
@pytest.mark.parametrize(("target", "variable"), [("cuda", "CUDA_VISIBLE_DEVICES"), ("rocm", "HIP_VISIBLE_DEVICES")])
def test_a_question_to_the_device_sees_one_gpu(monkeypatch, target, variable, set_, seen):
    monkeypatch.setattr(builds, "read_torch_target", lambda: target)
    for name in ("CUDA_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES"):
        monkeypatch.setenv(name, set_ or "")  # which is undone afterwards
        if set_ is None:
            monkeypatch.delenv(name)
    on_device.show_one_gpu()
    assert os.environ[variable] == seen


@pytest.mark.parametrize(
    ("torch", "before", "after"),
    [
        ("rocm", {"ROCR": "2,3"}, {"HIP": "2,3"}),
        ("rocm", {"ROCR": "2,3", "CUDA": "2,3"}, {"HIP": "2,3"}),
        ("rocm", {"ROCR": "2,3", "CUDA": "0"}, {"ROCR": "2,3", "HIP": "0"}),
        ("rocm", {"ROCR": "2,3", "HIP": "1"}, {"ROCR": "2,3", "HIP": "1"}),
        ("cuda", {"ROCR": "1", "CUDA": "1"}, {"HIP": "1", "CUDA": "1"}),
    ],
)
def test_ray_never_gets_rocrs_variable_without_hips(monkeypatch, torch, before, after):
    monkeypatch.setattr(builds, "read_torch_target", lambda: torch)
    monkeypatch.setattr(os, "environ", {f"{name}_VISIBLE_DEVICES": value for name, value in before.items()})
    devices.move_amd_visibility()
    assert {name.removesuffix("_VISIBLE_DEVICES"): value for name, value in os.environ.items()} == after


@pytest.mark.parametrize(
    ("line", "limit", "usage", "prefix", "unlimited"),
    [
        ("0::", "max", "current", "", "max"),
        ("4:memory:", "limit_in_bytes", "usage_in_bytes", "total_", 2**63 - 4096),
    ],
)
def test_memory_ends_at_the_limit_of_the_jobs_cgroup(tmp_path, line, limit, usage, prefix, unlimited):
    amd_machine(tmp_path, gfx=110501, vram=GIB // 2, gtt=120 * GIB)
    write(tmp_path / "proc/self/cgroup", f"{line}/slurm/job_7/step_0\n")
    job = tmp_path / "sys/fs/cgroup" / line.split(":")[1] / "slurm/job_7"
    write(job / f"step_0/memory.{limit}", unlimited)
    assert devices.read_memory_bytes(tmp_path, "MemTotal") == 125 * GIB
    write(job / f"memory.{limit}", 32 * GIB)
    write(job / f"memory.{usage}", 10 * GIB)
    write(job / "memory.stat", f"{prefix}active_file {GIB}\n{prefix}inactive_file {2 * GIB}\n")
    assert devices.read_memory_bytes(tmp_path, "MemTotal") == 32 * GIB
    assert devices.read_memory_bytes(tmp_path, "MemAvailable") == 25 * GIB, "cached files give way"
    assert detect_amd_gpus(tmp_path)[0].free_bytes == 25 * GIB - RESERVE_BYTES
