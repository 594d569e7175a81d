"""The layout of a folder: where its project begins, which parts have tests of their own, and in which languages.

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
"""File → the first language that has it. Its folder's sources say whether it is another one of that family."""
OTHER_LANGUAGES = {
    ".c": "C", ".cc": "C++", ".cpp": "C++", ".cs": "C#", ".dart": "Dart", ".ex": "Elixir", ".hs": "Haskell",
    ".java": "Java", ".jl": "Julia", ".kt": "Kotlin", ".lua": "Lua", ".php": "PHP", ".R": "R", ".rb": "Ruby",
    ".scala": "Scala", ".swift": "Swift", ".zig": "Zig",
}  # fmt: skip
_OTHER_MANIFESTS = ("CMakeLists.txt", "pom.xml", "build.gradle", "build.gradle.kts", "Gemfile")
_SIGNS_OF_APPS = ("requirements.txt", "manage.py", "Pipfile")
_ASIDE = r"(?:tests?|testdata|docs?|examples?|benches|benchmarks?|fuzz|migrations|_?vendor|third_party)"
_TEST_FILE = re.compile(rf"(?:.*/)?(?:{'|'.join(one.test_files for one in MINED.values() if one.test_files)})")
_BESIDE_TESTS = re.compile(r"(?:^|/)(?:(?:tests?|testdata|spec|__tests__|__snapshots__)/|conftest\.py$)")
_NO_SOURCE = {name: re.compile(rf"(?:.*/)?(?:{_ASIDE}/.*|{one.other_files})") for name, one in MINED.items()}
_PARSERS: dict[str, Any] = {".toml": tomllib.loads, ".json": json.loads, ".yaml": yaml.safe_load}


def find_root(folder: Path) -> Path:
    """Return the root of the project that has this folder as a package or workspace member, else the folder."""
    if (folder / "Cargo.toml").exists():
        manifests = (above / "Cargo.toml" for above in (folder, *folder.parents))
        found = (one for one in manifests if one.exists() and re.search(rb"^\[workspace[].]", one.read_bytes(), re.M))
        return next(found, folder / "Cargo.toml").parent
    if any((folder / name).exists() for name in (*MANIFESTS, ".git")):
        return folder if (folder / ".git").exists() else find_workspace(folder) or folder
    for pattern, manifest in (("*.rs", "Cargo.toml"), ("*.go", "go.mod")):
        if any(folder.glob(pattern)) and (above := next((f for f in folder.parents if (f / manifest).exists()), None)):
            return find_root(above)
    top = next(above for above in (folder, *folder.parents) if not (above / "__init__.py").exists())
    top = top.parent if top.name == "src" else top
    return top if any((top / name).exists() for name in MANIFESTS) else folder


def find_parts(names: Collection[str], members: Collection[str] = ()) -> list[tuple[str, str]]:
    """Return (folder, language) of each part. A part includes nested ones of the same language, except in Go.

    Args: members: manifests of a workspace's members that are parts of their own if they have tests.
    """
    found = {
        (dirname(name) or ".", language)
        for name in names
        if basename(name) in MANIFESTS and not re.search(rf"(?:^|/){_ASIDE}/", name)
        for language in _choose_language(name, names)
    }
    main = "".join(name for name, _ in count_languages(names).most_common(1))
    for language in {"python", "go"} - {known for _, known in found}:  # without a manifest, tests say what it is
        tests = [name for name in names if is_test_file(name) and name.endswith(SUFFIXES[language])]
        if main == get_title(language) or (tests and any(is_source(name, language) for name in names)):
            apps = {dirname(name) or "." for name in names if basename(name) in _SIGNS_OF_APPS and language == "python"}
            tested = [
                app for app in apps if any(is_inside(t, app) for t in tests) and is_source(f"{app}/a.py", language)
            ]
            found |= {(app, language) for app in tested or ["."]}
    parts = {
        (folder, language)
        for folder, language in found
        if language == "go" or not any((str(above), language) in found for above in PurePosixPath(folder).parents)
    }
    return sorted(_add_members(parts, names, members))


def _add_members(parts: set[tuple[str, str]], names: Collection[str], members: Collection[str]) -> set[tuple[str, str]]:
    """Add members with tests as parts. The top folder stays a part only if it has other tests."""

    def list_tests(language: str) -> list[str]:
        suffixes = tuple(suffix for one in list_family(language) for suffix in SUFFIXES.get(one, ()))
        return [name for name in names if name.endswith(suffixes) and belongs_to_tests(name)]

    own = {
        (dirname(manifest), language)
        for manifest in members
        if manifest in names
        for language in _choose_language(manifest, names)
        if any(is_inside(test, dirname(manifest)) for test in list_tests(language))
    }
    kept = set()
    for folder, language in parts:
        inner = [member for member, other in own if other in list_family(language)]
        if folder != "." or not inner or any(not any(is_inside(t, one) for one in inner) for t in list_tests(language)):
            kept.add((folder, language))
    return own | kept


