"""What GPUs this node has and how much of their memory is free, read without torch.

NVIDIA through nvidia-smi; AMD through the kernel's own files (KFD topology, amdgpu's memory counters), so that it
works where amdsmi is missing or wrong. An APU computes in the machine's memory, up to the kernel's limit for graphics
(TTM), or in the BIOS carve-out if that is larger; never in both. GPUs that CUDA_VISIBLE_DEVICES or HIP_VISIBLE_DEVICES
hides from this process are left out, as Ray leaves them out.
Run by us on machines without a GPU only; the files' formats are tested.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from pathlib import Path

from haloforge.core.cpus import list_cgroups
from haloforge.core.errors import RunStopped
from haloforge.core.tools import run_tool
from haloforge.hardware import builds

GIB = 2**30
APU_TARGETS = {90002, 90009, 90012, 100103, 100303, 100305, 100306, 110003, 110500, 110501, 110502, 110503}
"""AMD's GPUs that are part of a processor, by the kernel's number: major × 10000 + minor × 100 + stepping."""
STRIX_HALO_TARGET = 110501
SMALLEST_CARD_BYTES = 2 * GIB
"""A GPU with at most this much VRAM counts as an APU, even if it is not in APU_TARGETS."""
RESERVE_BYTES = 8 * GIB
"""Memory left to compilers, the driver and the system on a machine whose GPU shares its memory."""
NO_GPU_ENVIRONMENT = {"CUDA_VISIBLE_DEVICES": "-1", "HIP_VISIBLE_DEVICES": "-1"}
"""Environment in which torch and vLLM see no GPU. Empty values would hide nothing on AMD."""
BUILD_BY_VENDOR = {"nvidia": "cuda", "amd": "rocm"}
"""The build of torch, which is also the profile of `haloforge setup`, for each vendor's GPUs."""
AMD_TARGET_NAMES = {STRIX_HALO_TARGET: "gfx1151 (Strix Halo)"}
CGROUP_MEMORY_NAMES = (
    ("memory.max", "memory.current", ""),
    ("memory.limit_in_bytes", "memory.usage_in_bytes", "total_"),
)
"""Cgroups v2 and v1 use these names for the limit, the usage, and the prefix of the counters in memory.stat."""


@dataclass(frozen=True, slots=True)
class Gpu:
    name: str
    vendor: str
    """nvidia | amd"""
    total_bytes: int
    free_bytes: int
    """Memory that a new process can get; RESERVE_BYTES less if the memory is unified."""
    unified: bool = False
    """Whether the GPU shares the machine's RAM, as an APU does."""
    used_bytes: int = 0
    """Memory in use by all processes."""
    busy: float | None = None
    """Recent utilisation from 0 to 1; None if the driver does not report it."""


def detect_gpus(root: Path = Path("/")) -> tuple[Gpu, ...]:
    """Return the GPUs of this node that a run can use; `root` is for tests."""
    return select_usable_gpus(detect_all_gpus(root), builds.read_torch_target())


def detect_all_gpus(root: Path = Path("/")) -> tuple[Gpu, ...]:
    """Return the GPUs of this node that this process may use, NVIDIA's first."""
    return (*detect_nvidia_gpus(root), *detect_amd_gpus(root))


def select_usable_gpus(found: Sequence[Gpu], target: str | None) -> tuple[Gpu, ...]:
    """Return the GPUs that torch can use. `target` comes from `builds.read_torch_target`."""
    vendor = choose_vendor({gpu.vendor for gpu in found}, target)
    return tuple(gpu for gpu in found if gpu.vendor == vendor)


def choose_vendor(present: Collection[str], target: str | None) -> str | None:
    """Return the vendor whose GPUs a run uses, or None if there are no GPUs.

    A torch computes on those of one vendor. Until one for GPUs is installed, NVIDIA's count: beside them, AMD's is
    most often the small one inside of a Ryzen.
    """
    vendors = [vendor for vendor in BUILD_BY_VENDOR if vendor in present]
    return min(vendors, key=lambda vendor: BUILD_BY_VENDOR[vendor] != target, default=None)  # the build's own first


