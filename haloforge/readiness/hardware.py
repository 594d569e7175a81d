"""CPU, memory and GPUs, and the settings that suit them."""

from __future__ import annotations

import re
from collections.abc import Iterator

from haloforge.hardware.devices import GIB, Gpu, read_memory_bytes
from haloforge.hardware.formats import cpu_has_bf16
from haloforge.readiness import Check, make_check, strix_halo
from haloforge.readiness.machine import Machine

MIN_MEMORY_BYTES = 5 * 10**9
"""The free RAM that the smallest runs need (README.md)."""
DRIVER_REMEDIES = {
    "nvidia": "install NVIDIA's driver, so that `nvidia-smi` lists the card; in a container, start it with --gpus all",
    "amd": "load the kernel's driver (modprobe amdgpu), so that /sys/class/kfd exists; in a container, start it with "
    "--device /dev/kfd --device /dev/dri",
}


def check_hardware(machine: Machine) -> Iterator[Check]:
    """Yield the hardware checks that `haloforge info` shows."""
    yield check_processor(machine)
    yield check_memory(machine)
    yield from check_gpus(machine)
    if any(gpu.vendor == "amd" for gpu in machine.usable_gpus):
        yield from strix_halo.check_any_amd(machine)
    if machine.is_strix_halo:
        yield from strix_halo.check_strix_halo(machine)


def check_processor(machine: Machine) -> Check:
    text = machine.text("proc/cpuinfo")
    name = re.search(r"^model name\s*:\s*(.+)$", text, re.M)
    count = len(re.findall(r"^processor\s*:", text, re.M))
    bf16 = "computes in BF16" if cpu_has_bf16(machine.root) else "has no BF16, so models run in float32 on it"
    return Check("cpu", f"{name[1] if name else 'unknown'}, {count} logical CPUs, {bf16}")


def check_memory(machine: Machine) -> Check:
    total = machine.memory("MemTotal")
    limit = read_memory_bytes(machine.root, "MemTotal")
    free = read_memory_bytes(machine.root, "MemAvailable")

    description = f"{total / GIB:.1f} GiB, {free / GIB:.1f} free"
    if limit < total:
        description += f"; this container or job may use {limit / GIB:.1f}"
    remedy = f"free {MIN_MEMORY_BYTES / 1e9:.0f} GB for a small run: end other programs"
    return make_check("memory", description, free >= MIN_MEMORY_BYTES, remedy)


def check_gpus(machine: Machine) -> Iterator[Check]:
    for gpu in machine.gpus:
        yield Check("gpu", describe_gpu(gpu) if gpu in machine.usable_gpus else f"{gpu.name}, which runs leave alone")
    for vendor in machine.silent_gpus:
        yield Check(
            "gpu",
            f"a card of {vendor} is here, but its driver does not answer",
            good=False,
            remedy=DRIVER_REMEDIES[vendor],
        )
    if not machine.gpus and not machine.silent_gpus:
        hidden = f" that {machine.hidden_by} lets programs use" if machine.hidden_by else ""
        yield Check("gpu", f"none{hidden}: models run on the CPU")


def describe_gpu(gpu: Gpu) -> str:
    memory_kind = "unified: a part of the machine's memory" if gpu.unified else "memory of its own"
    return f"{gpu.name}, {gpu.total_bytes / GIB:.1f} GiB, {gpu.free_bytes / GIB:.1f} free for a run ({memory_kind})"


def recommend_settings(machine: Machine) -> list[str]:
    """Return the best settings for this machine, as lines that can be typed."""
    exports = strix_halo.list_exports(machine) if machine.is_strix_halo else []
    return [*exports, "haloforge raft train --model MODEL --tasks prompts.jsonl"]
