"""The Python of a project: which one, what the sandbox must see of it, and which copies of the project it must not.

Poetry, PDM, Pipenv and Hatch are asked for its environment, which they may keep anywhere. The command that runs its
tests is chosen here too, where its owner names none.
"""

from __future__ import annotations

import logging
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from posixpath import basename, dirname, normpath, relpath

from haloforge.core.errors import BadInput, RunStopped
from haloforge.core.tools import run_tool
from haloforge.judge.languages.python.project.suite import INSIDE
from haloforge.judge.verifiers.projects import layout
from haloforge.judge.verifiers.projects.files import list_ignored
from haloforge.judge.verifiers.projects.request import Request
from haloforge.judge.verifiers.projects.stored import Environment
from haloforge.judge.verifiers.projects.workspace import PROJECT
from haloforge.judge.verifiers.projects.workspace_server import HOME
from haloforge.judge.verifiers.toolchain import find_python_tool, is_visible

log = logging.getLogger("haloforge")

_PARTS_OF_PREFIX, _PARTS_OF_CONDA = ("bin", "lib", "lib64", "include", "pyvenv.cfg"), ("share", "ssl")
"""No more is shown: a conda installation also holds other environments, and ~/.local holds anything."""
_SITES = ("lib*/python3*/*-packages", "lib*/pypy3*/site-packages")
_SEES_SYSTEM = re.compile(r"(?i)system-site-packages\s*=\s*true")
_VENDOR_FOLDERS = ("_vendor", "vendor", "vendored", "_vendored", "extern", "externals")
_NO_NAMESPACES = ("tests", "build", "node_modules")
_GENERATED_NAME = re.compile(r"_*version_*\.py|.*_pb2(?:_grpc)?\.py|.*(?:parse|lex)tab\.py|.*\.so(?:\.[\d.]+)?")
_GENERATED_WORDS = re.compile(rb"(?im)^\W*(?:\w+ ){0,4}(?:auto-?)?generated (?:by|from|with|code)\b(?!.*startproject)")
_SETTINGS = re.compile(r"(?i)setting|secret|credential|conf|local|key|token|passw")
ANSWER_S = 120.0
_MANAGERS = (
    (("poetry", "env", "info", "--path"), "poetry.lock", "[tool.poetry"),
    (("pdm", "info", "--python"), ".pdm-python", None),
    (("pipenv", "--venv"), "Pipfile", None),
    (("hatch", "env", "find"), "hatch.toml", "[tool.hatch.envs"),
)
"""The command, and the file or the words in pyproject.toml that show a project to be the tool's."""
DJANGO_VARIABLE = "DJANGO_SETTINGS_MODULE"
_PYTEST_CONFIGS = ("pytest.ini", "pyproject.toml", "setup.cfg", "tox.ini")
_NAMES_SETTINGS = re.compile(
    rf"""(?:{DJANGO_VARIABLE}["']?\]?\s*[=,:]|--settings[= ]|--ds[= ])\s*["']?([A-Za-z_][\w.]*)"""
)
_DEFINES_TEST_CASE = re.compile(r"(?m)^class \w+\(.*TestCase\b")
_SETTINGS_FILE = re.compile(r"(?:\w+/)*(?:test\w*/(?:\w+/)?settings|test_?settings|settings/test\w*)\.py")


@dataclass(frozen=True)
class Interpreter:
    path: Path
    prefixes: list[Path]
    """The interpreter's environment, and the installations that the environment was made of."""
    is_ours: bool
    """Whether this is haloforge's own Python, used because no other was found."""

    @property
    def sites(self) -> list[Path]:
        """The folders whose packages it imports."""
        config = self.prefixes[0] / "pyvenv.cfg"
        if config.exists() and not _SEES_SYSTEM.search(config.read_text(errors="replace")):
            return _list_sites(self.prefixes[:1])
        return _list_sites([*self.prefixes, *([Path("/usr/local")] if Path("/usr") in self.prefixes else [])])

    def has(self, package: str) -> bool:
        name = re.sub(r"[-_.]+", "[-_.]", re.escape(package).replace("\\", ""))
        wanted = re.compile(rf"{name}(?:\.py|-.*\.(?:dist|egg)-info|\..*\.so)?", re.I)
        return any(wanted.fullmatch(entry) for site in self.sites for entry in os.listdir(site))


