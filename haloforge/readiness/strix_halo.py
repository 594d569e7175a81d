"""Checks the host settings that AMD Strix Halo (gfx1151) needs, according to public reports."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator

from haloforge.hardware.devices import GIB
from haloforge.hardware.formats import STRIX_HALO_VARIABLES
from haloforge.hardware.kernel_limit import (
    PAGE_SIZE,
    explain_setting_limit,
    recommend_limit_gib,
    round_up_installed_gib,
)
from haloforge.readiness import Check, make_check
from haloforge.readiness.machine import Machine

MIN_KERNEL_VERSION = (6, 18, 4)
"""The first mainline kernel with full gfx1151 support."""
MIN_UBUNTU_KERNEL = (6, 17, 0, 19)
"""The first Ubuntu kernel with full gfx1151 support."""
STALLING_KERNELS = ("7.0.0-28-", "7.0.12-")
"""Ubuntu and Fedora kernels that stall for a second on each copy from a memory-mapped weight file."""
CARVE_OUT_BYTES = 4 * GIB
"""If the BIOS reserves more RAM than this for graphics, we advise reducing the reservation."""
HARMFUL_VARIABLES = ("HSA_OVERRIDE_GFX_VERSION", "ROCR_VISIBLE_DEVICES", "HSA_XNACK")


def check_any_amd(machine: Machine) -> Iterator[Check]:
    if machine.has_module("amdsmi"):
        yield Check("amdsmi", "installed")
    else:
        remedy = "install the one of your ROCm: pip install /opt/rocm/share/amd_smi"
        yield Check("amdsmi", "missing: without it vLLM and Ray see no AMD GPU", good=False, remedy=remedy)

    nodes = ["kfd", *(f"dri/{node.name}" for node in sorted(machine.root.glob("dev/dri/renderD*")))]
    inaccessible = [f"/dev/{name}" for name in nodes if not os.access(machine.root / "dev" / name, os.R_OK | os.W_OK)]
    if inaccessible:
        yield Check(
            "devices",
            f"this user cannot open {', '.join(inaccessible)}",
            good=False,
            remedy="sudo usermod -aG render,video $USER, and log in again; in a container, add --device /dev/kfd "
            "--device /dev/dri and, with podman, --group-add keep-groups",
        )


def check_strix_halo(machine: Machine) -> Iterator[Check]:
    yield check_carve_out(machine)
    yield check_memory_limit(machine)
    yield check_kernel(machine)
    yield check_variables(machine)


def estimate_installed_gib(machine: Machine) -> int:
    """Estimate the installed RAM in GiB: the kernel's total plus the BIOS carve-out, rounded up."""
    return round_up_installed_gib(machine.memory("MemTotal") + _vram(machine))


def _vram(machine: Machine) -> int:
    files = machine.root.glob("sys/class/drm/renderD*/device/mem_info_vram_total")
    return max((machine.number(file) or 0 for file in files), default=0)


def check_carve_out(machine: Machine) -> Check:
    size = _vram(machine)
    description = f"the BIOS keeps {size / GIB:.1f} GiB for graphics alone"
    remedy = "set the BIOS's UMA frame buffer size to 512 MB: then GPU and compilers share it all"
    return make_check("carve-out", description, size <= CARVE_OUT_BYTES, remedy)


def check_memory_limit(machine: Machine) -> Check:
    """Check the kernel's limit on GPU memory (ttm.pages_limit), which defaults to half of the RAM."""
    pages = machine.number("sys/module/ttm/parameters/pages_limit")
    installed_gib = estimate_installed_gib(machine)
    recommended_gib = recommend_limit_gib(installed_gib)
    if pages is None:
        return Check("gpu limit", "the kernel does not tell ttm.pages_limit")

    description = f"the GPU may use {pages * PAGE_SIZE / GIB:.1f} of {installed_gib} GiB (ttm.pages_limit={pages})"
    if pages * PAGE_SIZE >= min(0.6 * installed_gib, recommended_gib) * GIB:
        return Check("gpu limit", description)
    return Check(
        "gpu limit",
        f"{description}, which is the kernel's default",
        good=False,
        remedy=explain_setting_limit(recommended_gib),
    )


def check_kernel(machine: Machine) -> Check:
    release = machine.kernel
    numbers = tuple(map(int, re.findall(r"\d+", release)[:4]))
    if release.startswith(STALLING_KERNELS):
        remedy = "take another kernel, or add --set generation.safetensors_load_strategy=eager to runs"
        return Check("kernel", f"{release} copies weights very slowly", good=False, remedy=remedy)

    is_fixed_by_ubuntu = "generic" in release and numbers[:3] == MIN_UBUNTU_KERNEL[:3] and numbers >= MIN_UBUNTU_KERNEL
    if numbers[:3] >= MIN_KERNEL_VERSION or is_fixed_by_ubuntu:
        return Check("kernel", release)
    remedy = f"install Linux {'.'.join(map(str, MIN_KERNEL_VERSION))} or newer (Ubuntu: 6.17.0-19 or newer)"
    return Check("kernel", f"{release} is too old for this GPU", good=False, remedy=remedy)


def check_variables(machine: Machine) -> Check:
    harmful = [name for name in HARMFUL_VARIABLES if name in machine.environ]
    if "backend:malloc" in machine.environ.get("PYTORCH_HIP_ALLOC_CONF", ""):
        harmful.append("PYTORCH_HIP_ALLOC_CONF")
    if harmful:
        return Check(
            "variables", f"{', '.join(harmful)} must not be set here", good=False, remedy=f"unset {' '.join(harmful)}"
        )

    missing_count = len(list_exports(machine))
    if not missing_count:
        return Check("variables", "all set")
    remedy = "haloforge sets them for its runs; for other programs, type the export lines below"
    return Check(
        "variables",
        f"{missing_count} of {len(STRIX_HALO_VARIABLES)} that help here are not set",
        good=True,
        remedy=remedy,
    )


def list_exports(machine: Machine) -> list[str]:
    """Return shell lines for the variables that are not set as they should be."""
    return [
        f"export {name}={value}" for name, value in STRIX_HALO_VARIABLES.items() if machine.environ.get(name) != value
    ]
