"""A run that a Strix Halo's default kernel limit refuses is told the limit with which it fits."""

from __future__ import annotations

from dataclasses import replace

import pytest

from haloforge.config import RaftConfig, SftConfig
from haloforge.hardware.budgets import NotEnoughMemory
from haloforge.hardware.devices import GIB, detect_amd_gpus, read_meminfo
from haloforge.hardware.formats import Device
from haloforge.hardware.kernel_limit import raise_limit
from haloforge.hardware.measuring import HardwareBudget
from haloforge.hardware.sft_sizing import require_trainer_memory
from haloforge.model.known import find_known_model
from tests.support import recorded_machines as recorded
from tests.support.cards import PROMPT

ADVICE = r"[Ii]t fits as it is once .* ttm\.pages_limit=12582912 \(48 GiB\)"


def measure_64_gb(root, limit_gib):
    recorded.strix_halo(root, installed_gib=64, limit_gib=limit_gib)
    ram = read_meminfo(root, "MemTotal")
    return HardwareBudget(detect_amd_gpus(root), Device(gpu=True, bf16=True, is_strix_halo=True), ram, ram)


def plan_run(machine, version):
    with find_known_model("qwen2.5-coder", version).folder() as folder:
        return machine.size_run(RaftConfig(), folder, PROMPT).plan()


def test_a_7b_is_told_the_limit_before_qlora_and_fits_with_it(tmp_path):
    with pytest.raises(NotEnoughMemory, match=f"{ADVICE}.*method: qlora"):
        plan_run(measure_64_gb(tmp_path / "default", 31), "7b")
    assert plan_run(measure_64_gb(tmp_path / "raised", 48), "7b").unified


def test_a_model_that_no_limit_fits_is_not_told_one(tmp_path):
    with pytest.raises(NotEnoughMemory) as refusal:
        plan_run(measure_64_gb(tmp_path, 31), "32b")
    assert "pages_limit" not in str(refusal.value)


def test_an_sft_is_told_the_limit_too(tmp_path):
    def require_memory(machine):
        config = SftConfig.model_validate({"hardware": {"bf16": True}})
        with find_known_model("qwen2.5-coder", "14b").folder() as folder:
            require_trainer_memory(config, folder, machine.gpus[0], machine.total_ram, 2048)

    with pytest.raises(NotEnoughMemory, match=ADVICE):
        require_memory(measure_64_gb(tmp_path / "default", 31))
    require_memory(measure_64_gb(tmp_path / "raised", 48))


def test_the_limit_is_not_raised_where_it_is_not_what_holds_the_gpu_back(tmp_path):
    machine = measure_64_gb(tmp_path, 31)
    (gpu,) = machine.gpus
    assert raise_limit(gpu, machine.total_ram).total_bytes == 48 * GIB

    assert raise_limit(replace(gpu, free_bytes=10 * GIB), machine.total_ram) is None
    assert raise_limit(replace(gpu, vendor="nvidia"), machine.total_ram) is None
    assert raise_limit(replace(gpu, unified=False), machine.total_ram) is None
