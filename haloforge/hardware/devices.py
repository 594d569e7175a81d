"""Detects this node's GPUs and their free memory, without torch.

NVIDIA GPUs are read through nvidia-smi. AMD GPUs are read from the kernel's own files (KFD topology, amdgpu's memory
counters), which works even where amdsmi is missing or wrong. An APU uses either the machine's RAM, up to the kernel's
limit for graphics (TTM), or the BIOS carve-out if that is larger; never both. Like Ray, this module leaves out GPUs
that CUDA_VISIBLE_DEVICES or HIP_VISIBLE_DEVICES hides.

This code has only been run on machines without a GPU; the tests cover the files' formats.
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
"""AMD's integrated GPUs, by the kernel's gfx target: major × 10000 + minor × 100 + stepping."""
STRIX_HALO_TARGET = 110501
MAX_APU_VRAM_BYTES = 2 * GIB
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
    """The memory that a new process can get. With unified memory, RESERVE_BYTES is already subtracted."""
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

    A torch build supports one vendor's GPUs. If no GPU build is installed, NVIDIA is preferred, because an AMD GPU
    beside an NVIDIA one is usually the small one integrated in a Ryzen.
    """
    vendors = [vendor for vendor in BUILD_BY_VENDOR if vendor in present]
    return min(vendors, key=lambda vendor: BUILD_BY_VENDOR[vendor] != target, default=None)  # the build's vendor wins


def detect_nvidia_gpus(root: Path) -> list[Gpu]:
    """List NVIDIA's GPUs. One whose memory reads "[N/A]" shares the machine's RAM, as in a DGX Spark or a Jetson."""
    visible = os.environ.get("CUDA_VISIBLE_DEVICES", "").split(",")
    if visible[0].startswith("MIG-"):
        slices = list_mig_slices()
        return [slices[name] for name in visible if name in slices]

    gpus = []
    rows = query_nvidia_smi("name", "memory.total", "memory.free", "memory.used", "utilization.gpu")
    for name, *sizes, percent in rows:
        busy = int(percent) / 100 if percent.isdigit() else None
        if all(number.isdigit() for number in sizes):
            total, free, used = (int(number) * 2**20 for number in sizes)
            gpus.append(Gpu(name, "nvidia", total, free, used_bytes=used, busy=busy))
        elif sizes[0] in ("[N/A]", "[Not Supported]"):
            total = read_memory_bytes(root, "MemTotal")
            available = read_memory_bytes(root, "MemAvailable")
            free = max(0, available - RESERVE_BYTES)
            gpus.append(Gpu(name, "nvidia", total, free, unified=True, used_bytes=total - available, busy=busy))
    return gpus


_SLICE = re.compile(r"MIG (\d+g\.(\d+)gb\S*)\s+Device\s+\d+: \(UUID: (MIG-[^)]+)\)")
"""Matches a MIG line of `nvidia-smi -L`, and captures the profile, its size in GB and the UUID."""


def list_mig_slices() -> dict[str, Gpu]:
    """Return NVIDIA's MIG slices by UUID. nvidia-smi gives a slice's size only in its name, such as 1g.10gb."""
    return {
        uuid: Gpu(f"MIG {name}", "nvidia", int(size) * GIB, int(size) * GIB)
        for name, size, uuid in _SLICE.findall(_run_nvidia_smi("-L"))
    }


def query_nvidia_smi(*fields: str) -> list[list[str]]:
    """Return these fields for each GPU that this process may use.

    nvidia-smi numbers the GPUs as CUDA does with CUDA_DEVICE_ORDER=PCI_BUS_ID.
    """
    table = _run_nvidia_smi(f"--query-gpu={','.join(('index', 'uuid', *fields))}", "--format=csv,noheader,nounits")
    rows = []
    for line in table.splitlines():
        if line.strip():
            rows.append([cell.strip() for cell in line.split(",")])

    visible = select_visible_gpus([(row[0], row[1]) for row in rows], os.environ.get("CUDA_VISIBLE_DEVICES"))
    return [rows[i][2:] for i in visible]


def _run_nvidia_smi(*options: str) -> str:
    """Return nvidia-smi's output, or "" if it is absent, fails or hangs."""
    try:
        result = run_tool(["nvidia-smi", *options], limit_s=30, text=True)
    except (OSError, RunStopped):
        return ""
    return "" if result.returncode else result.stdout


def select_visible_gpus(names: Sequence[tuple[str, str]], wanted: str | None) -> list[int]:
    """Return the indexes of the GPUs that `wanted`, a value of CUDA_VISIBLE_DEVICES or the like, selects, in its order.

    None selects all. As in the drivers, the list ends at the first entry that is not a GPU, such as -1.

    Args:
        names: the number and UUID of each GPU. An entry may give just the beginning of a UUID.
    """
    if wanted is None:
        return list(range(len(names)))
    selected: list[int] = []
    for entry in map(str.strip, wanted.split(",")):
        if entry.startswith("GPU-"):
            matches = [i for i, (_, uuid) in enumerate(names) if uuid.startswith(entry)]
        else:
            matches = [i for i, (number, _) in enumerate(names) if number == entry]
        if not matches:
            break
        selected.append(matches[0])
    return selected


