"""Where inputs are looked for and where outputs go, in a plain run and in a submitted Ray job.

A job's working directory is a temporary copy: what is written there is lost, so its outputs go to HALOFORGE_HOME.
"""

from __future__ import annotations

import json
import os
import re
import shutil
from collections.abc import Callable
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text

BUILTIN_PREFIX = "builtin:"
"""Prefix of a path that haloforge makes itself on first use, under HALOFORGE_HOME."""
_PYTHON_COMMAND = re.compile(r"(?:python|pypy)(?:\d[\w.-]*)?")


def home() -> Path:
    """Return HALOFORGE_HOME, by default ~/.haloforge: built models, caches, and the outputs of jobs."""
    return Path(os.environ.get("HALOFORGE_HOME") or Path.home() / ".haloforge").expanduser().absolute()


def is_in_job() -> bool:
    """Whether this process is the entrypoint of a submitted Ray job."""
    return "RAY_JOB_CONFIG_JSON_ENV_VAR" in os.environ


def is_temporary(path: Path) -> bool:
    """Whether the path lies in a job's copy of its working directory, which is gone some time after the job."""
    if not is_in_job():
        return False
    environment = json.loads(os.environ["RAY_JOB_CONFIG_JSON_ENV_VAR"]).get("runtime_env") or {}
    return bool(environment.get("working_dir")) and path.absolute().is_relative_to(Path.cwd())


def remove_upload_folder(text: str) -> str:
    """Make the paths in a text relative that lie in any job's copy of its working directory, on any node."""
    return re.sub(r"/[^\s']*/working_dir_files/_ray_pkg_\w+(?:/|\b)", "./", text)


def locate_python(name: str) -> str:
    """Return the absolute path of a Python or its folder. Links stay: a virtual environment's Python is one.

    The name is a path. Only one like `python3.13` is looked up on the PATH, if nothing here has that name.
    """
    path = os.path.expanduser(name)
    if _PYTHON_COMMAND.fullmatch(name) and not os.path.lexists(path):
        path = shutil.which(name) or path
    return os.path.abspath(path)


def resolve_output(path: str) -> Path:
    """Resolve an output folder against the working directory, or in a Ray job against HALOFORGE_HOME."""
    expanded = Path(path).expanduser()
    if expanded.is_absolute():
        return expanded
    base = home() if is_in_job() else Path.cwd()
    return base / expanded


def format_path(path: Path) -> str:
    """Return the path as a user would type it: relative inside the working directory, unless that is a job's."""
    if path.is_relative_to(Path.cwd()) and not is_in_job():
        return str(path.relative_to(Path.cwd()))
    return str(path)


def find_input(path: str, what: str, fits: Callable[[Path], bool] = Path.exists) -> Path:
    """Find an existing input. A relative path is tried in the working directory, then under HALOFORGE_HOME.

    Raises BadInput that lists the places tried.
    """
    expanded = Path(path).expanduser()
    tried = [expanded] if expanded.is_absolute() else [Path.cwd() / expanded, home() / expanded]
    for candidate in tried:
        if fits(candidate):
            return candidate
    raise BadInput(f"{what} {quote_text(path)} not found; looked at {', '.join(map(str, tried))}")


def locate_cached_model(digest: str) -> Path:
    """Return where this node keeps a model that came from elsewhere, by its digest."""
    return home() / "cache" / "models" / digest
