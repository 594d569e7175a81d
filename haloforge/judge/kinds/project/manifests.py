"""Reads manifests, such as pyproject.toml, to find a project's root and the members of its workspace.

The members of a workspace are those that the manifests of uv, npm, yarn and pnpm name.
"""

from __future__ import annotations

import json
import re
import tomllib
from pathlib import Path
from typing import Any

import yaml

from haloforge.core.errors import BadInput
from haloforge.core.texts import read_text
from haloforge.judge.languages import MINED

MANIFESTS = {file: name for name, mining in reversed(MINED.items()) for file in mining.manifests}
"""Manifest file name → the first language that uses it. The sources decide within a family, such as JS and TS."""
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
