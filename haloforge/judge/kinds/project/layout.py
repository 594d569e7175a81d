"""Tells from the paths of a project's files its "parts" (subprojects with their own tests), sources and tests.

manifests.py finds the project's root and members on disk; other packages import its names from here.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterator
from pathlib import PurePosixPath
from posixpath import basename, dirname, splitext

from haloforge.judge.kinds.project.manifests import MANIFESTS as MANIFESTS
from haloforge.judge.kinds.project.manifests import find_root as find_root
from haloforge.judge.kinds.project.manifests import list_members as list_members
from haloforge.judge.languages import MINED, get_title, list_family

SUFFIXES = {name: tuple(mining.grammar.parsers) for name, mining in MINED.items()}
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

    markers = [name for name in names if basename(name) in _PYTHON_APP_MARKERS]
    apps = {dirname(marker) or "." for marker in markers}
    tested_apps = [app for app in apps if _contains_any(app, tests)]
    # A folder such as docs/ has requirements too, but no file in it would count as a source.
    source_apps = [app for app in tested_apps if is_source(f"{app}/a.py", language)]
    return source_apps or ["."]


def _contains_any(folder: str, names: Collection[str]) -> bool:
    return any(is_inside(name, folder) for name in names)


def _add_members(parts: set[tuple[str, str]], names: Collection[str], members: Collection[str]) -> set[tuple[str, str]]:
    """Add members with tests as parts. The top folder stays a part only if it has other tests."""

    def list_tests(language: str) -> list[str]:
        suffixes: tuple[str, ...] = ()
        for relative in list_family(language):
            suffixes += SUFFIXES.get(relative, ())
        return [name for name in names if name.endswith(suffixes) and belongs_to_tests(name)]

    tested_members = set()
    for manifest in members:
        if manifest not in names:
            continue
        folder = dirname(manifest)
        for language in _choose_language(manifest, names):
            if _contains_any(folder, list_tests(language)):
                tested_members.add((folder, language))

    def members_have_all_tests(language: str) -> bool:
        folders = [member for member, other in tested_members if other in list_family(language)]
        if not folders:
            return False
        return all(any(is_inside(test, member) for member in folders) for test in list_tests(language))

    top_languages = [language for folder, language in parts if folder == "."]
    without_own_tests = {(".", language) for language in top_languages if members_have_all_tests(language)}
    return tested_members | (parts - without_own_tests)


def _choose_language(manifest: str, names: Collection[str]) -> list[str]:
    """List the manifest's language. If several share it, take the one with the most source files, if any."""
    candidates = [name for name, mining in MINED.items() if basename(manifest) in mining.manifests]
    if len(candidates) == 1:
        return candidates

    folder = dirname(manifest) or "."
    paths = [name.removeprefix(f"{folder}/") for name in names if is_inside(name, folder)]
    counts: Counter[str] = Counter()
    for path in paths:
        counts.update(language for language in candidates if is_source(path, language))
    return [language for language, _ in counts.most_common(1)]


def list_other_parts(names: Collection[str]) -> Iterator[str]:
    """Yield a label for each of the folders with a project in a language that is not mined."""
    manifests = [name for name in names if basename(name) in _OTHER_MANIFESTS]
    folders = {dirname(manifest) for manifest in manifests if not _IN_AUXILIARY_FOLDER.search(manifest)}

    for folder in sorted(folders):
        is_nested = any(is_inside(folder, other or ".") for other in folders - {folder})
        if is_nested:
            continue
        path = folder or "."
        counts = count_languages([name for name in names if is_inside(name, path)])
        languages = [title for title, _ in counts.most_common() if title in OTHER_LANGUAGES.values()]
        if languages:
            yield f"{path} ({languages[0]})"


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
