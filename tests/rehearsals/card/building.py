"""Builds the stand-in for an environment that has the packages of the profile cuda.

Each library exports all names of the real one. A function that we have not written succeeds and does nothing, and its
first call goes into the notes.
"""

from __future__ import annotations

import re
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
SOURCES = HERE / "libraries"
DRIVER = "libcuda.so.1"
COMPUTES = re.compile(r"(?i)gem[mv]|dot|LtMatmul$")
"""Matches the functions of cuBLAS whose call counts as the launch of a kernel."""
STUB = """
__attribute__((weak)) long {name}() {{
  static int calls;
  if (!calls++) standin_note("stub", "{name}");
  if ({computes}) standin_launch("{name}");
  return 0;
}}"""
START_UP_LINE = (
    'import os, sys; "STANDIN_STATE" in os.environ and (sys.path.append({folder!r}), __import__("stand_in").install())'
)
"""The text of a .pth file, which Python runs at its start. Unlike PYTHONPATH, no script replaces it."""


def read_exports(library: Path) -> list[str]:
    table = subprocess.check_output(["nm", "--dynamic", "--defined-only", library], text=True)
    return re.findall(r" [TW] (\w+)", table)


@dataclass(frozen=True)
class Builder:
    packages: Path
    """The environment's site-packages."""
    folder: Path

    @property
    def cuda(self) -> Path:
        return self.packages / "nvidia/cu13"

    def build(self) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)
        self.build_libraries()
        self.build_operators()

        shutil.copy(HERE / "nvidia-smi", self.folder)
        shutil.copytree(HERE / "stand_in", self.folder / "stand_in", dirs_exist_ok=True)
        (self.packages / "stand_in.pth").write_text(START_UP_LINE.format(folder=str(self.folder)))

    def build_libraries(self) -> None:
        header = subprocess.check_output(["gcc", "-E", self.cuda / "include/cuda.h"], text=True)
        driver_functions = re.findall(r"CUresult\s+(cu\w+)\(", header)
        self.link(DRIVER, driver_functions, "account.c", "memory.c", "graphs.c", "launches.c", "driver.c")

        nvml_functions = re.findall(r'"(nvml[A-Z]\w+)"', (self.packages / "pynvml.py").read_text())
        self.link("libnvidia-ml.so.1", [*nvml_functions, "nvmlInit", "nvmlInit_v2"], "nvml.c")
        self.link("libnccl.so.2", read_exports(self.packages / "nvidia/nccl/lib/libnccl.so.2"), "cublas_nccl.c")

        toolkit = {
            "libcudart.so.13": "runtime.c",
            "libcublas.so.13": "cublas_nccl.c",
            "libcublasLt.so.13": "cublas_nccl.c",
        }
        for name, source in toolkit.items():
            self.link(name, read_exports(self.cuda / "lib" / name), source, version=name)

    def link(self, name: str, functions: list[str], *sources: str, version: str = "") -> None:
        """Build a library with a stub for each function that the sources lack. `version` is that of its symbols."""
        stubs = [STUB.format(name=name, computes=int(bool(COMPUTES.search(name)))) for name in sorted(set(functions))]
        (self.folder / "stubs.c").write_text("\n".join(['#include "card.h"', *stubs]))
        (self.folder / "versions").write_text(f"{version} {{ global: *; }};")

        command = ["gcc", "-shared", "-fPIC", "-g", f"-I{SOURCES}", f"-I{self.cuda}/include", "-o", name]
        command += [f"-Wl,-soname,{name},-rpath,$ORIGIN,--version-script,versions"]
        command += ["stubs.c", *(SOURCES / source for source in sources)]
        if name != DRIVER:
            command.append(DRIVER)
        subprocess.run(command, cwd=self.folder, check=True)

    def build_operators(self) -> None:
        torch = self.packages / "torch"
        command = ["g++", "-std=c++20", "-O1", "-shared", "-fPIC", f"-I{torch}/include", f"-I{self.cuda}/include"]
        command += [SOURCES / "operators.cpp", f"-L{torch}/lib", "-lc10", "-lc10_cuda", "-ltorch_cpu", DRIVER]
        subprocess.run([*command, "-o", "liboperators.so"], cwd=self.folder, check=True)
