"""Find the environment for a Rust project's tests: cargo, and the crates that its owner has already fetched.

Only the caches in cargo's home are shown to the sandbox, never its credentials.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import tomllib
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from posixpath import normpath
from typing import Any

from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.texts import read_text
from haloforge.judge.kinds.project.request import Request
from haloforge.judge.kinds.project.stored import Environment
from haloforge.judge.kinds.project.workspace_server import HOME
from haloforge.judge.languages.rust.suite import CARGO_HOME, TARGET_FOLDER
from haloforge.judge.verifiers.toolchain import find_linker_flags, find_tool_path, is_visible

_CACHES = ("registry/index", "registry/cache", "git")
_DISTRIBUTIONS_CRATES = "/usr/share/cargo/registry"
_SUPPORTED_FLAG = re.compile(
    r"--(?:all|no-default)-features|--features=.+|--(?:package|exclude)=.+|--workspace|--locked"
)
_VARIABLES = {
    "CARGO_HOME": f"{HOME}/{CARGO_HOME}",
    "CARGO_TARGET_DIR": f"{HOME}/{TARGET_FOLDER}",
    "CARGO_PROFILE_DEV_DEBUG": "0",
    "CARGO_PROFILE_TEST_DEBUG": "0",
    "CARGO_INCREMENTAL": "1",
    "RUSTC_WRAPPER": "",
}


def find_environment(request: Request, folder: str) -> Environment:
    """Return the environment for the Rust tests in `folder`. Raises BadInput or MissingTool."""
    part_root = request.root / folder
    cargo_home = Path(os.environ.get("CARGO_HOME") or Path.home() / ".cargo").resolve()
    rustc = _find_rustc(part_root)
    cargo = rustc.with_name("cargo")
    if not cargo.exists():
        cargo = Path(shutil.which("cargo") or "cargo")
    if cargo.parent != rustc.parent and not is_visible(str(cargo)):
        raise MissingTool(f"cargo is needed beside {rustc}; install it with rustup, or by toolbox/install-tools.sh")

    # The sandbox sees the toolchain, cargo's download caches and any vendored sources.
    sources = dict(_list_sources(part_root, cargo_home))
    links = {f"{CARGO_HOME}/{name}": str(cargo_home / name) for name in _CACHES if (cargo_home / name).exists()}
    source_folders = [value for key, value in sources.items() if key.endswith((".directory", ".local-registry"))]
    shown = [str(rustc.parent), str(rustc.parents[1] / "lib"), *links.values(), *filter(os.path.exists, source_folders)]

    # Lints must not stop a build, because only the tests judge an answer.
    flags = ["--cap-lints=allow", *(f"-Clink-arg={flag}" for flag in find_linker_flags(find_tool_path("gcc")))]
    settings = {**sources, "build.rustflags": flags}
    command = [str(cargo), *(f"--config={key}={json.dumps(value)}" for key, value in settings.items())]

    # A Cargo.lock that was not copied with the project, such as a git-ignored one, is added as a built file.
    lock = normpath(f"{folder}/Cargo.lock")
    is_ignored = lock not in request.files.copied and (part_root / "Cargo.lock").is_file()
    built = {}
    if is_ignored and not (request.root / lock).is_symlink():
        built[lock] = str(request.root / lock)

    return Environment(
        command=[*command, *_read_flags(request.options.test_command)],
        variables={**_VARIABLES, "PATH": f"{rustc.parent}:/usr/local/bin:/usr/bin:/bin", **request.variables},
        shown=[path for path in shown if not is_visible(path)],
        hidden=[_DISTRIBUTIONS_CRATES, *request.list_paths_to_hide()],
        built=built,
        links=links,
    )


def _find_rustc(folder: Path) -> Path:
    """Return the rustc of the project's rustup toolchain if that is installed, else the default one."""
    toolchains = Path(os.environ.get("RUSTUP_HOME") or Path.home() / ".rustup") / "toolchains"
    for file in sorted(folder.glob("rust-toolchain*")):
        channel = re.search(r'channel\s*=\s*"([\w.-]+)"|\A([\w.-]+)\s*\Z', read_text(file, "toolchain file"))
        if channel:
            installed = sorted(toolchains.glob(f"{channel[1] or channel[2]}*/bin/rustc"))
            if installed:
                return installed[0]
    return Path(find_tool_path("rustc"))


def _list_sources(folder: Path, home: Path) -> Iterator[tuple[str, Any]]:
    """Yield the settings for crate sources from all configs that cargo reads, the nearest last."""
    for place in (home, *(above / ".cargo" for above in reversed((folder, *folder.parents)))):
        for file in filter(os.path.isfile, (place / "config", place / "config.toml")):
            try:
                config = tomllib.loads(read_text(file, "cargo's config"))
            except tomllib.TOMLDecodeError as e:
                raise BadInput(f"{file} is not TOML: {e}") from e
            for name, source in config.get("source", {}).items():
                for key, value in source.items():
                    if key in ("directory", "local-registry"):
                        value = str((place.parent / value).resolve())
                    yield f"source.{json.dumps(name)}.{key}", value
            for name, registry in config.get("registries", {}).items():
                if "index" in registry:
                    yield f"registries.{name}.index", registry["index"]


def _read_flags(command: str | None) -> list[str]:
    """Return the flags of `--test-command` that choose features and packages."""
    line = re.sub(r"(?<= )(?:-F|--features) ", "--features=", command or "cargo test")
    line = re.sub(r"(?<= )(?:-p|--package) ", "--package=", line).replace("--exclude ", "--exclude=")
    with suppress(ValueError):  # an unclosed quote, or too few words
        cargo, test, *flags = (word for word in shlex.split(line) if word != "--offline")
        if (cargo, test) == ("cargo", "test") and all(map(_SUPPORTED_FLAG.fullmatch, flags)):
            selects_packages = any(flag.startswith(("--package", "--workspace")) for flag in flags)
            return flags if selects_packages else [*flags, "--workspace"]
    raise BadInput(f"--test-command is {command!r}; for Rust it is `cargo test` with flags for features and packages")
