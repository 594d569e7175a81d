"""Locate the Go toolchain."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path

from haloforge.judge.verifiers.toolchain import Tool, ask_tool


def list_folders() -> Iterator[str]:
    if root := os.environ.get("GOROOT"):
        yield f"{root}/bin"
    yield "/usr/local/go/bin"
    for folder in (Path.home() / "sdk", Path.home() / "go" / "sdk"):
        yield from (str(bin_) for bin_ in sorted(folder.glob("go*/bin"), key=_numbers, reverse=True))


def _numbers(path: Path) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", path.parent.name)]


def locate_go(path: str) -> Tool | None:
    root = ask_tool(path, "env", "GOROOT")  # also works through a version manager's shim
    if not root or not os.path.isdir(f"{root}/pkg/tool"):
        return None
    return Tool(path, (str(Path(root).resolve() / "pkg"),))  # `go` itself runs only outside sandboxes
