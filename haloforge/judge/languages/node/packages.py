"""The packages of a mined project that an answer must not use: test tools, and copies of the project itself."""

from __future__ import annotations

import json
import re
from collections.abc import Container, Iterator, Sequence
from pathlib import Path
from posixpath import basename, dirname, join, normpath
from typing import Any

from haloforge.judge.kinds.project import layout
from haloforge.judge.kinds.project.stored import Part, Project

TEST_TOOLS = r"(?:^|[@/-])(?:jest|vitest|mocha|chai|expect)(?:$|[/-])|^node:test|^(?:node:)?inspector"
"""The runners, their parts and their plugins. watch.js uses this pattern too."""
_IMPORT = re.compile(r"""\b(?:from|import|require)\s*(?:\(\s*)?["'`]([^"'`\s]+)["'`]""")


def list_imports(path: str, text: str) -> Iterator[str]:
    """Yield the packages that a file imports, and the files as "./path" relative to the project's root."""
    for name in _IMPORT.findall(text):
        if name.startswith((".", "/")):
            yield f"./{normpath(join(dirname(path), name))}"
        else:
            segments = 2 if name.startswith("@") else 1  # @scope/package
            yield "/".join(name.split("/")[:segments])


def list_test_packages(project: Project, part: Part) -> set[str]:
    """Return the packages that only tests may import.

    These are the devDependencies that tests import, and aliases of the project itself, unless the source needs them.
    """
    test_imports = set[str]()
    source_needs = set[str]()
    dev_dependencies = set[str]()
    aliases = set[str]()
    for path, (_, content) in project.files.items():
        if basename(path) == "package.json" and layout.is_inside(f"{part.folder}/", dirname(path) or "."):
            package = _parse_manifest(content)
            versions = package.get("devDependencies") or {}
            source_needs.update(package.get("dependencies") or (), package.get("peerDependencies") or ())
            dev_dependencies.update(versions)
            alias_prefix = f"npm:{package.get('name')}@"
            aliases.update(name for name in versions if f"{versions[name]}@".startswith(alias_prefix))
        elif layout.is_source(path, part.language):
            source_needs.update(list_imports(path, content.decode(errors="replace")))
        elif layout.belongs_to_tests(path):
            test_imports.update(list_imports(path, content.decode(errors="replace")))
    return (test_imports & dev_dependencies | aliases) - source_needs


def list_copies(stores: Sequence[Path], names: Container[str]) -> Iterator[Path]:
    """Yield the installed packages of these names under any alias and at any depth, unless a test tool needs them."""
    installed = {}
    queue = [*stores, *(inner for store in stores for inner in store.glob(".*/*/node_modules"))]
    for store in queue:  # the list grows during the loop
        for file in (*store.glob("*/package.json"), *store.glob("@*/*/package.json")):
            if not file.parent.is_symlink() and file.is_file():
                installed[file.parent] = _parse_manifest(file.read_bytes())
                queue.append(file.parent / "node_modules")

    # Follow the test tools' dependencies as Node resolves them: in the nearest node_modules above.
    needed = {folder for folder, package in installed.items() if re.search(TEST_TOOLS, str(package.get("name")))}
    queue = list(needed)
    for folder in queue:  # the list grows during the loop
        for name in installed.get(folder, {}).get("dependencies") or ():
            places = (above / "node_modules" / name for above in (folder, *folder.parents))
            dependency = next((place.resolve() for place in places if place.exists()), folder)
            if dependency not in needed:
                needed.add(dependency)
                queue.append(dependency)

    for folder, package in installed.items():
        if str(package.get("name")) in names and folder not in needed:
            yield folder


def _parse_manifest(content: bytes) -> dict[str, Any]:
    try:
        return dict(json.loads(content))
    except (ValueError, TypeError):
        return {}
