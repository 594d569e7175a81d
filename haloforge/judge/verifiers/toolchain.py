"""Finds this machine's compilers and other tools, the folders that sandboxes must mount for them, and their versions.

A tool may be installed outside the folders that every sandbox sees, as rustup's are in the home directory. Then only
the tool's own folders are mounted, read-only, and not their parent: ~/.local, for example, may contain anything. The
`locator` function of the tool's KnownTool record finds these folders.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import stat
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import cache
from itertools import chain
from pathlib import Path
from typing import Any

from haloforge.core import paths
from haloforge.core.errors import MissingTool, RunStopped
from haloforge.core.tools import run_tool
from haloforge.judge import sandbox
from haloforge.judge.languages import TOOLS
from haloforge.judge.languages.record import KnownTool
from haloforge.judge.sandbox.copies import SHARED_CACHE, find_closed_folder, make_readable_copy
from haloforge.judge.sandbox.zygotes import find_interpreter

_ALWAYS_MOUNTED = re.compile(r"/(?:usr|s?bin)(?:/|$)")
_KNOWN_TOOLS = {name: tool for name, (_, tool) in TOOLS.items()}
_KNOWN_TOOLS["ssh"] = KnownTool("ssh", debian="openssh-client", fedora="openssh-clients")


@dataclass(frozen=True, slots=True)
class Tool:
    """One tool on this node."""

    path: str
    """The tool's path inside a sandbox."""
    folders: tuple[str, ...] = ()
    """Folders and files that a sandbox must see for it, besides those that every sandbox sees."""


def is_visible(path: str) -> bool:
    """Whether every sandbox sees that file or folder."""
    return all(_ALWAYS_MOUNTED.match(spelling) for spelling in (os.path.normpath(path), os.path.realpath(path)))


@cache
def locate_tool(tool: str, path: str) -> Tool | None:
    """Return the tool at `path` with the folders that sandboxes need for it, or None if these are unknown."""
    if not is_visible(path):
        locate = load_tool_function(tool, "locator")
        if locate:
            return locate(path)

    # A symlink in /usr may point to a compiler elsewhere. The user must then add that folder to verifier.mounts.
    return Tool(path) if _ALWAYS_MOUNTED.match(os.path.normpath(path)) else None


def load_tool_function(tool: str, field: str) -> Any:
    """Return the function that the tool's record names in this field; None if it names none."""
    if tool not in TOOLS:
        return None
    language, record = TOOLS[tool]
    function_name = getattr(record, field)
    return language.load(function_name) if function_name else None


def find_python_tool(path: str) -> Tool | None:
    """Locate a program in a Python environment (venv, pyenv, uv or conda). Return None if it is not in one."""
    if Path(path).parent.name == "shims":  # a pyenv shim: ask pyenv for the real program
        pyenv = Path(path).parent.parent / "bin" / "pyenv"
        path = ask_tool(str(pyenv), "which", Path(path).name) or path

    program = Path(path).parent.resolve() / Path(path).name
    roots = (program.parent.parent, program.resolve().parent.parent)  # the second is for symlinks left by installers
    environment = next((root for root in roots if any(root.glob("lib/python3*/site-packages"))), None)
    if environment is None:
        return None

    python = environment / "bin" / "python3"
    if not python.exists() or Path.home().is_relative_to(environment):  # never mount the whole home directory
        return None

    mounts = {str(environment)}
    while python.is_symlink():  # follow the links to the environment's base interpreter
        python = Path(os.path.normpath(python.parent / os.readlink(python)))
        mounts.add(str(python.parent.parent))
    return Tool(str(program), tuple(sorted(folder for folder in mounts if not is_visible(folder))))


def make_tool(root: Path, program: str, parts: Iterable[str]) -> Tool:
    """Return the Tool for a program below `root`; sandboxes see the program and `parts`."""
    existing_paths = [str(root / part) for part in (program, *parts) if (root / part).exists()]
    return Tool(str(root / program), tuple(part for part in existing_paths if not is_visible(part)))


def ask_tool(*command: str) -> str:
    """Run a command and return its stdout, or "" if it fails."""
    environment = {name: value for name, value in os.environ.items() if name != "GOROOT"}
    environment["GOTOOLCHAIN"] = "local"  # Go must not download another release
    try:
        result = run_tool(command, limit_s=60, text=True, cwd="/", env=environment)
    except (OSError, RunStopped):
        return ""
    return result.stdout.strip() if result.returncode == 0 else ""


