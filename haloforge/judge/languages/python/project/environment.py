"""Find the environment for a Python project's tests.

The sandbox must see the project's interpreter and packages, but no installed copy of the project's own code.
"""

from __future__ import annotations

import logging
import os
import re
import sys
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from posixpath import basename, dirname, normpath, relpath

from haloforge.core.errors import BadInput
from haloforge.judge.kinds.project import layout
from haloforge.judge.kinds.project.request import Request
from haloforge.judge.kinds.project.stored import Environment
from haloforge.judge.kinds.project.workspace import PROJECT
from haloforge.judge.kinds.project.workspace_server import HOME
from haloforge.judge.languages.python.editable import (
    is_built,
    list_editable_folders,
    list_packages_in,
    list_private_files,
)
from haloforge.judge.languages.python.interpreter import Interpreter, find_interpreter, list_sites
from haloforge.judge.languages.python.project.command import choose_command
from haloforge.judge.verifiers.toolchain import is_visible

log = logging.getLogger("haloforge")

_VENDOR_FOLDERS = ("_vendor", "vendor", "vendored", "_vendored", "extern", "externals")


def find_environment(request: Request, folder: str) -> Environment:
    """Return the environment for the Python tests in `folder`. Raises BadInput."""
    python = find_interpreter(request, folder)
    if python.is_ours:
        log.warning(
            "%s has no environment that could be found, so its tests run with haloforge's own Python; activate its "
            "environment, or name it by --python",
            request.root / folder,
        )
    _require_packages(request, python)

    # Find the project's own modules. Where two roots have the same one, the first root wins, as on Python's path.
    editable = list_editable_folders(python)
    roots = _list_import_roots(request, folder, editable)
    modules: dict[str, str] = {}
    for root in reversed(roots):
        modules.update(_list_modules(request.files.copied, root))

    siblings = list(_list_siblings(request, python, editable, modules))
    shown = [*python.list_parts(), *(str(sibling) for sibling in siblings if not is_visible(str(sibling)))]
    hidden = _list_hidden_paths(python, siblings, modules)

    command, variables = choose_command(request, folder, python)
    variables |= {"PATH": f"{python.path.parent}:/usr/local/bin:/usr/bin:/bin", **request.variables}
    import_path = [normpath(f"{HOME}/{PROJECT}/{root}") for root in roots]
    variables["PYTHONPATH"] = ":".join(filter(None, [*import_path, variables.get("PYTHONPATH")]))

    # The owner's command may name a program of an environment inside the project, such as .venv/bin/pytest.
    links = {}
    prefix = python.prefixes[0]
    if request.options.test_command and prefix.parent.is_relative_to(request.root):
        links[f"{PROJECT}/{prefix.relative_to(request.root)}"] = str(prefix)

    built = dict(_list_built_files(request, python, modules))
    return Environment(command, variables, shown, sorted([*hidden, *request.list_paths_to_hide(shown)]), built, links)


def _require_packages(request: Request, python: Interpreter) -> None:
    for name in request.options.packages:
        if name not in sys.stdlib_module_names and not python.has(name):
            raise BadInput(
                f"--packages names {name}, which {python.path} lacks; install it there, or choose another by --python"
            )


def _list_siblings(
    request: Request, python: Interpreter, editable: list[Path], modules: dict[str, str]
) -> Iterator[Path]:
    """Yield the packages of other projects that are installed as editable."""
    for path in editable:
        is_in_project = path.is_relative_to(request.root) and not path.is_relative_to(python.prefixes[0])
        if is_in_project:
            continue
        for package in list_packages_in(path):
            if package.relative_to(path).as_posix() not in modules and package != request.root:
                yield package


def _list_hidden_paths(python: Interpreter, siblings: list[Path], modules: dict[str, str]) -> set[str]:
    """Return the copies of the project, which hold the answers, and siblings' ignored files, which may hold secrets."""
    paths: list[Path] = []
    sites = list_sites([*python.prefixes, Path(sys.base_prefix), Path("/usr"), Path("/usr/local")])
    for site in dict.fromkeys([*sites, *python.list_linked_folders()]):
        for name in modules:
            paths += _list_copies(site, name)

    for sibling in siblings:
        paths += list_private_files(sibling)

    return {str(path) for path in paths} | {str(path.resolve()) for path in paths}


