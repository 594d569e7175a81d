"""Find the Python interpreter of a user's environment or project.

Poetry, PDM, Pipenv and Hatch may keep an environment anywhere, so they are asked for its path.
"""

from __future__ import annotations

import logging
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from itertools import chain
from pathlib import Path

from haloforge.core.errors import BadInput, RunStopped
from haloforge.core.paths import locate_python
from haloforge.core.tools import run_tool
from haloforge.judge.kinds.project.request import Request
from haloforge.judge.verifiers.toolchain import find_python_tool, is_visible

log = logging.getLogger("haloforge")

_SITES = ("lib*/python3*/*-packages", "lib*/pypy3*/site-packages")
_SEES_SYSTEM = re.compile(r"(?i)system-site-packages\s*=\s*true")
_ACTIVE_VARIABLES = ("VIRTUAL_ENV", "CONDA_PREFIX")
# Only these parts of a prefix are shown: a conda installation also holds other environments, and ~/.local anything.
_PARTS_OF_PREFIX = ("bin", "lib", "lib64", "include", "pyvenv.cfg")
_PARTS_OF_CONDA = ("share", "ssl")
ANSWER_S = 120.0
_MANAGERS = (
    (("poetry", "env", "info", "--path"), "poetry.lock", "[tool.poetry"),
    (("pdm", "info", "--python"), ".pdm-python", None),
    (("pipenv", "--venv"), "Pipfile", None),
    (("hatch", "env", "find"), "hatch.toml", "[tool.hatch.envs"),
)
"""For each manager: its command, and a file or a text in pyproject.toml that shows that a project uses it."""


@dataclass(frozen=True)
class Interpreter:
    path: Path
    prefixes: list[Path]
    """The interpreter's environment, followed by the installations that it is based on."""
    is_ours: bool = False
    """Whether this is haloforge's own Python, used because no other was found."""

    @property
    def sites(self) -> list[Path]:
        """The folders whose packages it imports."""
        config = self.prefixes[0] / "pyvenv.cfg"
        is_isolated = config.exists() and not _SEES_SYSTEM.search(config.read_text(errors="replace"))
        if is_isolated:
            return list_sites(self.prefixes[:1])
        if Path("/usr") in self.prefixes:  # pip installs the system's packages under /usr/local
            return list_sites([*self.prefixes, Path("/usr/local")])
        return list_sites(self.prefixes)

    def list_linked_folders(self) -> list[Path]:
        """List the folders that the files of its packages are links into, as with uv's `--link-mode symlink`.

        Each is one unpacked wheel. The cache around them also holds the packages of the user's other projects.
        """
        files = [file for site in self.sites for file in sorted(site.glob("*.dist-info/METADATA"))]
        targets = [os.path.normpath(file.parent / file.readlink()) for file in files if file.is_symlink()]
        return [Path(target).parent.parent for target in targets if target.endswith(".dist-info/METADATA")]

    def list_parts(self) -> list[str]:
        """List the paths that a sandbox needs to run it, and does not see by default."""
        paths = [prefix / name for prefix in self.prefixes for name in _PARTS_OF_PREFIX]
        for prefix in self.prefixes:
            if (prefix / "conda-meta").exists():
                paths += [prefix / name for name in _PARTS_OF_CONDA]
        paths += self.list_linked_folders()
        return [str(path) for path in paths if path.exists() and not is_visible(str(path))]

    def has(self, package: str) -> bool:
        name = re.sub(r"[-_.]+", "[-_.]", re.escape(package).replace("\\", ""))
        entry_pattern = re.compile(rf"{name}(?:\.py|-.*\.(?:dist|egg)-info|\..*\.so)?", re.I)
        return any(entry_pattern.fullmatch(entry) for site in self.sites for entry in os.listdir(site))


def find_interpreter(request: Request, folder: str) -> Interpreter:
    """Return the named Python, else the project's, else the active one, else haloforge's own. Raises BadInput."""
    if request.options.python:
        return find_named_interpreter(request.options.python)

    active = (Path(os.environ[variable]) for variable in _ACTIVE_VARIABLES if os.environ.get(variable))
    environment = next(chain(_list_environments(request.root / folder, request.root), active), None)
    found = _describe_interpreter(environment / "bin" / "python" if environment else Path(sys.executable))
    return replace(found, is_ours=found.prefixes[0].resolve() == Path(sys.prefix).resolve())


