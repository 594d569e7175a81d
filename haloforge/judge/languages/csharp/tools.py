"""Locate .NET. Sandboxes see only the SDK's folders, because ~/.dotnet also holds private keys."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

from haloforge.judge.verifiers.toolchain import Tool, make_tool


def list_folders() -> Iterator[str]:
    if root := os.environ.get("DOTNET_ROOT"):
        yield root
    yield from (str(Path.home() / ".dotnet"), "/usr/share/dotnet", "/usr/lib/dotnet", "/usr/lib64/dotnet")


def locate_dotnet(path: str) -> Tool | None:
    root = Path(path).resolve().parent
    return make_tool(root, "dotnet", ["host", "shared", "sdk", "packs"]) if (root / "host").is_dir() else None
