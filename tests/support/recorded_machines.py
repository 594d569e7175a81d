"""Trees like /sys and /proc, and folders like site-packages, of machines that we do not have."""

from __future__ import annotations

from pathlib import Path

from haloforge.hardware.devices import GIB, Gpu, detect_amd_gpus
from haloforge.readiness.machine import Machine


def write(file: Path, text: object) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(f"{text}\n")


def basics(root: Path, *, total: int, free: int, kernel: str, flags: str = "avx2 avx512_bf16") -> Path:
    """What every machine has."""
    cpu = f"model name\t: Some Processor\nflags\t\t: {flags}\n"
    write(root / "proc/cpuinfo", "\n".join(f"processor\t: {n}\n{cpu}" for n in range(4)))
    write(root / "proc/meminfo", f"MemTotal:       {total // 1024} kB\nMemAvailable:   {free // 1024} kB")
    write(root / "proc/sys/kernel/osrelease", kernel)
    return root


def strix_halo(
    root: Path,
    *,
    installed_gib: int = 128,
    limit_gib: float = 104,
    carve_out: int = GIB // 2,
    kernel: str = "6.18.9-200.fc43.x86_64",
) -> Path:
    """A Ryzen AI Max+ 395."""
    total = (installed_gib - 2) * GIB - carve_out
    basics(root, total=total, free=total - 6 * GIB, kernel=kernel)
    nodes = root / "sys/class/kfd/kfd/topology/nodes"
    write(nodes / "0/properties", "cpu_cores_count 32\nsimd_count 0\ngfx_target_version 0")
    write(nodes / "1/properties", "cpu_cores_count 0\nsimd_count 80\ngfx_target_version 110501\ndrm_render_minor 128")
    device = root / "sys/class/drm/renderD128/device"
    pages = int(limit_gib * GIB) // 4096
    for name, value in {"vram_total": carve_out, "vram_used": 0, "gtt_total": pages * 4096, "gtt_used": GIB}.items():
        write(device / f"mem_info_{name}", value)
    write(root / "sys/module/ttm/parameters/pages_limit", pages)
    card(root, "0x1002")
    for name in ("kfd", "dri/renderD128"):
        write(root / "dev" / name, "")
    return root


def desktop(root: Path) -> Path:
    """A PC with an RTX 4090 and a Ryzen 9 7950X, which has small graphics of its own (gfx1036).

    Returns a folder with its nvidia-smi.
    """
    basics(root, total=62 * GIB, free=57 * GIB, kernel="6.12.0", flags="avx2 avx512_bf16")
    nodes = root / "sys/class/kfd/kfd/topology/nodes"
    write(nodes / "0/properties", "cpu_cores_count 32\nsimd_count 0\ngfx_target_version 0")
    write(nodes / "1/properties", "cpu_cores_count 0\nsimd_count 4\ngfx_target_version 100306\ndrm_render_minor 129")
    device = root / "sys/class/drm/renderD129/device"
    memory = {"vram_total": GIB // 2, "vram_used": 20 * 2**20, "gtt_total": 31 * GIB, "gtt_used": 2**27}
    for name, value in memory.items():
        write(device / f"mem_info_{name}", value)
    card(root, "0x10de")
    card(root, "0x1002")
    tool = root / "bin/nvidia-smi"
    write(
        tool,
        "#!/bin/sh\ncase $1 in *compute_cap*) echo 0, GPU-aa11, 8.9 ;; "
        "*) echo 0, GPU-aa11, NVIDIA GeForce RTX 4090, 24564, 23900, 300, 0 ;; esac",
    )
    tool.chmod(0o755)
    return tool.parent


def card(root: Path, maker: str, kind: str = "0x030000") -> None:
    """A PCI device; `kind` 0x03…: a display."""
    device = root / f"sys/bus/pci/devices/0000:c5:00.{len(list(root.glob('sys/bus/pci/devices/*')))}"
    write(device / "vendor", maker)
    write(device / "class", kind)


def packages(folder: Path, build: str = "cpu", **versions: str) -> Path:
    """Packages as pip leaves them. Args: build: what torch is for; versions: of packages, _ for -."""
    for name, version in versions.items():
        named = name.replace("_", "-")
        write(
            folder / f"{name}-{version}.dist-info/METADATA", f"Metadata-Version: 2.1\nName: {named}\nVersion: {version}"
        )
    built = {"cuda": "'13.0'" if build == "cuda" else None, "hip": "'7.2.1'" if build == "rocm" else None}
    lines = "\n".join(f"{name}: Optional[str] = {value}" for name, value in built.items())
    write(folder / "torch/version.py", f"__version__ = 'x'\n{lines}")
    return folder


def geforce(root: Path) -> list[Gpu]:
    """One card of NVIDIA."""
    return [Gpu("NVIDIA GeForce RTX 4090", "nvidia", 24564 * 2**20, 23000 * 2**20)]


def machine(root: Path, **known: object) -> Machine:
    """That machine; without an NVIDIA card, variables and packages unless they are given."""
    return Machine(**{"root": root, "find_gpus": detect_amd_gpus, "environ": {}, "packages": (), **known})
