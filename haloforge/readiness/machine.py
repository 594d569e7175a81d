"""Reads facts about a machine from the kernel's files, nvidia-smi and the installed packages.

Tests substitute recorded machines by passing another root, GPU finder and package folder.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from importlib import metadata
from pathlib import Path

from haloforge.hardware import devices
from haloforge.hardware.builds import read_torch_target
from haloforge.hardware.devices import Gpu, detect_all_gpus, read_amd_targets, select_usable_gpus

GPU_VENDORS = {"0x10de": "nvidia", "0x1002": "amd"}
"""PCI vendor id → GPU vendor."""


@dataclass(frozen=True)
class Machine:
    root: Path = Path("/")
    find_gpus: Callable[[Path], Sequence[Gpu]] = detect_all_gpus
    """Lists the GPUs, given `root`. By default it asks nvidia-smi, and reads AMD's from the kernel's files."""
    environ: Mapping[str, str] = field(default_factory=lambda: os.environ)
    packages: Sequence[str] = field(default_factory=lambda: sys.path)
    """The folders to search for Python packages."""

    def text(self, path: str | Path) -> str:
        """Read a file below the root, or return "" if it is missing or unreadable."""
        return devices.read_kernel_file(self.root / path)

    def number(self, path: str | Path) -> int | None:
        text = self.text(path)
        return int(text) if text.isdigit() else None

    @cached_property
    def gpus(self) -> tuple[Gpu, ...]:
        return tuple(self.find_gpus(self.root))

    @cached_property
    def usable_gpus(self) -> tuple[Gpu, ...]:
        return select_usable_gpus(self.gpus, self.torch_build)

    @cached_property
    def silent_gpus(self) -> tuple[str, ...]:
        """The vendors of GPUs that are plugged in but that no driver reports; empty if GPUs are hidden on purpose."""
        if self.hidden_by:
            return ()

        pci_devices = self.root.glob("sys/bus/pci/devices/*")
        # PCI class 0x03 is "display controller".
        displays = [device for device in pci_devices if self.text(device / "class").startswith("0x03")]
        vendors = {GPU_VENDORS.get(self.text(device / "vendor"), "") for device in displays}
        return tuple(sorted(vendors - {""} - {gpu.vendor for gpu in self.gpus}))

    @property
    def hidden_by(self) -> str:
        """The environment variable that restricts which GPUs are visible, or "" if none is set."""
        return next((name for name in ("CUDA_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES") if name in self.environ), "")

    @property
    def is_strix_halo(self) -> bool:
        return devices.STRIX_HALO_TARGET in read_amd_targets(self.root)

    @property
    def kernel(self) -> str:
        return self.text("proc/sys/kernel/osrelease")

    def memory(self, field: str) -> int:
        """Return a field of /proc/meminfo, such as MemTotal, in bytes."""
        return devices.read_meminfo(self.root, field)

    def has_module(self, name: str) -> bool:
        return any((Path(folder) / name / "__init__.py").is_file() for folder in self.packages)

    def version(self, package: str) -> str | None:
        """Return the installed version of a package, including any build suffix (2.13.0+cpu), or None."""
        distribution = next(iter(metadata.distributions(name=package, path=list(self.packages))), None)
        return distribution.version if distribution else None

    @cached_property
    def torch_build(self) -> str | None:
        """The installed torch's build (cpu, cuda or rocm), or None without torch."""
        return read_torch_target(self.packages)