def find_interpreter(request: Request, folder: str) -> Interpreter:
    """Return the named Python, else the project's, else the active one, else haloforge's own. Raises BadInput."""
    named = request.options.python
    if named:
        path = Path(shutil.which(named) or named).expanduser().absolute()
        path = path / "bin" / "python" if path.is_dir() else path
    else:
        found = (one / "bin" / "python" for one in _list_environments(request.root / folder, request.root))
        path = next(found, Path(sys.executable))
    if not os.access(path, os.X_OK):
        raise BadInput(f"{path} is no Python that can be run; make the environment again, or name another by --python")
    tool = find_python_tool(str(path))
    path = Path(tool.path) if tool else path
    prefixes = [path.parent.parent, *map(Path, tool.folders if tool else ()), path.resolve().parent.parent]
    if (config := prefixes[0] / "pyvenv.cfg").exists():
        homes = re.findall(r"(?m)^home\s*=\s*(/.*)$", config.read_text(errors="replace"))
        prefixes += [Path(home).parent for home in homes]
    prefixes = [one for one in dict.fromkeys(prefixes) if one != Path("/") and not Path.home().is_relative_to(one)]
    if not prefixes or not _list_sites(prefixes):
        raise BadInput(f"{path} belongs to no environment of Python 3; name one by --python")
    return Interpreter(path, prefixes, not named and prefixes[0].resolve() == Path(sys.prefix).resolve())


def _list_environments(folder: Path, root: Path) -> Iterator[Path]:
    """Yield candidate environments up to the repository's root, since a workspace's members share one."""
    top = next((above for above in (root, *root.parents) if (above / ".git").exists()), root)
    for here in (folder, *folder.parents):
        if here.is_relative_to(root) or (here.is_relative_to(top) and (here / "pyproject.toml").exists()):
            for one in (here / ".venv", here / "venv", here / ".pixi/envs/default", *sorted(here.iterdir())):
                if os.path.exists(one / "pyvenv.cfg") or os.path.exists(one / "conda-meta"):
                    yield one
            yield from list_managed_environments(here)
    yield from (Path(os.environ[name]) for name in ("VIRTUAL_ENV", "CONDA_PREFIX") if os.environ.get(name))


def _list_sites(prefixes: list[Path]) -> list[Path]:
    return [site for prefix in prefixes for pattern in _SITES for site in sorted(prefix.glob(pattern))]


def find_environment(request: Request, folder: str) -> Environment:
    """Return the environment for the Python tests in `folder`. Raises BadInput."""
    python = find_interpreter(request, folder)
    if python.is_ours:
        log.warning(
            "%s has no environment that could be found, so its tests run with haloforge's own Python; activate its "
            "environment, or name it by --python",
            request.root / folder,
        )
    wanted = [name for name in request.options.packages if name not in sys.stdlib_module_names]
    if lacking := [name for name in wanted if not python.has(name)]:
        raise BadInput(
            f"--packages names {lacking[0]}, which {python.path} lacks; install it there, or choose another by --python"
        )
    editable = [path for site in python.sites for path in _list_editable_roots(site)]
    editable = [path for path in editable if not any(path.is_relative_to(prefix / "lib") for prefix in python.prefixes)]
    roots = _list_import_roots(request, folder, editable)
    modules = dict(module for root in reversed(roots) for module in _list_modules(request.files.copied, root))
    siblings = [
        package
        for path in editable
        if not path.is_relative_to(request.root) or path.is_relative_to(python.prefixes[0])
        for package in _list_packages_in(path)
        if package.relative_to(path).as_posix() not in modules and package != request.root
    ]
    parts = [prefix / name for prefix in python.prefixes for name in _PARTS_OF_PREFIX]
    parts += [one / name for one in python.prefixes if (one / "conda-meta").exists() for name in _PARTS_OF_CONDA]
    shown = [str(path) for path in (*parts, *siblings) if path.exists() and not is_visible(str(path))]
    everywhere = _list_sites([*python.prefixes, Path(sys.base_prefix), Path("/usr"), Path("/usr/local")])
    copies = [copy for site in dict.fromkeys(everywhere) for name in modules for copy in _list_copies(site, name)]
    private = [one / name for one in siblings for name in list_ignored(one) if not is_built(one / name)]
    hidden = {name for path in (*copies, *private) for name in (str(path), str(path.resolve()))}
    paths = [normpath(f"{HOME}/{PROJECT}/{root}") for root in roots]
    command, variables = choose_command(request, folder, python)
    variables |= {"PATH": f"{python.path.parent}:/usr/local/bin:/usr/bin:/bin", **request.variables}
    variables["PYTHONPATH"] = ":".join(filter(None, [*paths, variables.get("PYTHONPATH")]))
    links = {}
    if request.options.test_command and python.prefixes[0].parent.is_relative_to(request.root):
        links[f"{PROJECT}/{python.prefixes[0].relative_to(request.root)}"] = str(python.prefixes[0])  # .venv/bin/pytest
    built = dict(_list_built_files(request, python, modules))
    return Environment(command, variables, shown, sorted([*hidden, *request.hide_project(shown)]), built, links)


