"""Checks for the packages that a command needs beyond the base install, and says how to install them."""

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

SINGLE_INSTALL_COMMANDS = {
    "ray": 'pip install "haloforge[cluster]"',
    "huggingface_hub": "pip install huggingface_hub",
    "numpy": "pip install numpy",
    "pyarrow": "pip install pyarrow",
}
"""For modules that are enough for some commands: how to install each without the full setup."""
RUN_PACKAGES = ("ray", "torch", "transformers", "peft", "trl", "vllm", "tensorboard")
"""What a RAFT run needs."""


def require_packages(*names: str) -> None:
    """Raises MissingTool if a module is not installed."""
    absent = [name for name in names if importlib.util.find_spec(name) is None]
    if absent:
        raise missing_packages(absent)


def require_libnuma() -> None:
    """Raise MissingTool if libnuma is missing. vLLM's CPU build then cannot load its kernels, but only warns."""
    try:
        ctypes.CDLL("libnuma.so.1")
    except OSError as e:
        raise MissingTool(
            "vLLM on a CPU needs the library libnuma: `sudo apt-get install libnuma1` (Fedora: numactl-libs). Without "
            "root: `apt-get download libnuma1 && dpkg -x libnuma1_*.deb ~/libnuma && export "
            "LD_LIBRARY_PATH=~/libnuma/usr/lib/x86_64-linux-gnu`"
        ) from e


def require_kernel_compiler() -> None:
    """Raise MissingTool unless Triton can compile the small C files that an engine on a GPU needs to start."""
    header = Path(sysconfig.get_path("include")) / "Python.h"
    compiler = os.environ.get("CC") or shutil.which("gcc") or shutil.which("clang")

    absent = []
    if not compiler:
        absent.append("gcc")
    if not header.is_file():
        absent.append(str(header))
    if absent:
        raise MissingTool(
            f"the engine cannot compile its GPU kernels without {' and '.join(absent)}: apt-get install gcc "
            f"python3.{sys.version_info.minor}-dev, or dnf install gcc python3-devel"
        )


def require_extra(name: str) -> None:
    """Raise MissingTool if the module `name`, which haloforge's extra of that name installs, is missing."""
    if importlib.util.find_spec(name) is None:
        raise MissingTool(f'this Python ({sys.executable}) lacks {name}: `pip install "haloforge[{name}]"` installs it')


def missing_packages(names: Sequence[str]) -> MissingTool:
    """Return the error for a command that lacks these modules, with the command that installs them."""
    profile = next((BUILD_BY_VENDOR[gpu.vendor] for gpu in detect_gpus()), "cpu")
    them = "it" if len(names) == 1 else "them"
    alone = ""
    if len(names) == 1 and names[0] in SINGLE_INSTALL_COMMANDS:
        alone = f"; it alone: `{SINGLE_INSTALL_COMMANDS[names[0]]}`"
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

    pins = {}
    for list_name in lists:
        lines = (folder / f"{list_name}.txt").read_text().splitlines()
        for line in map(str.strip, lines):
            if line and not line.startswith("#"):
                name, version = line.split("==")
                pins[name] = version
    return pins


def parse_vllm_release(version: str) -> str:
    """Return the release that a build of vLLM was made from, such as 0.32.0 for 0.32.0+rocm723.

    A build from a release's commit with local changes, as AMD's are, is numbered as the next patch with `.dev0`.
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
    installable = {"vllm", "PIL"} | set(read_pins("cpu"))
    is_missing = module and importlib.util.find_spec(module) is None
    is_installable = module in installable or normalise_name(module) in installable
    return missing_packages([module]) if is_missing and is_installable else error


if __name__ == "__main__":  # cluster/join.sh installs this Ray
    print(f"ray[default]=={read_pins('cpu')['ray']}")
