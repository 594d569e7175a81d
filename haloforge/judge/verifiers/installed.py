"""Describes what is installed on this machine for answers and tests to use: compilers, headers, libraries, packages."""

from __future__ import annotations

import os
import site
import sys
from collections.abc import Iterable, Mapping, Sequence
from glob import glob
from typing import Any

from haloforge.core.records import Task
from haloforge.judge.kinds import group_by_kind
from haloforge.judge.languages import LANGUAGES
from haloforge.judge.languages.python.libraries import Libraries
from haloforge.judge.provenance.stamps import stamp_files
from haloforge.judge.verifiers.base import Verifier
from haloforge.judge.verifiers.builds import list_search_path
from haloforge.judge.verifiers.builds.own_languages import OwnLanguage, parse_languages

LIBRARIES = "libraries"
"""The key of the stamps in a machine's description. They differ between machines that have the same packages."""
_PACKAGE_DATABASES = ("/var/lib/dpkg/status", "/usr/lib/sysimage/rpm/rpmdb.sqlite", "/var/lib/pacman/local")
"""They change with everything that the system's package manager installs, so its folders need not be entered."""
_SYSTEM_FOLDERS = ("/usr/lib", "/usr/lib64", "/usr/lib/*-linux-gnu", "/usr/local/lib*")
_PYTHON_FOLDERS = ("/usr/lib/python3*/*-packages", "/usr/local/lib/python3*/*-packages")


def describe_machine(verifier: Verifier) -> dict[str, Any] | None:
    """Return all that can change the verifier's verdicts on this machine. None: it is unknown, so nothing is cached."""
    fingerprint = verifier.fingerprint()
    if fingerprint is None:
        return None
    return fingerprint | {LIBRARIES: stamp_libraries(verifier.created_with[1])}


def stamp_libraries(arguments: Mapping[str, Any], leave_out: tuple[str, ...] = ()) -> dict[str, str]:
    """Return a stamp for each kind of library that a verifier with these arguments shows to its sandboxes.

    Args:
        leave_out: the beginnings of paths that do not count, because the command itself writes them.
    """
    python_folders = [*_expand(_PYTHON_FOLDERS), *site.getsitepackages([sys.base_prefix])]
    stamps = {
        "system": stamp_files([*_PACKAGE_DATABASES, *_expand(_SYSTEM_FOLDERS)], depth=1),
        "headers": stamp_files(["/usr/local/include", "/usr/include"]),
        "python": stamp_files(python_folders, depth=1),  # the name of a package's .dist-info has its version
    }
    for language in LANGUAGES.values():
        if language.library_folders:
            folders = [*list_search_path(language.library_variable), *language.library_folders]
            stamps[language.name] = stamp_files(folders)

    if mounts := _collect(arguments, "mounts"):
        stamps["mounts"] = stamp_files(mounts, leave_out=leave_out)
    names = _collect(arguments, "python_packages")
    environments = _collect(arguments, "python")
    if environments:
        stamps["environment"] = " ".join(stamp_python_libraries((), environment) for environment in environments)
    elif names:
        stamps["python_packages"] = stamp_python_libraries(names, None)
    for name, own_language in _collect_languages(arguments).items():
        stamps[f"language {name}"] = own_language.stamp(leave_out)
    return stamps


def stamp_python_libraries(packages: Sequence[str], environment: str | None) -> str:
    return Libraries(tuple(packages), environment).stamp()


def digest_environments(tasks: Iterable[Task]) -> list[str]:
    """Return the digests of the environments that tasks bring along, as they are now."""
    groups = group_by_kind(tasks)
    return sorted(digest for kind, own_tasks in groups.items() for digest in kind.digest_environments(own_tasks))


def _collect(arguments: Mapping[str, Any], name: str) -> list[str]:
    """Return the values of a verifier's argument that is a list, together with those of its stages."""
    given = arguments.get(name) or ()
    values = [given] if isinstance(given, str) else [os.fspath(value) for value in given]
    for stage in arguments.get("stages") or ():
        if isinstance(stage, Mapping):
            values += _collect(stage.get("args") or {}, name)
    return values


def _collect_languages(arguments: Mapping[str, Any]) -> dict[str, OwnLanguage]:
    languages = parse_languages(arguments.get("languages"))
    for stage in arguments.get("stages") or ():
        if isinstance(stage, Mapping):
            languages |= _collect_languages(stage.get("args") or {})
    return languages


def _expand(patterns: Iterable[str]) -> list[str]:
    return [path for pattern in patterns for path in sorted(glob(pattern))]
