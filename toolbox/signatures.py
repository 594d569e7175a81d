"""`python -m toolbox.signatures COMMIT…` stores the public signatures of releases, for tests/test_moved.py.

Public is what a release's docs and examples import, what its API page lists, and all of the packages in EXPORTING. Of a
class, so are the methods that they call or override. A signature is stored without types and default values.
"""

from __future__ import annotations

import importlib
import inspect
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

SIGNATURES_FILE = Path(__file__).parents[1] / "tests/released_signatures.txt"
EXPORTING = ("", ".verifiers", ".sandbox", ".rewards", ".data.generating", ".api.predecessor")
"""The packages whose `__all__` is public, by their oldest names."""


def read_signatures() -> dict[str, str]:
    """Return each released signature with its release."""
    lines = (line.partition(" ") for line in SIGNATURES_FILE.read_text().splitlines())
    return {signature: commit for commit, _, signature in lines}


def add_releases(commits: list[str]) -> None:
    """Name the commits from the oldest on: a signature is stored once, with the last release that had it."""
    releases = read_signatures()
    for commit in commits:
        with TemporaryDirectory() as folder:
            archive = subprocess.check_output(["git", "archive", commit])
            subprocess.run(["tar", "-x"], input=archive, cwd=folder, check=True)
            environment = os.environ | {"PYTHONPATH": folder}
            listed = subprocess.check_output([sys.executable, "-P", __file__], cwd=folder, env=environment, text=True)
        releases |= dict.fromkeys(listed.splitlines(), commit)
    SIGNATURES_FILE.write_text("".join(f"{releases[line]} {line}\n" for line in sorted(releases)))


def list_signatures() -> Iterator[str]:
    """Yield `module:name(parameters)` for the release in the working directory; for other names `module:name`."""
    files = [Path("README.md"), *Path("docs").rglob("*.md"), *Path("examples").rglob("*.py")]
    taught = "\n".join(file.read_text() for file in files)
    for module, name in _list_names(taught):
        try:
            found = getattr(__import__(module, fromlist=[name]), name)
        except (ImportError, AttributeError):  # a module that the reader is to write, or that needs an extra
            continue
        yield f"{module}:{name}{_format_parameters(found)}"
        if not inspect.isclass(found):
            continue

        for method in dir(found):
            is_taught = not method.startswith("_") and re.search(rf"(?:\.|def |`){method}\(", taught)
            is_own = method in vars(found) and inspect.isfunction(vars(found)[method])
            if is_taught and is_own:
                yield f"{module}:{name}.{method}{_format_parameters(getattr(found, method))}"


def _list_names(taught: str) -> Iterator[tuple[str, str]]:
    for module, names in re.findall(r"from (haloforge[\w.]*) import (\([^)]*\)|[\w, ]+)", taught):
        yield from ((module, name) for name in re.findall(r"\w+", names))
    for module, section in re.findall(r"^## `(haloforge[\w.]*)`$(.*?)(?=^## )", taught, re.M | re.S):
        yield from ((module, name) for name in re.findall(r"^### `(\w+)`$", section, re.M))
    for module in (f"haloforge{package}" for package in EXPORTING):
        try:
            yield from ((module, name) for name in getattr(importlib.import_module(module), "__all__", ()))
        except ModuleNotFoundError:
            continue


def _format_parameters(found: Any) -> str:
    is_class = inspect.isclass(found)
    function = found.__init__ if is_class else found
    if not inspect.isfunction(function):
        return ""

    parameters = list(inspect.signature(function).parameters.values())
    if is_class:
        parameters = parameters[1:]  # without `self`

    # Only that a parameter has a default is recorded, so that its value may change.
    empty = inspect.Parameter.empty
    bare = [
        parameter.replace(annotation=empty, default=empty if parameter.default is empty else 0)
        for parameter in parameters
    ]
    return str(inspect.Signature(bare))


if __name__ == "__main__":
    if sys.argv[1:]:
        add_releases(sys.argv[1:])
    else:
        print(*list_signatures(), sep="\n")