def list_packages(environment: Environment) -> Iterator[tuple[str, str]]:
    folder = Path(environment.variables["PATH"].partition(":")[0])
    python = folder / "python3" if environment.command[0] == "/bin/sh" else Path(environment.command[0])
    prefixes = list(dict.fromkeys([python.parent.parent, python.resolve().parent.parent]))
    for site in reversed(Interpreter(python, prefixes, False).sites):
        for entry in sorted(os.listdir(site)):
            if found := re.fullmatch(r"([^-]+)-([^-]+).*\.(?:dist|egg)-info", entry):
                yield found[1].lower(), found[2]


def _list_packages_in(folder: Path, depth: int = 3) -> Iterator[Path]:
    """Yield the outermost packages in `folder`, including those inside namespace packages."""
    for inner in sorted(folder.iterdir()) if depth and os.access(folder, os.R_OK) else ():
        if inner.is_dir() and inner.name.isidentifier() and inner.name not in _NO_NAMESPACES:
            is_other = any((inner / sign).exists() for sign in ("pyvenv.cfg", *layout.MANIFESTS))
            if (inner / "__init__.py").exists():
                yield inner
            elif not is_other:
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
    projects = [one for one in projects if layout.is_source(f"{one}/a.py", "python")]
    # An installed one counts even without sources: it may hold helpers for the tests.
    roots = [relpath(path, request.root) for path in editable if path.is_relative_to(request.root)]
    for project in (folder, *projects):
        usual = (normpath(f"./{project}/{inner}") for inner in ("src", "lib", "python", "."))
        roots += [root for root in usual if any(_list_modules(names, root))]
    usable = [root for root in dict.fromkeys(roots) if root == folder or f"{root}/__init__.py" not in names]
    return sorted(usable, key=lambda root: not layout.is_inside(f"{root}/", folder))


def _list_modules(names: list[str] | set[str], root: str) -> Iterator[tuple[str, str]]:
    """Yield the outermost packages and modules in a folder: their path from there, and in the project."""
    start = 0 if root == "." else len(root) + 1
    inner = {name[start:] for name in names if name.endswith(".py") and layout.is_inside(name, root)}
    for name in sorted(inner):
        if re.fullmatch(r"(?:\w+/){0,3}\w+\.py", name) and layout.is_source(name, "python"):
            steps = name.split("/")
            packages = ("/".join(steps[:n]) for n in range(1, len(steps)))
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
    known = set(request.files.copied)
    places = [(site / name, path) for site in python.sites for name, path in modules.items()]
    for source, path in (*places, *((request.root / path, path) for path in modules.values())):
        for file in sorted(source.rglob("*")) if source.is_dir() and not source.is_symlink() else ():
            name = f"{path}/{file.relative_to(source)}"
            if name not in known and not file.is_symlink() and is_built(file):
                yield name, str(file)
    for name in request.files.ignored:
        file = request.root / name
        if dirname(name) in {dirname(path) for path in modules.values()} and not file.is_symlink() and is_built(file):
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
    roots = [
        relpath(path, f"{HOME}/{PROJECT}") for path in environment.variables["PYTHONPATH"].split(":") if HOME in path
    ]
    for name in request.files.copied:
        root = max((root for root in roots if layout.is_inside(name, root)), key=len, default="")
        module = relpath(name, root).removesuffix(".py").removesuffix("/__init__").replace("/", ".") if root else "-"
        is_own = layout.is_inside(name, folder) and layout.is_source(relpath(name, folder), "python")
        if is_own and re.fullmatch(r"[\w.]+(?<!__main__)", module) and b">>> " in (request.root / name).read_bytes():
            yield module


