"""What engine_configs.py and kernels.py must find, for CUDA and ROCm alike."""

from __future__ import annotations

from itertools import product

from haloforge.model.known import read_families


def check_configurations(cases: list[dict], attention: str | None = None) -> None:
    """`attention` is the backend that haloforge chooses, or None if it leaves that to vLLM."""
    print(f"{len(cases)} configurations of {len({case['model'] for case in cases})} models")
    wanted = product(read_families(), ("shared", "sleep", "restart", "split"))
    assert {(case["family"], case["placement"]) for case in cases} == set(wanted)
    assert not {case["model"]: error for case in cases if (error := case["configured"].get("error"))}

    for case in cases:
        expected = case["planned"] | {
            "adapters": 0 if case["family"] == "falcon" else 2,
            "sleeps": case["placement"] == "sleep",
            "attention": attention or case["configured"]["attention"],
            "graphs": True,
            "runner V2": True,
        }
        assert case["configured"] == expected, case


def check_kernels(kernels: list[dict], shared_bytes: int) -> None:
    names = " ".join(kernel["name"] for kernel in kernels)
    print(f"{len(kernels)} kernels: {names}")
    for kind in ("lora_shrink", "lora_expand", "attention", "gumbel", "log_softmax", "forward", "backward"):
        assert kind in names

    assert {kernel["begins"] for kernel in kernels} == {b"\x7fELF".hex()}
    assert 0 < max(kernel["shared bytes"] for kernel in kernels) <= shared_bytes
