"""Real projects to mine: an sdist from the package index, with the environment that its owner would make.

`python -m benchmarks.real_projects REQUIREMENT FOLDER` fetches one, unless it is there.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

TEST_PACKAGES = {
    "jinja2==3.1.6": ("pytest", "trio"),
    "marshmallow==4.4.0": ("pytest", "simplejson", "tzdata"),
    "bitarray==3.13.0": (),
    "nab-resolver==0.0.32": ("pytest", "hypothesis", "packaging"),
}
"""A src layout with async tests; classes and a conftest; a C extension with unittest; a project begun in 2026."""


def fetch_project(requirement: str, folder: Path) -> Path:
    """Unpacked in the folder, and installed, editable, into its own .venv."""
    pip = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check"]
    name = requirement.partition("=")[0]
    subprocess.run([*pip, "download", "--no-deps", f"--no-binary={name}", "-d", folder, requirement], check=True)
    (sdist,) = folder.glob(f"{name.replace('-', '_')}-*.tar.gz")
    shutil.unpack_archive(sdist, folder)
    project = (folder / sdist.name.removesuffix(".tar.gz")).rename(folder / name)
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", project / ".venv"], check=True)
    wanted = ["-e", str(project), *TEST_PACKAGES.get(requirement, ())]
    subprocess.run([*pip, "--python", project / ".venv/bin/python", "install", *wanted], check=True)
    return project


def main(requirement: str, folder: str) -> None:
    name = requirement.partition("=")[0]
    if not (done := Path(folder, f"{name}.installed")).exists():
        Path(folder).mkdir(parents=True, exist_ok=True)
        shutil.rmtree(Path(folder, name), ignore_errors=True)
        fetch_project(requirement, Path(folder).resolve())
        done.touch()


if __name__ == "__main__":
    main(*sys.argv[1:])
