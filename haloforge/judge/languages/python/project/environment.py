"""What the sandbox must see of a project's Python, and which copies of the project it must not."""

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
from haloforge.judge.languages.python.project.command import choose_command
from haloforge.judge.languages.python.project.interpreter import Interpreter, find_interpreter, list_sites
from haloforge.judge.verifiers.projects import layout
from haloforge.judge.verifiers.projects.files import list_ignored
from haloforge.judge.verifiers.projects.request import Request
from haloforge.judge.verifiers.projects.stored import Environment
from haloforge.judge.verifiers.projects.workspace import PROJECT
from haloforge.judge.verifiers.projects.workspace_server import HOME
from haloforge.judge.verifiers.toolchain import is_visible

log = logging.getLogger("haloforge")

# No more is shown: a conda installation also holds other environments, and ~/.local holds anything.
_PARTS_OF_PREFIX = ("bin", "lib", "lib64", "include", "pyvenv.cfg")
_PARTS_OF_CONDA = ("share", "ssl")
_VENDOR_FOLDERS = ("_vendor", "vendor", "vendored", "_vendored", "extern", "externals")
_NO_NAMESPACES = ("tests", "build", "node_modules")
_GENERATED_NAME = re.compile(r"_*version_*\.py|.*_pb2(?:_grpc)?\.py|.*(?:parse|lex)tab\.py|.*\.so(?:\.[\d.]+)?")
_GENERATED_WORDS = re.compile(rb"(?im)^\W*(?:\w+ ){0,4}(?:auto-?)?generated (?:by|from|with|code)\b(?!.*startproject)")
_SETTINGS = re.compile(r"(?i)setting|secret|credential|conf|local|key|token|passw")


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
    editable = _list_editable_folders(python)
    roots = _list_import_roots(request, folder, editable)
    modules: dict[str, str] = {}
    for root in reversed(roots):
        modules.update(_list_modules(request.files.copied, root))

    siblings = list(_list_siblings(request, python, editable, modules))
    shown = _list_shown_paths(python, siblings)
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
    return Environment(command, variables, shown, sorted([*hidden, *request.hide_project(shown)]), built, links)


def _require_packages(request: Request, python: Interpreter) -> None:
    for name in request.options.packages:
        if name not in sys.stdlib_module_names and not python.has(name):
            raise BadInput(
                f"--packages names {name}, which {python.path} lacks; install it there, or choose another by --python"
            )


def _list_editable_folders(python: Interpreter) -> list[Path]:
    """Return the folders that editable installs put on the path, apart from those in the environment's `lib`."""
    folders = [path for site in python.sites for path in _list_editable_roots(site)]
    libraries = [prefix / "lib" for prefix in python.prefixes]
    return [path for path in folders if not any(map(path.is_relative_to, libraries))]


def _list_siblings(
    request: Request, python: Interpreter, editable: list[Path], modules: dict[str, str]
) -> Iterator[Path]:
    """Yield the packages of other projects that are installed as editable."""
    for path in editable:
        is_in_project = path.is_relative_to(request.root) and not path.is_relative_to(python.prefixes[0])
        if is_in_project:
            continue
        for package in _list_packages_in(path):
            if package.relative_to(path).as_posix() not in modules and package != request.root:
                yield package


def _list_shown_paths(python: Interpreter, siblings: list[Path]) -> list[str]:
    """Return what the sandbox needs of the machine, and does not see anyway."""
    paths = [prefix / name for prefix in python.prefixes for name in _PARTS_OF_PREFIX]
    for prefix in python.prefixes:
        if (prefix / "conda-meta").exists():
            paths += [prefix / name for name in _PARTS_OF_CONDA]
    paths += siblings
    return [str(path) for path in paths if path.exists() and not is_visible(str(path))]


def _list_hidden_paths(python: Interpreter, siblings: list[Path], modules: dict[str, str]) -> set[str]:
    """Return the copies of the project, which hold the answers, and siblings' ignored files, which may hold secrets."""
    paths: list[Path] = []
    sites = list_sites([*python.prefixes, Path(sys.base_prefix), Path("/usr"), Path("/usr/local")])
    for site in dict.fromkeys(sites):
        for name in modules:
            paths += _list_copies(site, name)

    for sibling in siblings:
        ignored = [sibling / name for name in list_ignored(sibling)]
        paths += [path for path in ignored if not is_built(path)]

    return {str(path) for path in paths} | {str(path.resolve()) for path in paths}


