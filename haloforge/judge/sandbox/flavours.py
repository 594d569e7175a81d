"""The Python modules that a sandbox preloads, and the packages that it mounts.

Runs only in the owner, the process that opens sandboxes. The zygote just gets names and paths.
"""

from __future__ import annotations

import importlib.metadata
import importlib.util
import os
import sys
from collections.abc import Iterable
from dataclasses import dataclass

from haloforge.core.errors import MissingTool


@dataclass(frozen=True, slots=True)
class UserPython:
    """The Python of a user's environment, which runs in place of haloforge's own."""

    interpreter: str
    version: tuple[int, ...]
    mounts: tuple[str, ...]
    """The environment's folders, and the packages of `editable`."""
    sites: tuple[str, ...]
    """The folders that go on the import path."""
    editable: tuple[tuple[str, str], ...]
    """The name and the path of each package or module that lies elsewhere."""
    hidden: tuple[str, ...]
    """Paths inside the mounts that the sandbox must not see."""


@dataclass(frozen=True, slots=True)
class Flavour:
    """A preloaded Python, whose functions `Sandbox.call` runs. Sandboxes with equal flavours share zygotes."""

    modules: tuple[str, ...] = ()
    """Imported once, before the sandbox's root is built. For haloforge's modules no package `__init__` runs, and later
    imports from haloforge fail. Other mounted packages can still be imported later."""
    packages: tuple[str, ...] = ()
    """Folders and files of a site-packages folder (`packages` finds them), shown read-only and importable."""
    python: UserPython | None = None

    def __post_init__(self) -> None:
        for path in self.packages:
            if not os.path.isabs(path) or os.path.normpath(path) != path:
                raise ValueError(
                    f"{path!r} is not an absolute path; sandbox.packages(names) finds the paths of packages"
                )


def packages(names: Iterable[str]) -> tuple[str, ...]:
    """Return the paths to mount so that `names` and their requirements can be imported in a sandbox.

    Args:
        names: distribution names (as pip knows them) or module names.

    Raises:
        MissingTool: one of them, or a requirement, is not installed for this Python, or not as files of its own.
    """
    package_paths: set[str] = set()
    visited: set[str] = set()
    pending = [(name, "") for name in names]
    while pending:
        name, required_by = pending.pop()
        if name in visited or name in sys.stdlib_module_names:
            continue
        visited.add(name)
        distribution = _distribution(name, required_by)
        paths = _paths(distribution)
        if not paths:
            raise MissingTool(
                f"the package {name!r} has no files of its own in site-packages (an editable install?): a sandbox "
                f"cannot show it; install it as a wheel: {sys.executable} -m pip install {name}"
            )
        package_paths.update(paths)
        pending += [(requirement, name) for requirement in _requirements(distribution)]
    return tuple(sorted(package_paths))


def modules(names: Iterable[str]) -> tuple[str, ...]:
    """Return the import names of distributions or modules: PyYAML is yaml. Raises MissingTool."""
    import_names: list[str] = []
    for name in names:
        if name.isidentifier() and importlib.util.find_spec(name):
            import_names.append(name)
            continue
        for path in sorted(_paths(_distribution(name, required_by=""))):
            module = os.path.basename(path).removesuffix(".py")
            if module.isidentifier() and not module.startswith("_"):
                import_names.append(module)
    return tuple(dict.fromkeys(import_names))


def _distribution(name: str, required_by: str) -> importlib.metadata.Distribution:
    try:
        return importlib.metadata.distribution(name)
    except importlib.metadata.PackageNotFoundError:
        owners = importlib.metadata.packages_distributions().get(name)
    if owners:
        return importlib.metadata.distribution(owners[0])
    needed = f" (which {required_by!r} requires)" if required_by else ""
    raise MissingTool(
        f"the Python package {name!r}{needed} is not installed for {sys.executable}; "
        f"install it on every node: {sys.executable} -m pip install {name}"
    )


def _paths(distribution: importlib.metadata.Distribution) -> set[str]:
    """Return a distribution's top-level entries in site-packages, without scripts, .pth files and caches."""
    entries = {file.parts[0] for file in distribution.files or ()} - {"..", "__pycache__"}
    entries = {entry for entry in entries if not entry.endswith(".pth")}
    if not any(map(_holds_code, entries)):
        return set()
    return {os.path.realpath(str(distribution.locate_file(entry))) for entry in entries}


def _holds_code(entry: str) -> bool:
    return not entry.endswith((".dist-info", ".egg-info")) and "__editable__" not in entry


def _requirements(distribution: importlib.metadata.Distribution) -> list[str]:
    from packaging.requirements import Requirement

    requirements = map(Requirement, distribution.requires or ())
    return [
        requirement.name
        for requirement in requirements
        if requirement.marker is None or requirement.marker.evaluate({"extra": ""})
    ]
