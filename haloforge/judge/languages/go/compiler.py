"""Call Go's compiler and linker directly, without the overhead of `go build`.

Both need the standard library as precompiled archives. Up to Go 1.19 the toolchain ships them. For later versions they
are built once per node from the toolchain's sources, under HALOFORGE_HOME/cache/go, which sandboxes see read-only.

Not supported: cgo, and the `go vet` checks that `go test` runs before the tests.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from haloforge.core.errors import MissingTool
from haloforge.core.tools import run_tool
from haloforge.judge.verifiers.builds import PROGRAM_FILE
from haloforge.judge.verifiers.toolchain import find_sandbox_cache, find_tool_path, list_tool_folders

# Files that map packages to archives: one for the sample, one for the harness and the linker.
CONFIG = "importcfg"
LINK_CONFIG = "linkcfg"

_INTERNAL_PACKAGE = re.compile(r"(?:^|/)(?:internal|vendor)(?:/|$)")


@dataclass(frozen=True, slots=True)
class Toolchain:
    """A Go installation on this node."""

    compiler: str
    linker: str
    release: tuple[int, int]
    """The major and minor version: (1, 19) for Go 1.19.8."""
    archives: Mapping[str, str]
    """Import path → archive file, for the standard library including its internal packages."""
    mounts: tuple[str, ...] = ()
    """What sandboxes must see besides the host's toolchain folders."""

    def configs(self, more: Mapping[str, str] | None = None) -> dict[str, str]:
        """Return CONFIG and LINK_CONFIG with their texts. `more` maps the build's own import paths to archives."""
        build_lines = _lines(more or {})
        return {CONFIG: _lines(self.public) + build_lines, LINK_CONFIG: _lines(self.archives) + build_lines}

    @property
    def public(self) -> dict[str, str]:
        """The archives, without the packages that only the standard library may import."""
        return {name: path for name, path in self.archives.items() if not _INTERNAL_PACKAGE.search(name)}

    def compile(
        self, package: str, out: str, files: Sequence[str], config: str = CONFIG, flags: Sequence[str] = ()
    ) -> tuple[str, ...]:
        """Return the command that compiles `files` as `package` (an import path, or main) to the archive `out`."""
        # Without -complete, code could declare a function with no body and have the linker find it elsewhere.
        return (self.compiler, "-p", package, "-complete", "-pack", "-importcfg", config, "-o", out, *flags, *files)

    def link(self, archive: str) -> tuple[str, ...]:
        return (self.linker, "-importcfg", LINK_CONFIG, "-s", "-w", "-o", PROGRAM_FILE, archive)


def _lines(archives: Mapping[str, str]) -> str:
    return "".join(f"packagefile {name}={path}\n" for name, path in sorted(archives.items()))


@cache
def find_toolchain() -> Toolchain:
    """Return this node's Go toolchain. Raises MissingTool."""
    go = find_tool_path("go")
    env = json.loads(_run_go(go, "env", "-json", "GOROOT", "GOTOOLDIR", "GOVERSION", "GOOS", "GOARCH"))
    version = re.match(r"go(\d+)\.(\d+)", env["GOVERSION"])
    release = (int(version[1]), int(version[2])) if version else (1, 99)  # a development version

    goroot_pkg = os.path.join(env["GOROOT"], "pkg")
    (sandbox_pkg,) = list_tool_folders(["go"]) or (goroot_pkg,)  # the path at which sandboxes see that folder
    compiler, linker = (
        os.path.join(sandbox_pkg, os.path.relpath(env["GOTOOLDIR"], goroot_pkg), name) for name in ("compile", "link")
    )

    # Use the archives that ship with the toolchain, or else build them.
    folder = Path(sandbox_pkg, f"{env['GOOS']}_{env['GOARCH']}")
    mounts: tuple[str, ...] = ()
    if not (folder / "fmt.a").exists():
        name = f"{env['GOVERSION']}-{env['GOOS']}-{env['GOARCH']}"
        folder = ensure_archives(go, find_sandbox_cache() / "go" / name)
        mounts = (str(folder),)

    all_archives = {str(path.relative_to(folder).with_suffix("")): str(path) for path in folder.rglob("*.a")}
    archives = {name: path for name, path in all_archives.items() if not name.startswith("cmd/")}
    return Toolchain(compiler, linker, release, archives, mounts)


def ensure_archives(go: str, folder: Path, packages: tuple[str, ...] = ("std",)) -> Path:
    """Return `folder`, first building the standard library's archives in it if it is missing (a CPU minute).

    `packages` are built along with their dependencies. Raises MissingTool.
    """
    from filelock import FileLock

    folder.parent.mkdir(parents=True, exist_ok=True)
    with FileLock(f"{folder}.lock"):
        if not folder.exists():
            with tempfile.TemporaryDirectory(dir=folder.parent) as temp_dir:
                template = "{{if .Export}}{{.ImportPath}} {{.Export}}{{end}}"
                listing = _run_go(go, "list", "-export", "-deps", "-f", template, *packages, cache=f"{temp_dir}/cache")
                for line in listing.splitlines():
                    name, _, path = line.partition(" ")
                    target = Path(temp_dir, "archives", f"{name}.a")
                    target.parent.mkdir(parents=True, exist_ok=True)
                    shutil.copyfile(path, target)

                for entry in [Path(temp_dir, "archives"), *Path(temp_dir, "archives").rglob("*")]:
                    entry.chmod(0o755 if entry.is_dir() else 0o644)  # sandboxes run as another user
                os.rename(f"{temp_dir}/archives", folder)
    return folder


def _run_go(go: str, *args: str, cache: str = "") -> str:
    """Run the installed `go`, ignoring the user's settings and folders, and return its stdout."""
    environment = {
        "PATH": os.environ.get("PATH", os.defpath),
        "GOENV": "off",
        "GOFLAGS": "-trimpath" if cache else "",
        "GO111MODULE": "off",
        "GOTOOLCHAIN": "local",
        "CGO_ENABLED": "0",
        "GOPROXY": "off",
        "GOCACHE": cache or "off",
        "GOPATH": "/nonexistent",
    }
    result = run_tool([go, *args], text=True, cwd="/", env=environment)
    if result.returncode:
        raise MissingTool(f"{go} {args[0]} failed on this node: {result.stderr.strip()[-400:]}")
    return result.stdout