def detect_nvidia_gpus(root: Path) -> list[Gpu]:
    """List NVIDIA's GPUs. One whose memory reads "[N/A]" shares the machine's RAM, as in a DGX Spark or a Jetson."""
    wanted = os.environ.get("CUDA_VISIBLE_DEVICES", "").split(",")
    if wanted[0].startswith("MIG-"):
        slices = list_mig_slices()
        return [slices[name] for name in wanted if name in slices]

    found = []
    rows = query_nvidia_smi("name", "memory.total", "memory.free", "memory.used", "utilization.gpu")
    for name, *sizes, percent in rows:
        busy = int(percent) / 100 if percent.isdigit() else None
        if all(number.isdigit() for number in sizes):
            total, free, used = (int(number) * 2**20 for number in sizes)
            found.append(Gpu(name, "nvidia", total, free, used_bytes=used, busy=busy))
        elif sizes[0] in ("[N/A]", "[Not Supported]"):
            total = read_memory_bytes(root, "MemTotal")
            available = read_memory_bytes(root, "MemAvailable")
            free = max(0, available - RESERVE_BYTES)
            found.append(Gpu(name, "nvidia", total, free, unified=True, used_bytes=total - available, busy=busy))
    return found


_SLICE = re.compile(r"MIG (\d+g\.(\d+)gb\S*)\s+Device\s+\d+: \(UUID: (MIG-[^)]+)\)")


def list_mig_slices() -> dict[str, Gpu]:
    """Return NVIDIA's MIG slices by UUID. nvidia-smi gives a slice's size only in its name, such as 1g.10gb."""
    return {
        uuid: Gpu(f"MIG {name}", "nvidia", int(size) * GIB, int(size) * GIB)
        for name, size, uuid in _SLICE.findall(_run_nvidia_smi("-L"))
    }


def query_nvidia_smi(*fields: str) -> list[list[str]]:
    """Return these fields for each GPU that this process may use. nvidia-smi numbers GPUs as CUDA does with
    CUDA_DEVICE_ORDER=PCI_BUS_ID."""
    table = _run_nvidia_smi(f"--query-gpu={','.join(('index', 'uuid', *fields))}", "--format=csv,noheader,nounits")
    rows = [[part.strip() for part in line.split(",")] for line in table.splitlines() if line.strip()]
    asked = select_visible_gpus([(row[0], row[1]) for row in rows], os.environ.get("CUDA_VISIBLE_DEVICES"))
    return [rows[i][2:] for i in asked]


def _run_nvidia_smi(*options: str) -> str:
    """Return nvidia-smi's output, or "" if it is absent, fails or hangs."""
    try:
        done = run_tool(["nvidia-smi", *options], limit_s=30, text=True)
    except (OSError, RunStopped):
        return ""
    return "" if done.returncode else done.stdout


def select_visible_gpus(names: Sequence[tuple[str, str]], wanted: str | None) -> list[int]:
    """Return the indexes of the GPUs that a value of CUDA_VISIBLE_DEVICES or the like names, in order; all for None.

    As the drivers read it, the list ends at the first entry that is no GPU, such as -1.

    Args:
        names: number and UUID of each GPU; the beginning of a UUID is enough.
    """
    if wanted is None:
        return list(range(len(names)))
    found: list[int] = []
    for entry in map(str.strip, wanted.split(",")):
        is_uuid = entry.startswith("GPU-")
        fits = [i for i, (index, uuid) in enumerate(names) if entry == index or (is_uuid and uuid.startswith(entry))]
        if not fits:
            break
        found.append(fits[0])
    return found


def read_amd_targets(root: Path) -> list[int]:
    """Return the kernel's number of each AMD GPU: major × 10000 + minor × 100 + stepping."""
    return [properties.get("gfx_target_version", 0) for properties in _read_amd_nodes(root)]


def _read_amd_nodes(root: Path) -> list[dict[str, int]]:
    """Return the kernel's description of each GPU that this process may use. An entry without SIMD units is a CPU."""
    nodes = sorted((root / "sys/class/kfd/kfd/topology/nodes").glob("*"), key=lambda p: p.name.zfill(4))
    found = [properties for node in nodes if (properties := _read_properties(node / "properties")).get("simd_count")]
    names = [(str(i), f"GPU-{properties.get('unique_id', 0):x}") for i, properties in enumerate(found)]
    return [found[i] for i in select_visible_gpus(names, _read_amd_visibility() or None)]


def _read_amd_visibility() -> str:
    """Return the list of visible AMD GPUs. HIP takes an empty variable for one that is not there."""
    return next(filter(None, (os.environ.get(f"{name}_VISIBLE_DEVICES") for name in ("HIP", "CUDA", "ROCR"))), "")


