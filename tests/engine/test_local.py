import os

import pytest

from haloforge.engine import local
from haloforge.engine.settings import EngineSettings
from haloforge.hardware.devices import GIB, Gpu
from haloforge.hardware.formats import Device
from haloforge.hardware.measuring import HardwareBudget

HALO = Device(gpu=True, bf16=True, is_strix_halo=True, variables={"MIOPEN_FIND_MODE": "FAST"})


@pytest.mark.parametrize(
    ("device", "expected"),
    [
        (Device(gpu=False, bf16=False), ("float32", None, None)),
        (Device(gpu=False, bf16=True), ("bfloat16", None, None)),
        (HALO, ("bfloat16", "TRITON_ATTN", "FAST")),
    ],
)
def test_the_device_decides_dtype_attention_and_variables(monkeypatch, device, expected):
    monkeypatch.setattr(os, "environ", {})
    monkeypatch.setattr(local, "measure_hardware", lambda: HardwareBudget((), device, 2**34))
    settings = local.make_local_engine(EngineSettings("model", max_model_len=64)).settings
    assert (settings.dtype, settings.attention_backend, os.environ.get("MIOPEN_FIND_MODE")) == expected
    assert (settings.max_model_len, settings.lora) == (64, False)


@pytest.mark.parametrize(("free_gib", "lowest", "highest"), [(24, 0.9, 0.9), (12, 0.4, 0.49)])
def test_the_engine_asks_only_for_memory_that_is_free(monkeypatch, free_gib, lowest, highest):
    gpu = Gpu("card", "nvidia", 24 * GIB, free_gib * GIB)
    monkeypatch.setattr(local, "measure_hardware", lambda: HardwareBudget([gpu], Device(gpu=True, bf16=True), 2**34))
    assert lowest <= local.make_local_engine(EngineSettings("model")).settings.gpu_memory_utilization <= highest