def find_tool_path(tool: str) -> str:
    """Return the path of `tool` inside a sandbox.

    Raises:
        MissingTool: it is absent, or sandboxes cannot be shown it; the message says what to do.
    """
    return _find_sandbox_tool(tool).path


def has_tool(tool: str) -> bool:
    return bool(find_installed_tool(tool))


def find_installed_tool(tool: str) -> str:
    """Return the path of `tool` on this node, even if sandboxes cannot read it, or "" if it is absent."""
    candidate = next(_list_candidates(tool), None)
    return candidate.path if candidate else ""


def list_tool_folders(tools: Iterable[str]) -> tuple[str, ...]:
    """List the extra folders that sandboxes need for these tools. Raises MissingTool as `find_tool_path` does."""
    return tuple(dict.fromkeys(folder for tool in tools for folder in _find_sandbox_tool(tool).folders))


def _find_sandbox_tool(tool: str) -> Tool:
    chosen = _choose_tool(tool)
    if chosen is None:
        elsewhere = shutil.which(tool)
        hint = f" ({elsewhere} is in a folder that the sandbox does not show)" if elsewhere else ""
        raise MissingTool(f"the verifier needs {tool}, absent on this node{hint}; {suggest_installation(tool)}")
    return chosen if is_readable(chosen) else _copy_tool(chosen)


def _choose_tool(tool: str) -> Tool | None:
    """Return the first candidate on PATH that sandboxes can read, else the first of all, which must be copied."""
    first = None
    for candidate in _list_candidates(tool):
        if is_readable(candidate):
            return candidate
        first = first or candidate
    return first


def _list_candidates(tool: str) -> Iterator[Tool]:
    """Yield every installation of `tool` that can be mounted in a sandbox, in the order of PATH."""
    if tool == "python":  # always the sandboxes' own interpreter, wherever it is installed
        yield Tool(find_interpreter()[0])
        return

    if os.path.isabs(tool):
        if shutil.which(tool):
            yield _locate_by_path(tool)
        return

    folders: Iterable[str] = os.environ.get("PATH", os.defpath).split(os.pathsep)
    list_usual_folders = load_tool_function(tool, "usual_folders")
    if list_usual_folders:  # PATH may lack them in a job or a service
        folders = chain(folders, list_usual_folders())

    for folder in folders:
        path = shutil.which(tool, path=folder)
        located = locate_tool(tool, path) if path else None
        if located:
            yield located


def _locate_by_path(path: str) -> Tool:
    """Return a program that the user has named. Sandboxes see its Python environment, or else only its own file."""
    if is_visible(path):
        return Tool(path)
    return find_python_tool(path) or Tool(path, tuple(dict.fromkeys((path, os.path.realpath(path)))))


def is_readable(tool: Tool) -> bool:
    """Return whether the sandbox user, who differs from ours if we are root, can read all that the tool needs."""
    if os.geteuid() != 0 or not tool.folders:
        return True
    has_closed_parent = any(find_closed_folder(os.path.dirname(path)) for path in tool.folders)
    if not all(_is_open(path) for path in tool.folders):
        return False
    return not (has_closed_parent and can_sandboxes_see_host())


def _is_open(path: str) -> bool:
    """Return whether other users may read the path, and enter or run it if it is a folder or a program."""
    mode = os.stat(path).st_mode
    required_bits = stat.S_IROTH
    if stat.S_ISDIR(mode) or mode & stat.S_IXUSR:
        required_bits |= stat.S_IXOTH
    return mode & required_bits == required_bits


def _copy_tool(tool: Tool) -> Tool:
    """Return the tool with its folders copied to where the sandbox user can read them."""
    root = os.path.commonpath([os.path.dirname(tool.path), *tool.folders])
    parts = [os.path.relpath(path, root) for path in tool.folders]
    copy = make_readable_copy(root, parts)

    program = os.path.relpath(tool.path, root)
    path = f"{copy}/{program}" if program in parts else tool.path
    return Tool(path, tuple(f"{copy}/{part}" for part in parts))


def can_sandboxes_see_host() -> bool:
    """Return whether sandboxes use the host's file system, so that their user needs access to all parent folders."""
    try:
        return sandbox.level() != sandbox.NS
    except MissingTool:
        return True


