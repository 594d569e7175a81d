"""A folder's layout: its project root, its "parts" (subprojects with their own tests), and their languages.

The members of a workspace are those that the manifests of uv, npm, yarn and pnpm name.
"""

from __future__ import annotations

import json
import re
import tomllib
from collections import Counter
from collections.abc import Collection, Iterator
from pathlib import Path, PurePosixPath
from posixpath import basename, dirname, splitext
from typing import Any

import yaml

from haloforge.core.errors import BadInput
from haloforge.core.texts import read_text
from haloforge.judge.languages import MINED, get_title, list_family

SUFFIXES = {name: tuple(mining.grammar.parsers) for name, mining in MINED.items()}
MANIFESTS = {file: name for name, mining in reversed(MINED.items()) for file in mining.manifests}
"""Manifest file name → the first language that uses it. The sources decide within a family, such as JS and TS."""
OTHER_LANGUAGES = {
    ".c": "C", ".cc": "C++", ".cpp": "C++", ".cs": "C#", ".dart": "Dart", ".ex": "Elixir", ".hs": "Haskell",
    ".java": "Java", ".jl": "Julia", ".kt": "Kotlin", ".lua": "Lua", ".php": "PHP", ".R": "R", ".rb": "Ruby",
    ".scala": "Scala", ".swift": "Swift", ".zig": "Zig",
}  # fmt: skip
_OTHER_MANIFESTS = ("CMakeLists.txt", "pom.xml", "build.gradle", "build.gradle.kts", "Gemfile")
_PYTHON_APP_MARKERS = ("requirements.txt", "manage.py", "Pipfile")
_AUXILIARY_FOLDER = r"(?:tests?|testdata|docs?|examples?|benches|benchmarks?|fuzz|migrations|_?vendor|third_party)"
_IN_AUXILIARY_FOLDER = re.compile(rf"(?:^|/){_AUXILIARY_FOLDER}/")
_TEST_FILE_PATTERNS = [mining.test_files for mining in MINED.values() if mining.test_files]
_TEST_FILE = re.compile(rf"(?:.*/)?(?:{'|'.join(_TEST_FILE_PATTERNS)})")
_TEST_SUPPORT_PATH = re.compile(r"(?:^|/)(?:(?:tests?|testdata|spec|__tests__|__snapshots__)/|conftest\.py$)")
_NO_SOURCE = {
    name: re.compile(rf"(?:.*/)?(?:{_AUXILIARY_FOLDER}/.*|{mining.other_files})") for name, mining in MINED.items()
}
_PARSERS: dict[str, Any] = {".toml": tomllib.loads, ".json": json.loads, ".yaml": yaml.safe_load}


def find_root(folder: Path) -> Path:
    """Return the root of the project that has this folder as a package or workspace member, else the folder."""
    if (folder / "Cargo.toml").exists():
        return _find_cargo_workspace(folder) or folder
    if (folder / ".git").exists():
        return folder
    if _has_manifest(folder):
        return find_workspace(folder) or folder

    # A folder of Rust or Go sources belongs to the nearest manifest above it.
    for pattern, manifest in (("*.rs", "Cargo.toml"), ("*.go", "go.mod")):
        if any(folder.glob(pattern)):
            for parent in folder.parents:
                if (parent / manifest).exists():
                    return find_root(parent)

    # A Python package lies beside its manifest, or in src/.
    top = next(parent for parent in (folder, *folder.parents) if not (parent / "__init__.py").exists())
    if top.name == "src":
        top = top.parent
    return top if _has_manifest(top) else folder


def _has_manifest(folder: Path) -> bool:
    return any((folder / name).exists() for name in MANIFESTS)


def _find_cargo_workspace(folder: Path) -> Path | None:
    for parent in (folder, *folder.parents):
        manifest = parent / "Cargo.toml"
        if manifest.exists() and re.search(rb"^\[workspace[].]", manifest.read_bytes(), re.M):
            return parent
    return None


