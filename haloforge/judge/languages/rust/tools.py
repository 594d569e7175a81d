"""Locate rustc. rustup's `rustc` is a proxy that needs the home folder, so sandboxes get the real compiler."""

from __future__ import annotations

import os
import tomllib
from collections.abc import Iterator
from pathlib import Path

from haloforge.judge.verifiers.toolchain import Tool, ask_tool, make_tool


def list_folders() -> Iterator[str]:
    yield str(Path(os.environ.get("CARGO_HOME") or Path.home() / ".cargo") / "bin")


def locate_rustc(path: str) -> Tool | None:
    """Return the toolchain's real compiler, which sandboxes can start directly. `path` is usually rustup's proxy."""
    for sysroot in (ask_tool(path, "--print", "sysroot"), *_rustup_toolchains()):
        if sysroot and os.access(f"{sysroot}/bin/rustc", os.X_OK):
            root = Path(sysroot).resolve()
            libraries = []
            for pattern in _RUST_LIBRARIES:
                libraries += [f"lib/{library.name}" for library in sorted((root / "lib").glob(pattern))]
            return make_tool(root, "bin/rustc", ["lib/rustlib", *libraries])
    return None


_RUST_LIBRARIES = ("librustc_driver-*", "libLLVM*", "libstd-*", "libtest-*")


def _rustup_toolchains() -> Iterator[str]:
    """Yield the folders of rustup's toolchains, the default first, in case its proxy cannot be asked."""
    home = Path(os.environ.get("RUSTUP_HOME") or Path.home() / ".rustup")
    try:
        default = str(tomllib.loads((home / "settings.toml").read_text()).get("default_toolchain", ""))
    except (OSError, ValueError):
        default = ""
    preferred = os.environ.get("RUSTUP_TOOLCHAIN") or default
    folders = sorted((home / "toolchains").glob("*"))
    yield from map(str, sorted(folders, key=lambda folder: not folder.name.startswith(preferred)))
