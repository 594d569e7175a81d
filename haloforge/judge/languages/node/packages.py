"""The packages of a mined project that an answer must not use: test tools, and copies of the project itself."""

from __future__ import annotations

import json
import re
from collections.abc import Container, Iterator, Sequence
from pathlib import Path
from posixpath import basename, dirname, join, normpath
from typing import Any

from haloforge.judge.verifiers.projects import layout
from haloforge.judge.verifiers.projects.stored import Part, Project

TEST_TOOLS = r"(?:^|[@/-])(?:jest|vitest|mocha|chai|expect)(?:$|[/-])|^node:test|^(?:node:)?inspector"
"""The runners, their parts and their plugins. watch.js uses this pattern too."""
_IMPORT = re.compile(r"""\b(?:from|import|require)\s*(?:\(\s*)?["'`]([^"'`\s]+)["'`]""")


def list_imports(path: str, text: str) -> Iterator[str]:
    """Yield the packages that a file imports, and as "./path" the files, from the top of the project."""
    for name in _IMPORT.findall(text):
        if name.startswith((".", "/")):
            yield f"./{normpath(join(dirname(path), name))}"
        else:
            yield "/".join(name.split("/")[: 1 + name.startswith("@")])


def list_test_packages(project: Project, part: Part) -> set[str]:
    """Return the dependencies for development that tests import and no source does, and aliases of the project."""
    tested = set[str]()
    needed = set[str]()
    for_development = set[str]()
    aliases = set[str]()
    for path, (_, content) in project.files.items():
        if basename(path) == "package.json" and layout.is_inside(f"{part.folder}/", dirname(path) or "."):
            package = _parse_manifest(content)
            versions = package.get("devDependencies") or {}
            needed.update(package.get("dependencies") or (), package.get("peerDependencies") or ())
            for_development.update(versions)
            aliases.update(name for name in versions if f"{versions[name]}@".startswith(f"npm:{package.get('name')}@"))
        elif layout.is_source(path, part.language):
            needed.update(list_imports(path, content.decode(errors="replace")))
        elif layout.belongs_to_tests(path):
            tested.update(list_imports(path, content.decode(errors="replace")))
    return (tested & for_development | aliases) - needed


def list_copies(stores: Sequence[Path], names: Container[str]) -> Iterator[Path]:
    """Yield the installed packages of these names under any alias and at any depth, unless a test tool needs them."""
    installed = {}
    waiting = [*stores, *(inner for store in stores for inner in store.glob(".*/*/node_modules"))]
    for store in waiting:  # grows
        for file in (*store.glob("*/package.json"), *store.glob("@*/*/package.json")):
            if not file.parent.is_symlink() and file.is_file():
                installed[file.parent] = _parse_manifest(file.read_bytes())
                waiting.append(file.parent / "node_modules")

    # Follow the test tools' dependencies as Node resolves them: in the nearest node_modules above.
    needed = {folder for folder, package in installed.items() if re.search(TEST_TOOLS, str(package.get("name")))}
    waiting = list(needed)
    for folder in waiting:  # grows
        for name in installed.get(folder, {}).get("dependencies") or ():
            places = (above / "node_modules" / name for above in (folder, *folder.parents))
            dependency = next((place.resolve() for place in places if place.exists()), folder)
            if dependency not in needed:
                needed.add(dependency)
                waiting.append(dependency)

    for folder, package in installed.items():
        if str(package.get("name")) in names and folder not in needed:
            yield folder


def _parse_manifest(content: bytes) -> dict[str, Any]:
    try:
        return dict(json.loads(content))
    except (ValueError, TypeError):
        return {}