def find_sandbox_cache() -> Path:
    """Return the folder for this node's caches that sandboxes read.

    That is HALOFORGE_HOME/cache, or a world-readable folder if the sandbox user has no access to it.
    """
    home_cache = paths.home() / "cache"
    # Unlike `Path.exists`, `os.access` does not raise for a path in a folder that we may not enter.
    existing = next(path for path in (home_cache, *home_cache.parents) if os.access(path, os.F_OK))
    is_closed = os.geteuid() == 0 and find_closed_folder(str(existing)) and can_sandboxes_see_host()
    return SHARED_CACHE / "cache" if is_closed else home_cache


@cache
def read_version(path: str) -> str:
    """Return the first line of the tool's version output."""
    name = os.path.basename(path)
    if read := load_tool_function(name, "version_reader"):
        with contextlib.suppress(OSError, ValueError, KeyError):
            return read(path)

    flag = _KNOWN_TOOLS.get(name, KnownTool(name)).version_flag
    result = run_tool([path, flag], text=True)
    return (result.stdout or result.stderr).strip().partition("\n")[0]


def read_versions(tools: Iterable[str]) -> dict[str, str]:
    """Return tool → version for the tools that are installed."""
    path_by_tool = {}
    for tool in sorted(set(tools)):
        chosen = _choose_tool(tool)
        if chosen:
            path_by_tool[tool] = chosen.path

    with ThreadPoolExecutor(max_workers=4) as pool:  # the threads only wait for subprocesses
        versions = pool.map(read_version, path_by_tool.values())
        return dict(zip(path_by_tool, versions, strict=True))


@cache
def find_linker_flags(compiler: str) -> tuple[str, ...]:
    """Return the flags that link with mold, or () if mold is absent or the compiler does not support it.

    mold gets one thread and does not fork, because one verifier already runs per core, and sandboxes limit threads.
    A fork would also hide the linker's CPU time from all accounting.

    Linking is dynamic: static linking saves 1 ms per run but costs 40 ms per build (60 with GNU ld), so it would pay
    only beyond 40 test cases.
    """
    flags = ("-fuse-ld=mold", "-Wl,--threads=1,--no-fork")
    if not has_tool("mold"):
        return ()

    result = run_tool([compiler, *flags, "-Wl,--version"], text=True)
    return flags if result.returncode == 0 and result.stdout.startswith("mold") else ()


_LEGACY_C_PROGRAM = b"int main() { int *p = 1; return !p + abs(0) - 1; }\n"
"""C that old compilers accept with warnings: an integer assigned to a pointer, and an undeclared function."""
_CLANG_ERRORS = (
    "implicit-function-declaration",
    "implicit-int",
    "int-conversion",
    "incompatible-function-pointer-types",
    "incompatible-pointer-types",
)
_LENIENT_FLAGS = (("-fpermissive",), tuple(f"-Wno-error={name}" for name in _CLANG_ERRORS))
"""The flags for gcc, and those for clang."""


@cache
def find_lenient_flags(compiler: str) -> tuple[str, ...]:
    """Return the flags that make this C compiler accept what gcc before 14 and clang before 16 accept.

    With them an answer gets the same verdict on every machine. The result is () if no flags are needed, or none help.
    """

    def accepts(*flags: str) -> bool:
        argv = [compiler, "-std=gnu17", "-w", *flags, "-x", "c", "-fsyntax-only", "-"]
        return run_tool(argv, input=_LEGACY_C_PROGRAM).returncode == 0

    if not os.path.isfile(compiler) or accepts():
        return ()
    return next((flags for flags in _LENIENT_FLAGS if accepts(*flags)), ())


def suggest_installation(*tools: str) -> str:
    """Return advice for a node that lacks these tools, to follow a semicolon."""
    known = [_KNOWN_TOOLS[tool] for tool in tools if tool in _KNOWN_TOOLS]
    pages = [tool.page for tool in known if tool.page]
    packages_by_manager = {
        "apt-get": [tool.debian for tool in known],
        "dnf": [tool.fedora for tool in known],
    }

    for manager, names in packages_by_manager.items():
        packages = dict.fromkeys(" ".join(names).split())  # a tool may need several, and tools may share one
        if packages and shutil.which(manager):
            newer = f" (newer: {pages[0]})" if pages else ""
            return f"install it there: {manager} install {' '.join(packages)}{newer}"

    if pages:
        return f"install it there: {pages[0]}"
    return "install it there with that system's package manager"