def detect_amd_gpus(root: Path) -> list[Gpu]:
    """Read AMD's GPUs from /sys below `root`."""
    found = []
    for properties in _read_amd_nodes(root):
        number = properties.get("gfx_target_version", 0)
        device = root / f"sys/class/drm/renderD{properties.get('drm_render_minor', 0)}/device"
        name = AMD_TARGET_NAMES.get(number, f"gfx{number // 10000}{number // 100 % 100:x}{number % 100:x}")

        # VRAM is the GPU's own memory, and GTT the part of the machine's RAM that it may use.
        vram = _read_number(device / "mem_info_vram_total")
        vram_used = _read_number(device / "mem_info_vram_used")
        gtt = _read_number(device / "mem_info_gtt_total")
        gtt_used = _read_number(device / "mem_info_gtt_used")

        is_apu = number in APU_TARGETS or properties.get("cpu_cores_count", 0) > 0 or vram <= SMALLEST_CARD_BYTES
        unified = is_apu and gtt > vram  # the kernel's apu_prefer_gtt
        if unified:
            pages = _read_number(root / "sys/module/ttm/parameters/pages_limit")
            total = min(gtt, pages * 4096) if pages else gtt
            used = gtt_used
            available = read_memory_bytes(root, "MemAvailable") - RESERVE_BYTES
            free = max(0, min(total - used, available))
        else:
            total = vram
            used = vram_used
            free = vram - vram_used

        percent = device / "gpu_busy_percent"
        busy = _read_number(percent) / 100 if percent.exists() else None
        found.append(Gpu(name, "amd", total, free, unified, used, busy))
    return found


def move_amd_visibility() -> None:
    """Name the visible AMD GPUs by HIP's variable alone, before Ray starts.

    Ray reads only that one and narrows it for each actor, and vLLM refuses to start where CUDA's then differs. Ray
    also refuses ROCR's without HIP's, and Slurm may set ROCR's for the GPUs of any vendor.
    """
    wanted = _read_amd_visibility()
    rocr = os.environ.get("ROCR_VISIBLE_DEVICES")
    if rocr is not None and not os.environ.get("HIP_VISIBLE_DEVICES"):
        os.environ["HIP_VISIBLE_DEVICES"] = wanted
        if rocr == wanted:  # HIP counts within ROCR's list, so the same list must not apply twice
            del os.environ["ROCR_VISIBLE_DEVICES"]
    if builds.read_torch_target() == "rocm" and os.environ.pop("CUDA_VISIBLE_DEVICES", "") != "":
        os.environ["HIP_VISIBLE_DEVICES"] = wanted


def read_memory_bytes(root: Path, what: str) -> int:
    """Return MemTotal or MemAvailable in bytes, within the limits of this process's cgroups.

    Ray's own reading sees only the topmost cgroup, and so misses the limit of a Slurm job.
    """
    sizes = [read_meminfo(root, what)]
    for cgroup in list_cgroups(root, "memory"):
        for limit_file, usage_file, prefix in CGROUP_MEMORY_NAMES:
            if limit := _read_number(cgroup / limit_file):
                counters = _read_properties(cgroup / "memory.stat")
                cache = sum(counters.get(f"{prefix}{kind}_file", 0) for kind in ("active", "inactive"))
                sizes.append(limit if what == "MemTotal" else limit - _read_number(cgroup / usage_file) + cache)
    return max(0, min(sizes))


def read_meminfo(root: Path, what: str) -> int:
    """Return a field of /proc/meminfo, such as MemTotal or MemAvailable, in bytes."""
    for line in (root / "proc/meminfo").read_text().splitlines():
        if line.startswith(f"{what}:"):
            return int(line.split()[1]) * 1024
    return 0


def read_kernel_file(file: Path | str) -> str:
    """Return the text of a file in /proc or /sys, or "" if it is missing or unreadable."""
    try:
        return Path(file).read_text(errors="replace").strip("\0\n ")
    except OSError:
        return ""


def _read_properties(file: Path) -> dict[str, int]:
    rows = map(str.split, read_kernel_file(file).splitlines())
    return {row[0]: int(row[1]) for row in rows if len(row) == 2 and row[1].isdigit()}


def _read_number(file: Path) -> int:
    return int(text) if (text := read_kernel_file(file)).isdigit() else 0