def find_named_interpreter(name: str) -> Interpreter:
    """Return the Python that `name` means: the program, its environment, or a project with one. Raises BadInput."""
    path = Path(locate_python(name))
    if not path.is_dir():
        return _describe_interpreter(path)

    environment = next(_list_environments(path, path), None) if is_project(path) else path
    if environment is None:
        raise BadInput(f"{path} is no Python environment, and has none such as .venv; name one by --python")
    return _describe_interpreter(environment / "bin" / "python")


def is_project(path: Path) -> bool:
    """Whether `path` is a folder, but no environment itself."""
    return path.is_dir() and not _is_environment(path) and not (path / "bin" / "python").exists()


def _is_environment(folder: Path) -> bool:
    return os.path.exists(folder / "pyvenv.cfg") or os.path.exists(folder / "conda-meta")


def _describe_interpreter(path: Path) -> Interpreter:
    if not os.access(path, os.X_OK):
        raise BadInput(f"{path} is no Python that can be run; make the environment again, or name another by --python")

    tool = find_python_tool(str(path))
    if tool:
        path = Path(tool.path)
    prefixes = _list_prefixes(path, tool.folders if tool else ())
    if not list_sites(prefixes):
        raise BadInput(f"{path} belongs to no environment of Python 3; name one by --python")
    return Interpreter(path, prefixes)


def _list_prefixes(python: Path, tool_folders: Iterable[str]) -> list[Path]:
    """Return a Python's environment, followed by the installations that it is based on."""
    environment = python.parent.parent
    prefixes = [environment, *map(Path, tool_folders), python.resolve().parent.parent]

    config = environment / "pyvenv.cfg"
    if config.exists():
        homes = re.findall(r"(?m)^home\s*=\s*(/.*)$", config.read_text(errors="replace"))
        prefixes += [Path(home).parent for home in homes]

    # Prefixes are shown to the sandbox, which must not see the user's home.
    unique = dict.fromkeys(prefixes)
    return [prefix for prefix in unique if prefix != Path("/") and not Path.home().is_relative_to(prefix)]


def _list_environments(folder: Path, root: Path) -> Iterator[Path]:
    """Yield candidate environments up to the repository's root, since a workspace's members share one."""
    repository = next((above for above in (root, *root.parents) if (above / ".git").exists()), root)
    for here in (folder, *folder.parents):
        may_be_workspace = here.is_relative_to(repository) and (here / "pyproject.toml").exists()
        if not here.is_relative_to(root) and not may_be_workspace:
            continue
        for candidate in (here / ".venv", here / "venv", here / ".pixi/envs/default", *sorted(here.iterdir())):
            if _is_environment(candidate):
                yield candidate
        yield from list_managed_environments(here)


def list_sites(prefixes: list[Path]) -> list[Path]:
    sites = []
    for prefix in prefixes:
        for pattern in _SITES:
            sites += sorted(prefix.glob(pattern))
    return sites


def list_managed_environments(folder: Path) -> Iterator[Path]:
    """Yield the existing environments that the managers report.

    The active environment, often haloforge's own, is hidden from them.
    """
    manifest = folder / "pyproject.toml"
    text = manifest.read_text(errors="replace") if manifest.is_file() else ""
    variables = {name: value for name, value in os.environ.items() if name not in _ACTIVE_VARIABLES}

    for command, file, marker in _MANAGERS:
        is_managed = (folder / file).exists() or (marker and marker in text)
        if not is_managed or not shutil.which(command[0]):
            continue
        try:
            result = run_tool(command, ANSWER_S, cwd=folder, env=variables, stdin=subprocess.DEVNULL)
        except (OSError, RunStopped) as e:
            log.warning("%s does not tell the environment of %s: %s", command[0], folder, e)
            continue

        # A tool names either the environment or its Python.
        for path in map(Path, os.fsdecode(result.stdout).splitlines()):
            prefix = path.parent.parent if path.parent.name == "bin" else path
            if path.is_absolute() and (prefix / "pyvenv.cfg").exists():
                yield prefix
