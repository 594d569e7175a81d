"""Hashes of haloforge's source code, by which another version is recognised in an actor or in a stored result."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from functools import cache
from pathlib import Path

from haloforge.judge.languages import LANGUAGES

VERIFIER_PARTS = (
    "judge/verifiers",
    "judge/languages",
    "judge/kinds",
    "judge/sandbox",
    "judge/workers",
    "judge/answers",
    "judge/importers",
    "judge/tasks",
    "judge/profiles.py",
    "judge/compare.py",
    "judge/images.py",
    "judge/messages.py",
    "core/__init__.py",
    "core/records.py",
    "core/escapes.py",
)
"""The parts of haloforge that decide a verdict."""
_ROOT = Path(__file__).parents[1]


@cache
def digest_code() -> str:
    """Return the hexadecimal SHA-256 of the names and contents of haloforge's source files."""
    # In a checkout, haloforge/actors is a symlink, which rglob skips. In the copy that Ray ships it is a real folder.
    return _digest({*_ROOT.rglob("*.py"), *_list_sources(_ROOT / "judge"), *(_ROOT / "actors").rglob("*.py")})


@cache
def digest_verifier_code() -> str:
    """Return the SHA-256 of the parts of haloforge that decide a verdict."""
    files = []
    for name in VERIFIER_PARTS:
        part = _ROOT / name
        files += [part] if part.is_file() else _list_sources(part)
    return _digest(files)


@cache
def digest_tools_code() -> str:
    """Return the SHA-256 of the part of haloforge that runs a model's tool calls."""
    return _digest(_list_sources(_ROOT / "judge/tools"))


def _list_sources(folder: Path) -> list[Path]:
    """List the source files under `folder`, including the test harnesses in other languages."""
    suffixes = {Path(language.file).suffix for language in LANGUAGES.values()}
    return [file for file in folder.rglob("*") if file.suffix in suffixes]


def _digest(files: Iterable[Path]) -> str:
    digest = hashlib.sha256()
    for file in sorted(files):
        content = file.read_bytes()
        digest.update(f"{file.relative_to(_ROOT)}\0{len(content)}\0".encode() + content)
    return digest.hexdigest()