def find_parts(names: Collection[str], members: Collection[str] = ()) -> list[tuple[str, str]]:
    """Return (folder, language) of each part. A part includes nested ones of the same language, except in Go.

    Args:
        names: the paths of the project's files.
        members: the manifests of a workspace's members. A member with tests is a part of its own.
    """
    candidates = set()
    for name in names:
        if basename(name) in MANIFESTS and not _IN_AUXILIARY_FOLDER.search(name):
            candidates |= {(dirname(name) or ".", language) for language in _choose_language(name, names)}

    with_manifest = {language for _, language in candidates}
    for language in {"python", "go"} - with_manifest:
        candidates |= {(folder, language) for folder in _find_folders_without_manifest(names, language)}

    parts = set()
    for folder, language in candidates:
        is_nested = any((str(parent), language) in candidates for parent in PurePosixPath(folder).parents)
        if language == "go" or not is_nested:
            parts.add((folder, language))
    return sorted(_add_members(parts, names, members))


def _find_folders_without_manifest(names: Collection[str], language: str) -> list[str]:
    """Return the folders of a language's parts if it is the project's main language, or has sources and tests."""
    tests = [name for name in names if is_test_file(name) and name.endswith(SUFFIXES[language])]
    is_main = any(title == get_title(language) for title, _ in count_languages(names).most_common(1))
    has_tested_sources = tests and any(is_source(name, language) for name in names)
    if not is_main and not has_tested_sources:
        return []
    if language != "python":
        return ["."]

    apps = {dirname(name) or "." for name in names if basename(name) in _PYTHON_APP_MARKERS}
    tested_apps = [app for app in apps if any(is_inside(test, app) for test in tests)]
    # A folder such as docs/ has requirements too, but no file in it would count as a source.
    return [app for app in tested_apps if is_source(f"{app}/a.py", language)] or ["."]


def _add_members(parts: set[tuple[str, str]], names: Collection[str], members: Collection[str]) -> set[tuple[str, str]]:
    """Add members with tests as parts. The top folder stays a part only if it has other tests."""

    def list_tests(language: str) -> list[str]:
        suffixes = tuple(suffix for relative in list_family(language) for suffix in SUFFIXES.get(relative, ()))
        return [name for name in names if name.endswith(suffixes) and belongs_to_tests(name)]

    tested_members = set()
    for manifest in members:
        if manifest not in names:
            continue
        folder = dirname(manifest)
        for language in _choose_language(manifest, names):
            if any(is_inside(test, folder) for test in list_tests(language)):
                tested_members.add((folder, language))

    def members_have_all_tests(language: str) -> bool:
        folders = [member for member, other in tested_members if other in list_family(language)]
        if not folders:
            return False
        return all(any(is_inside(test, member) for member in folders) for test in list_tests(language))

    without_own_tests = {
        (folder, language) for folder, language in parts if folder == "." and members_have_all_tests(language)
    }
    return tested_members | (parts - without_own_tests)


def _choose_language(manifest: str, names: Collection[str]) -> list[str]:
    """List the manifest's language. If several share it, take the one with the most source files, if any."""
    candidates = [name for name, mining in MINED.items() if basename(manifest) in mining.manifests]
    if len(candidates) == 1:
        return candidates

    folder = dirname(manifest) or "."
    paths = [name.removeprefix(f"{folder}/") for name in names if is_inside(name, folder)]
    counts = Counter(language for path in paths for language in candidates if is_source(path, language))
    return [language for language, _ in counts.most_common(1)]


def list_other_parts(names: Collection[str]) -> Iterator[str]:
    """Yield a label for each of the folders with a project in a language that is not mined."""
    manifests = [name for name in names if basename(name) in _OTHER_MANIFESTS and not _IN_AUXILIARY_FOLDER.search(name)]
    folders = {dirname(manifest) for manifest in manifests}

    for folder in sorted(folders):
        is_nested = any(is_inside(folder, other or ".") for other in folders - {folder})
        if is_nested:
            continue
        counts = count_languages([name for name in names if is_inside(name, folder or ".")])
        languages = [title for title, _ in counts.most_common() if title in OTHER_LANGUAGES.values()]
        if languages:
            yield f"{folder or '.'} ({languages[0]})"