def read_amd_targets(root: Path) -> list[int]:
    """Return each AMD GPU's gfx target, which the kernel encodes as major × 10000 + minor × 100 + stepping."""
    return [properties.get("gfx_target_version", 0) for properties in _read_amd_nodes(root)]


def _read_amd_nodes(root: Path) -> list[dict[str, int]]:
    """Return the kernel's description of each GPU that this process may use. An entry without SIMD units is a CPU."""
    nodes = sorted((root / "sys/class/kfd/kfd/topology/nodes").glob("*"), key=lambda p: p.name.zfill(4))
    all_properties = [_read_properties(node / "properties") for node in nodes]
    gpus = [properties for properties in all_properties if properties.get("simd_count")]
    names = [(str(i), f"GPU-{properties.get('unique_id', 0):x}") for i, properties in enumerate(gpus)]
    return [gpus[i] for i in select_visible_gpus(names, _read_amd_visibility() or None)]


def _read_amd_visibility() -> str:
    """Return the list of visible AMD GPUs from the environment. HIP treats an empty variable as unset."""
    for variable in ("HIP_VISIBLE_DEVICES", "CUDA_VISIBLE_DEVICES", "ROCR_VISIBLE_DEVICES"):
        if visible := os.environ.get(variable):
            return visible
    return ""


def _name_amd_target(gfx_target: int) -> str:
    major, rest = divmod(gfx_target, 10000)
    minor, stepping = divmod(rest, 100)
    return AMD_TARGET_NAMES.get(gfx_target, f"gfx{major}{minor:x}{stepping:x}")


def detect_amd_gpus(root: Path) -> list[Gpu]:
    """Read AMD's GPUs from /sys below `root`."""
    gpus = []
    for properties in _read_amd_nodes(root):
        gfx_target = properties.get("gfx_target_version", 0)
        device = root / f"sys/class/drm/renderD{properties.get('drm_render_minor', 0)}/device"
        name = _name_amd_target(gfx_target)

        # VRAM is the GPU's own memory, and GTT the part of the machine's RAM that it may use.
        vram = _read_number(device / "mem_info_vram_total")
        vram_used = _read_number(device / "mem_info_vram_used")
        gtt = _read_number(device / "mem_info_gtt_total")
        gtt_used = _read_number(device / "mem_info_gtt_used")

        is_apu = gfx_target in APU_TARGETS or properties.get("cpu_cores_count", 0) > 0 or vram <= MAX_APU_VRAM_BYTES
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

        busy_file = device / "gpu_busy_percent"
        busy = _read_number(busy_file) / 100 if busy_file.exists() else None
        gpus.append(Gpu(name, "amd", total, free, unified=unified, used_bytes=used, busy=busy))
    return gpus


def move_amd_visibility() -> None:
    """Move the list of visible AMD GPUs into HIP_VISIBLE_DEVICES. Call it before Ray starts.

    Ray reads only that variable and narrows it for each actor; vLLM refuses to start if CUDA_VISIBLE_DEVICES then
    differs. Ray also refuses ROCR_VISIBLE_DEVICES without HIP's variable, and Slurm may set it for any vendor's GPUs.
    """
    visible = _read_amd_visibility()
    rocr = os.environ.get("ROCR_VISIBLE_DEVICES")
    if rocr is not None and not os.environ.get("HIP_VISIBLE_DEVICES"):
        os.environ["HIP_VISIBLE_DEVICES"] = visible
        if rocr == visible:  # HIP counts within ROCR's list, so the same list must not apply twice
            del os.environ["ROCR_VISIBLE_DEVICES"]

    if builds.read_torch_target() == "rocm":
        cuda = os.environ.pop("CUDA_VISIBLE_DEVICES", "")
        if cuda:
            os.environ["HIP_VISIBLE_DEVICES"] = visible


def read_memory_bytes(root: Path, what: str) -> int:
    """Return MemTotal or MemAvailable in bytes, within the limits of this process's cgroups.

    Ray's own reading sees only the topmost cgroup, and so misses the limit of a Slurm job.
    """
    sizes = [read_meminfo(root, what)]
    for cgroup in list_cgroups(root, "memory"):
        for limit_file, usage_file, prefix in CGROUP_MEMORY_NAMES:
            if limit := _read_number(cgroup / limit_file):
                counters = _read_properties(cgroup / "memory.stat")
                # The page cache counts as usage, but can be reclaimed.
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
    """Read a file whose lines each hold a name and a number. Other lines are skipped."""
    rows = map(str.split, read_kernel_file(file).splitlines())
    pairs = [row for row in rows if len(row) == 2]
    return {name: int(value) for name, value in pairs if value.isdigit()}


def _read_number(file: Path) -> int:
    text = read_kernel_file(file)
    return int(text) if text.isdigit() else 0
