"""Call rustc directly, without cargo, so that a crate's build time can be measured and nothing is downloaded."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from functools import cache

from haloforge.judge.verifiers.toolchain import find_linker_flags, find_tool_path, has_tool, read_version

QUICK = "0"
"""The opt-level for test code, which runs once, so that a quick build matters most."""
FAST = "1"
"""The opt-level for programs that run on many cases. At level 0 they run 7 to 9 times as long; 2 gains little."""

# A single codegen unit takes the least CPU time, and without symbols the linker has less to write.
_FLAGS = ("--color=never", "--error-format=short", "-Ccodegen-units=1", "-Cstrip=symbols", "-Clinker=gcc")


def build_rustc_command(
    source: str,
    output: str,
    *,
    edition: str,
    kind: str = "bin",
    name: str = "",
    level: str = QUICK,
    check_only: bool = False,
    warn: bool = False,
    cfgs: Iterable[str] = (),
    externs: Mapping[str, str] | None = None,
    flags: Iterable[str] = (),
) -> tuple[str, ...]:
    """Return the command that builds one crate.

    Args:
        source: the crate's root file.
        output: the file to write. With `check_only` it holds only the crate's metadata.
        edition: "2015" … "2024", or "" if `flags` set it.
        kind: the crate type, "bin" or "lib".
        name: the crate's name; "" derives it from `source`.
        level: the opt-level, QUICK or FAST. QUICK also turns on debug assertions and overflow checks.
        cfgs: `--cfg` values, such as `test` or `feature="io"`.
        externs: name → path of the crates that it uses, which are in the sandbox's folder.
        flags: more flags, which are appended last.
    """
    argv = ["rustc", source, "-o", output, f"--crate-type={kind}", *_FLAGS, f"-Copt-level={level}", *_linker_flags()]
    # Integer overflow panics in tests, as under cargo test, and wraps in whole programs, as on online judges.
    argv.append(f"-Cdebug-assertions={'on' if level == QUICK else 'off'}")

    if edition:
        argv.append(f"--edition={edition}")
    if name:
        argv.append(f"--crate-name={name}")
    if not warn:
        argv.append("-Awarnings")
    if check_only:
        argv.append("--emit=metadata")

    for cfg in cfgs:
        argv += ["--cfg", cfg]
    if externs:
        argv += ["-L", "."]
        for crate, path in externs.items():
            argv += ["--extern", f"{crate}={path}"]
    return (*argv, *flags)


def has_edition_2024() -> bool:
    """Whether this node's rustc supports edition 2024, as 1.85 and later do. Raises MissingTool."""
    version = re.match(r"rustc 1\.(\d+)", read_version(find_tool_path("rustc")))
    return bool(version and int(version[1]) >= 85)


@cache
def _linker_flags() -> tuple[str, ...]:
    if not has_tool("gcc"):
        return ()
    return tuple(f"-Clink-arg={flag}" for flag in find_linker_flags(find_tool_path("gcc")))
