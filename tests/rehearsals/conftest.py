"""Each rehearsal of vLLM changes it for good, so it runs in a process of its own, with Triton on its path."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from filelock import FileLock

from haloforge.hardware.packages import read_pins
from tests.support.paths import ROOT


def install_apart(package: str) -> Path:
    """Install a package of the profile cuda into build/. In the environment it would break vLLM's CPU build."""
    version = read_pins("cuda")[package]
    folder, partial = ROOT / f"build/{package}-{version}", ROOT / f"build/{package}.part"
    folder.parent.mkdir(exist_ok=True)
    with FileLock(f"{folder}.lock"):
        if not folder.exists():
            install = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--no-compile", "--upgrade"]
            subprocess.run([*install, "--target", partial, f"{package}=={version}"], check=True)
            for registers_cuda_kernels in partial.glob("torchvision/_meta_registrations.py"):
                registers_cuda_kernels.write_text("")
            partial.rename(folder)
    return folder


@pytest.fixture(scope="session")
def rehearse(tmp_path_factory):
    """Run a module of this package, and return what it has found."""

    def run(module, *arguments, packages=("triton",)):
        folder = tmp_path_factory.mktemp(module)
        variables = {
            "PYTHONPATH": os.pathsep.join(map(str, (ROOT, *map(install_apart, packages)))),
            "HALOFORGE_HOME": str(folder / "home"),
            "TRITON_CACHE_DIR": str(folder / "triton"),
            "VLLM_CACHE_ROOT": str(folder / "vllm"),
            "VLLM_NO_USAGE_STATS": "1",
        }
        command = [sys.executable, "-m", f"tests.rehearsals.{module}", *arguments]
        subprocess.run(command, cwd=folder, env=os.environ | variables, check=True)
        return json.loads((folder / "found.json").read_text())

    return run