def list_packages(environment: Environment) -> Iterator[tuple[str, str]]:
    """Yield the name and the version of each installed package."""
    if environment.command[0] == "/bin/sh":  # the owner's command, for which the Python leads the PATH
        python = Path(environment.variables["PATH"].partition(":")[0]) / "python3"
    else:
        python = Path(environment.command[0])

    prefixes = list(dict.fromkeys([python.parent.parent, python.resolve().parent.parent]))
    for site in reversed(Interpreter(python, prefixes, is_ours=False).sites):
        for entry in sorted(os.listdir(site)):
            if found := re.fullmatch(r"([^-]+)-([^-]+).*\.(?:dist|egg)-info", entry):
                name, version = found.groups()
                yield name.lower(), version


def _list_packages_in(folder: Path, depth: int = 3) -> Iterator[Path]:
    """Yield the outermost packages in `folder`, including those inside namespace packages."""
    if not depth or not os.access(folder, os.R_OK):
        return

    for inner in sorted(folder.iterdir()):
        is_importable = inner.is_dir() and inner.name.isidentifier() and inner.name not in _NO_NAMESPACES
        if not is_importable:
            continue
        is_other_project = any((inner / sign).exists() for sign in ("pyvenv.cfg", *layout.MANIFESTS))
        if (inner / "__init__.py").exists():
            yield inner
        elif not is_other_project:
            yield from _list_packages_in(inner, depth - 1)


def _list_editable_roots(site: Path) -> Iterator[Path]:
    """Yield folders that editable installs put on the path."""
    for file in sorted(site.glob("*.pth")):
        lines = file.read_text(errors="replace").splitlines()
        yield from (Path(line).resolve() for line in lines if line.startswith("/") and os.path.isdir(line))
    for file in sorted(site.glob("__editable__*finder.py")):
        mapping = "".join(re.findall(r"(?m)^MAPPING\b.*", file.read_text(errors="replace")))
        yield from (Path(path).resolve().parent for path in re.findall(r"'\w+': '(/[^']+)'", mapping))


def _list_import_roots(request: Request, folder: str, editable: list[Path]) -> list[str]:
    """Return folders of the project from which its modules are imported; the part's own come first."""
    names = set(request.files.copied)
    projects = sorted(dirname(name) for name in names if layout.MANIFESTS.get(basename(name)) == "python")
    projects = [project for project in projects if layout.is_source(f"{project}/a.py", "python")]

    # An installed one counts even without sources: it may hold helpers for the tests.
    roots = [relpath(path, request.root) for path in editable if path.is_relative_to(request.root)]
    for project in (folder, *projects):
        usual = (normpath(f"./{project}/{inner}") for inner in ("src", "lib", "python", "."))
        roots += [root for root in usual if any(_list_modules(names, root))]

    # A folder with an __init__.py is a package, which is imported from the folder above.
    usable = [root for root in dict.fromkeys(roots) if root == folder or f"{root}/__init__.py" not in names]
    return sorted(usable, key=lambda root: not layout.is_inside(f"{root}/", folder))


def _list_modules(names: list[str] | set[str], root: str) -> Iterator[tuple[str, str]]:
    """Yield the outermost packages and modules in a folder: their path from there, and in the project."""
    start = 0 if root == "." else len(root) + 1
    inner = {name[start:] for name in names if name.endswith(".py") and layout.is_inside(name, root)}
    for name in sorted(inner):
        if re.fullmatch(r"(?:\w+/){0,3}\w+\.py", name) and layout.is_source(name, "python"):
            steps = name.split("/")
            packages = ("/".join(steps[:depth]) for depth in range(1, len(steps)))
            top = next((package for package in packages if f"{package}/__init__.py" in inner), name)
            yield top, normpath(f"{root}/{top}")


def _list_copies(site: Path, name: str) -> Iterator[Path]:
    """Yield the installed and vendored copies of one of the project's modules."""
    for folder in (site, *_list_vendor_folders(site)):
        if (copy := folder / name).exists():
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

    # Others stand beside the packages, not in them.
    roots = {dirname(path) for path in modules.values()}
    for name in request.files.ignored:
        file = request.root / name
        if dirname(name) in roots and not file.is_symlink() and is_built(file):
            yield name, str(file)


def is_built(file: Path) -> bool:
    """Whether a file is an extension or a generated module. Other ignored modules may hold secrets."""
    if not file.is_file():
        return False
    if _GENERATED_NAME.fullmatch(file.name):
        return True
    is_candidate = file.suffix == ".py" and not _SETTINGS.search(file.name)
    return is_candidate and bool(_GENERATED_WORDS.search(file.read_bytes()[:600]))


def list_doctest_modules(request: Request, folder: str, environment: Environment) -> Iterator[str]:
    """Yield the names of the part's modules that have examples."""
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