def list_managed_environments(folder: Path) -> Iterator[Path]:
    """Yield the managers' existing environments. The active one, often haloforge's own, is hidden from the tools."""
    manifest = folder / "pyproject.toml"
    text = manifest.read_text(errors="replace") if manifest.is_file() else ""
    variables = {name: value for name, value in os.environ.items() if name not in ("VIRTUAL_ENV", "CONDA_PREFIX")}
    for command, file, words in _MANAGERS:
        if not ((folder / file).exists() or (words and words in text)) or not shutil.which(command[0]):
            continue
        try:
            result = run_tool(command, ANSWER_S, cwd=folder, env=variables, stdin=subprocess.DEVNULL)
        except (OSError, RunStopped) as e:
            log.warning("%s does not tell the environment of %s: %s", command[0], folder, e)
            continue
        for path in map(Path, os.fsdecode(result.stdout).splitlines()):
            prefix = path.parent.parent if path.parent.name == "bin" else path
            if path.is_absolute() and (prefix / "pyvenv.cfg").exists():
                yield prefix


def choose_command(request: Request, folder: str, interpreter: Interpreter) -> tuple[list[str], dict[str, str]]:
    """Return the test command and the environment variables that it needs. Raises BadInput."""
    python = str(interpreter.path)
    has = interpreter.has
    names = [relpath(name, folder) for name in request.files.copied if layout.is_inside(name, folder)]

    def read(*wanted: str) -> str:
        files = (request.root / folder / name for name in wanted if name in names)
        return "\n".join(file.read_text(errors="replace") for file in files if file.is_file())

    settings = _find_django_settings(names, read) if has("django") else ""
    variables = {DJANGO_VARIABLE: settings} if settings and DJANGO_VARIABLE not in read(*_PYTEST_CONFIGS) else {}
    if request.options.test_command:
        return ["/bin/sh", "-c", request.translate(request.options.test_command)], {}
    tests = [name for name in names if layout.is_test_file(name) and name.endswith(".py")]
    only = relpath(request.only, folder)
    near = [name for name in tests if only != "." and layout.is_inside(name, only)]
    if not tests and "python_files" not in read(*_PYTEST_CONFIGS):  # as unittest finds them, through an __init__.py
        near = [name for name in names if name.endswith(".py") and layout.belongs_to_tests(name)]
        near = [name for name in near if _DEFINES_TEST_CASE.search(read(name))]
    sets_up_django = has("pytest_django") or "django" in read(*(n for n in names if basename(n) == "conftest.py"))
    settings = request.options.variables.get(DJANGO_VARIABLE, settings)
    if has("django") and not (has("pytest") and sets_up_django):
        if script := next((name for name in ("runtests.py", "tests/runtests.py") if "django" in read(name)), ""):
            return [python, script], {}
        if settings:
            start = ["manage.py"] if "manage.py" in names else ["-m", "django"]
            return [python, *start, "test", "--noinput", f"--settings={settings}"], {}
    if has("pytest"):
        chosen = [only] if near and tests else near
        return [python, "-m", "pytest", *chosen], variables if has("pytest_django") else {}
    if "TestCase" not in read(*tests) and re.search(r"(?m)^(?:async )?def test|^import pytest", read(*tests)):
        raise BadInput(f"its tests are for pytest, which {python} lacks; install it there, or name another by --python")
    return [python, "-m", f"{INSIDE}.with_unittest", *(near or tests)], {}


def _find_django_settings(names: list[str], read: Callable[..., str]) -> str:
    """Return the settings module that the project's scripts name, else one found among its tests."""
    for name in (*_PYTEST_CONFIGS, "Makefile", "noxfile.py", "manage.py"):
        if found := _NAMES_SETTINGS.search(read(name)):
            return found[1]
    files = [name for name in names if _SETTINGS_FILE.fullmatch(name) and "INSTALLED_APPS" in read(name)]
    return min(files, key=len, default="").removesuffix(".py").replace("/", ".")