def _choose_language(manifest: str, names: Collection[str]) -> list[str]:
    """List the manifest's language. If several share it, take the one with the most source files, if any."""
    sharing = [name for name, mining in MINED.items() if basename(manifest) in mining.manifests]
    if len(sharing) == 1:
        return sharing
    folder = dirname(manifest) or "."
    inner = [name.removeprefix(f"{folder}/") for name in names if is_inside(name, folder)]
    counts = Counter(language for name in inner for language in sharing if is_source(name, language))
    return [language for language, _ in counts.most_common(1)]


def list_other_parts(names: Collection[str]) -> Iterator[str]:
    """Yield a label for each of the folders with a project in a language that is not mined."""
    folders = {dirname(n) for n in names if basename(n) in _OTHER_MANIFESTS and not re.search(rf"(?:^|/){_ASIDE}/", n)}
    for folder in sorted(folders):
        counts = count_languages([name for name in names if is_inside(name, folder or ".")])
        language = next((name for name, _ in counts.most_common() if name in OTHER_LANGUAGES.values()), "")
        if language and not any(is_inside(folder, other or ".") for other in folders - {folder}):
            yield f"{folder or '.'} ({language})"


def count_languages(names: Collection[str]) -> Counter[str]:
    """Count source files by language. Docs, examples and tests count only if there are no other sources."""
    known = OTHER_LANGUAGES | {suffix: get_title(name) for name, suffixes in SUFFIXES.items() for suffix in suffixes}
    sources = [name for name in names if splitext(name)[1] in known]
    own = [name for name in sources if not re.search(rf"(?:^|/){_ASIDE}/|\.min\.js$", name)]
    return Counter(known[splitext(name)[1]] for name in own or sources)


def is_inside(name: str, folder: str) -> bool:
    return folder == "." or name.startswith(f"{folder}/")


def is_test_file(name: str) -> bool:
    return bool(_TEST_FILE.fullmatch(name))


def belongs_to_tests(name: str) -> bool:
    """Return whether a file is a test, or a helper or the data of tests."""
    return is_test_file(name) or bool(_BESIDE_TESTS.search(name))


def is_source(name: str, language: str) -> bool:
    """Whether tasks are made of a file. Args: name: its path in its part."""
    return name.endswith(SUFFIXES[language]) and not is_test_file(name) and not _NO_SOURCE[language].fullmatch(name)


def list_members(root: Path) -> list[str]:
    """List the relative paths of the members' manifests; none if the workspace's manifest cannot be read."""
    workspace = ("tool", "uv", "workspace")
    for_uv = _read_list(root / "pyproject.toml", *workspace, "members")
    for_uv += [f"!{pattern}" for pattern in _read_list(root / "pyproject.toml", *workspace, "exclude")]
    for_node = _read_list(root / "pnpm-workspace.yaml", "packages") + _read_list(root / "package.json", "workspaces")
    for_node += _read_list(root / "package.json", "workspaces", "packages")
    return sorted({*_match(root, for_uv, "pyproject.toml"), *_match(root, for_node, "package.json")})


def find_workspace(folder: Path) -> Path | None:
    """Return the top folder of the workspace that has this folder as a member."""
    for above in folder.parents:
        if any((above / manifest).parent == folder for manifest in list_members(above)):
            return above
        if (above / ".git").exists():
            break
    return None


def _read_list(file: Path, *keys: str) -> list[str]:
    try:
        value = _PARSERS[file.suffix](read_text(file, "manifest")) if file.is_file() else None
    except (OSError, ValueError, BadInput, yaml.YAMLError):
        return []
    for key in keys:
        value = value.get(key) if isinstance(value, dict) else None
    return [one for one in value if isinstance(one, str)] if isinstance(value, list) else []


def _match(root: Path, patterns: list[str], manifest: str) -> set[str]:
    """Return the manifests in the folders that match `patterns`; a pattern that begins with ! excludes."""

    def find(pattern: str) -> set[str]:
        steps = [step for step in pattern.split("/") if step not in ("", ".")]
        if not steps or ".." in steps or any("**" in step and step != "**" for step in steps):
            return set()
        return {file.relative_to(root).as_posix() for file in root.glob("/".join([*steps, manifest]))}

    included = (name for pattern in patterns if pattern[:1] != "!" for name in find(pattern))
    found = {name for name in included if "node_modules/" not in name}
    return found.difference(*(find(pattern[1:]) for pattern in patterns if pattern[:1] == "!"))