def count_languages(names: Collection[str]) -> Counter[str]:
    """Count source files by language. Docs, examples and tests count only if there are no other sources."""
    title_by_suffix = dict(OTHER_LANGUAGES)
    for language, suffixes in SUFFIXES.items():
        title_by_suffix |= dict.fromkeys(suffixes, get_title(language))

    sources = [name for name in names if splitext(name)[1] in title_by_suffix]
    main_sources = [name for name in sources if not _IN_AUXILIARY_FOLDER.search(name) and not name.endswith(".min.js")]
    return Counter(title_by_suffix[splitext(name)[1]] for name in main_sources or sources)


def is_inside(name: str, folder: str) -> bool:
    return folder == "." or name.startswith(f"{folder}/")


def is_test_file(name: str) -> bool:
    return bool(_TEST_FILE.fullmatch(name))


def belongs_to_tests(name: str) -> bool:
    """Return whether a file is a test, or a helper or the data of tests."""
    return is_test_file(name) or bool(_TEST_SUPPORT_PATH.search(name))


def is_source(name: str, language: str) -> bool:
    """Whether tasks may be mined from a file. `name` is its path within its part."""
    return name.endswith(SUFFIXES[language]) and not is_test_file(name) and not _NO_SOURCE[language].fullmatch(name)


def list_members(root: Path) -> list[str]:
    """List the relative paths of the members' manifests; none if the workspace's manifest cannot be read."""
    uv_table = ("tool", "uv", "workspace")
    uv_patterns = _read_list(root / "pyproject.toml", *uv_table, "members")
    uv_patterns += [f"!{pattern}" for pattern in _read_list(root / "pyproject.toml", *uv_table, "exclude")]

    node_patterns = [
        *_read_list(root / "pnpm-workspace.yaml", "packages"),
        *_read_list(root / "package.json", "workspaces"),
        *_read_list(root / "package.json", "workspaces", "packages"),  # yarn's form
    ]
    return sorted(_match(root, uv_patterns, "pyproject.toml") | _match(root, node_patterns, "package.json"))


def find_workspace(folder: Path) -> Path | None:
    """Return the top folder of the workspace that has this folder as a member."""
    for parent in folder.parents:
        if any((parent / manifest).parent == folder for manifest in list_members(parent)):
            return parent
        if (parent / ".git").exists():
            break
    return None


def _read_list(file: Path, *keys: str) -> list[str]:
    """Return the strings of the list under these nested keys of a manifest; none if there is no such list."""
    try:
        value = _PARSERS[file.suffix](read_text(file, "manifest")) if file.is_file() else None
    except (OSError, ValueError, BadInput, yaml.YAMLError):
        return []

    for key in keys:
        value = value.get(key) if isinstance(value, dict) else None
    if not isinstance(value, list):
        return []
    return [entry for entry in value if isinstance(entry, str)]


def _match(root: Path, patterns: list[str], manifest: str) -> set[str]:
    """Return the manifests in the folders that match `patterns`; a pattern that begins with ! excludes."""

    def find(pattern: str) -> set[str]:
        components = [component for component in pattern.split("/") if component not in ("", ".")]
        is_malformed = any("**" in component and component != "**" for component in components)  # glob would raise
        if not components or ".." in components or is_malformed:
            return set()
        return {file.relative_to(root).as_posix() for file in root.glob("/".join([*components, manifest]))}

    included: set[str] = set()
    excluded: set[str] = set()
    for pattern in patterns:
        if pattern.startswith("!"):
            excluded |= find(pattern.removeprefix("!"))
        else:
            included |= find(pattern)
    return {name for name in included - excluded if "node_modules/" not in name}