def list_packages(environment: Environment) -> Iterator[tuple[str, str]]:
    """Yield the name and the version of each installed package."""
    if environment.command[0] == "/bin/sh":  # the owner's own command: its Python comes first in PATH
        python = Path(environment.variables["PATH"].partition(":")[0]) / "python3"
    else:
        python = Path(environment.command[0])

    prefixes = list(dict.fromkeys([python.parent.parent, python.resolve().parent.parent]))
    for site in reversed(Interpreter(python, prefixes).sites):
        for entry in sorted(os.listdir(site)):
            if match := re.fullmatch(r"([^-]+)-([^-]+).*\.(?:dist|egg)-info", entry):
                name, version = match.groups()
                yield name.lower(), version


def _list_import_roots(request: Request, folder: str, editable: list[Path]) -> list[str]:
    """Return folders of the project from which its modules are imported; the part's own come first."""
    names = set(request.files.copied)
    projects = sorted(dirname(name) for name in names if layout.MANIFESTS.get(basename(name)) == "python")
    projects = [project for project in projects if layout.is_source(f"{project}/a.py", "python")]

    # An editable install counts even without sources, because it may hold helpers for the tests.
    roots = [relpath(path, request.root) for path in editable if path.is_relative_to(request.root)]
    for project in (folder, *projects):
        candidates = (normpath(f"./{project}/{inner}") for inner in ("src", "lib", "python", "."))
        roots += [root for root in candidates if any(_list_modules(names, root))]

    # A folder with an __init__.py is a package, which is imported from the folder above.
    usable = [root for root in dict.fromkeys(roots) if root == folder or f"{root}/__init__.py" not in names]
    return sorted(usable, key=lambda root: not layout.is_inside(f"{root}/", folder))


def _list_modules(names: list[str] | set[str], root: str) -> Iterator[tuple[str, str]]:
    """Yield the outermost packages and modules in `root`, each as its path from `root` and its path in the project."""
    start = 0 if root == "." else len(root) + 1
    python_files = (name for name in names if name.endswith(".py"))
    relative_names = {name[start:] for name in python_files if layout.is_inside(name, root)}
    for name in sorted(relative_names):
        if re.fullmatch(r"(?:\w+/){0,3}\w+\.py", name) and layout.is_source(name, "python"):
            parts = name.split("/")
            packages = ("/".join(parts[:depth]) for depth in range(1, len(parts)))
            top = next((package for package in packages if f"{package}/__init__.py" in relative_names), name)
            yield top, normpath(f"{root}/{top}")


def _list_copies(site: Path, name: str) -> Iterator[Path]:
    """Yield the installed and vendored copies of one of the project's modules."""
    for folder in (site, *_list_vendor_folders(site)):
        copy = folder / name
        if copy.exists():
            yield copy
            yield from copy.parent.glob(f"__pycache__/{copy.stem}.*.pyc")


@cache
def _list_vendor_folders(site: Path) -> list[Path]:
    return [folder for name in _VENDOR_FOLDERS for folder in site.glob(f"*/{name}")]


def _list_built_files(request: Request, python: Interpreter, modules: dict[str, str]) -> Iterator[tuple[str, str]]:
    """Yield the extensions and generated modules that the project lacks, from an installed copy or ignored files."""
    copied = set(request.files.copied)
    installed = [(site / name, path) for site in python.sites for name, path in modules.items()]
    in_place = [(request.root / path, path) for path in modules.values()]
    for package, path in installed + in_place:
        if not package.is_dir() or package.is_symlink():
            continue
        for file in sorted(package.rglob("*")):
            name = f"{path}/{file.relative_to(package)}"
            if name not in copied and not file.is_symlink() and is_built(file):
                yield name, str(file)

    # Ignored files may also be next to the packages instead of inside them.
    roots = {dirname(path) for path in modules.values()}
    for name in request.files.ignored:
        file = request.root / name
        if dirname(name) in roots and not file.is_symlink() and is_built(file):
            yield name, str(file)


def list_doctest_modules(request: Request, folder: str, environment: Environment) -> Iterator[str]:
    """Yield the names of the part's modules that have doctest examples."""
    import_path = environment.variables["PYTHONPATH"].split(":")
    roots = [relpath(path, f"{HOME}/{PROJECT}") for path in import_path if HOME in path]

    for name in request.files.copied:
        is_own = layout.is_inside(name, folder) and layout.is_source(relpath(name, folder), "python")
        roots_above = [root for root in roots if layout.is_inside(name, root)]
        if not is_own or not roots_above:
            continue

        path = relpath(name, max(roots_above, key=len))
        module = path.removesuffix(".py").removesuffix("/__init__").replace("/", ".")
        is_importable = re.fullmatch(r"[\w.]+(?<!__main__)", module)
        if is_importable and b">>> " in (request.root / name).read_bytes():
            yield module
