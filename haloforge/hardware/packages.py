"""The packages that a command needs beyond the base install: their pinned versions, and what installs them."""

from __future__ import annotations

import ctypes
import importlib.util
import os
import re
import shutil
import sys
import sysconfig
from collections.abc import Sequence
from pathlib import Path

import haloforge
from haloforge.core.errors import MissingTool
from haloforge.hardware.devices import BUILD_BY_VENDOR, detect_gpus

ALONE = {
    "ray": 'pip install "haloforge[cluster]"',
    "huggingface_hub": "pip install huggingface_hub",
    "numpy": "pip install numpy",
    "pyarrow": "pip install pyarrow",
}
"""Modules that are enough for some commands, and what installs each without the rest."""
RUN_PACKAGES = ("ray", "torch", "transformers", "peft", "trl", "vllm", "tensorboard")
"""What a RAFT run needs."""


def require_packages(*names: str) -> None:
    """Raises MissingTool if a module is not installed."""
    absent = [name for name in names if importlib.util.find_spec(name) is None]
    if absent:
        raise missing_packages(absent)


def require_libnuma() -> None:
    """Raises MissingTool where vLLM's build for CPUs cannot load its kernels, of which vLLM itself only warns."""
    try:
        ctypes.CDLL("libnuma.so.1")
    except OSError as e:
        raise MissingTool(
            "vLLM on a CPU needs the library libnuma: `sudo apt-get install libnuma1` (Fedora: numactl-libs). Without "
            "root: `apt-get download libnuma1 && dpkg -x libnuma1_*.deb ~/libnuma && export "
            "LD_LIBRARY_PATH=~/libnuma/usr/lib/x86_64-linux-gnu`"
        ) from e


def require_kernel_compiler() -> None:
    """Raises MissingTool where Triton cannot compile the small C files with which an engine on a GPU starts."""
    header = Path(sysconfig.get_path("include")) / "Python.h"
    compiler = os.environ.get("CC") or shutil.which("gcc") or shutil.which("clang")
    if absent := [name for name, there in (("gcc", compiler), (str(header), header.is_file())) if not there]:
        raise MissingTool(
            f"the engine cannot compile its GPU kernels without {' and '.join(absent)}: apt-get install gcc "
            f"python3.{sys.version_info.minor}-dev, or dnf install gcc python3-devel"
        )


def require_extra(name: str) -> None:
    """Raise MissingTool if the module `name`, which haloforge's extra of that name installs, is missing."""
    if importlib.util.find_spec(name) is None:
        raise MissingTool(f'this Python ({sys.executable}) lacks {name}: `pip install "haloforge[{name}]"` installs it')


def missing_packages(names: Sequence[str]) -> MissingTool:
    """Return the error of a command that needs these modules, with the line that installs them."""
    profile = next((BUILD_BY_VENDOR[gpu.vendor] for gpu in detect_gpus()), "cpu")
    them = "it" if len(names) == 1 else "them"
    alone = f"; {them} alone: `{ALONE[names[0]]}`" if len(names) == 1 and names[0] in ALONE else ""
    return MissingTool(
        f"this command needs {', '.join(names)}, which this Python ({sys.executable}) lacks: "
        f"`haloforge setup {profile}` installs {them} with all that runs models{alone}"
    )


def read_pins(*lists: str) -> dict[str, str]:
    """Return pinned versions by name, from requirements/NAME.txt in the installed package or else the checkout."""
    package = Path(haloforge.__path__[0])
    folder = package / "requirements"
    if not folder.is_dir():
        folder = package.parent / "requirements"
    lines = [line.strip() for name in lists for line in (folder / f"{name}.txt").read_text().splitlines()]
    return dict(line.split("==") for line in lines if line and not line.startswith("#"))


def parse_vllm_release(version: str) -> str:
    """Return the release that a build of vLLM was made from, such as 0.32.0 for 0.32.0+rocm723.

    A build from a release's own commit, with local changes, is numbered as the next patch with `.dev0`. AMD's are.
    """
    public = version.partition("+")[0]
    at_tag = re.fullmatch(r"(\d+\.\d+)\.([1-9]\d*)\.dev0", public)
    if at_tag:
        return f"{at_tag[1]}.{int(at_tag[2]) - 1}"
    return public


def explain_other_vllm(version: str) -> str | None:
    """Return a warning about this version of vLLM, or None if it is a build of the pinned release."""
    pinned = read_pins("cuda")["vllm"]
    if parse_vllm_release(version) == pinned:
        return None
    return (
        f"vLLM {version} is not {pinned}, the release that haloforge is tested with and whose private parts it reads: "
        f"if the engine or a sync check fails, install {pinned} (docs/getting-started/install.md)"
    )


def normalise_name(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()


def explain_import_error(error: ModuleNotFoundError) -> Exception:
    """Return an error with advice if `haloforge setup` installs the missing module, else `error` itself."""
    module = (error.name or "").partition(".")[0]
    brought = {"vllm", "PIL"} | set(read_pins("cpu"))
    if not module or importlib.util.find_spec(module) or not {module, normalise_name(module)} & brought:
        return error
    return missing_packages([module])


if __name__ == "__main__":  # cluster/join.sh installs this Ray
    print(f"ray[default]=={read_pins('cpu')['ray']}")
