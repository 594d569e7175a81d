"""Build a Rust file or a cargo project with rustc.

Also finds the crates that tests use. A project's crates are listed in its Cargo.toml, which project.py reads.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from haloforge.core.records import Task
from haloforge.judge.answers.assemble import Program
from haloforge.judge.answers.lexing import count_open_braces, mask_literals
from haloforge.judge.kinds.record import Layout
from haloforge.judge.languages.rust import harness, project
from haloforge.judge.languages.rust.compiler import FAST, QUICK, build_rustc_command, has_edition_2024
from haloforge.judge.verifiers.builds import PROGRAM_FILE, Build, Dependency, Language, Unit
from haloforge.judge.verifiers.harness import HarnessProgram, HarnessSecret

_MAIN = re.compile(r"\bfn\s+main\s*[(<]")
_LET_CHAIN = re.compile(r"\b(?:if|while)\b(?:[^{};]{0,500}&&\s*let\b|\s+let\b[^{};]{0,500}&&)")
"""A let chain, such as `if let Some(x) = a && x > 0`."""
_BUILT_IN_ROOTS = {"std", "core", "alloc", "crate", "super", "self"}
_WELL_KNOWN = {
    "anyhow", "approx", "chrono", "itertools", "lazy_static", "md5", "num", "num_bigint", "once_cell",
    "pretty_assertions", "proptest", "quickcheck", "rand", "rayon", "regex", "rstest", "serde", "serde_json", "tokio",
}  # fmt: skip
_IMPORTED = re.compile(r"\b(?:extern\s+crate|use)\s+(?:::)?([a-z_]\w*)")
_QUALIFIER = re.compile(r"(?<![\w:.])([a-z_]\w*)::")


def has_main(code: str) -> bool:
    mask = mask_literals(code, "rust")
    return any(count_open_braces(mask[: match.start()]) == 0 for match in _MAIN.finditer(mask))


def choose_edition(code: str) -> str:
    """Return "2024" if the code has let chains, which only that edition supports, and rustc knows it; else "2021".

    2021 is the default because it accepts nearly all 2024 code, and also `gen` as a name and `&STATIC_MUT`.
    """
    return "2024" if _LET_CHAIN.search(mask_literals(code, "rust")) and has_edition_2024() else "2021"


def asks_for_warnings(cflags: Sequence[str]) -> bool:
    return any(flag.startswith(("-D", "-F", "-W", "--deny", "--forbid", "--warn")) for flag in cflags)


def build(unit: Unit) -> Build:
    sets_edition = any(flag.startswith("--edition") for flag in unit.cflags)
    flags = unit.cflags
    row_warns = asks_for_warnings(flags)
    if row_warns and unit.entry:
        flags += ("--cap-lints=allow",)
    elif row_warns and not unit.by_output and "#[test]" in unit.files.get(unit.main, ""):
        flags += ("--test",)  # otherwise code that only tests use is flagged as dead

    argv = build_rustc_command(
        unit.main,
        PROGRAM_FILE,
        edition="" if sets_edition else choose_edition(unit.files.get(unit.main, "")),
        kind="bin" if unit.link else "lib",
        level=QUICK if unit.entry or not unit.link else FAST,
        check_only=unit.check_only,
        warn=unit.warn or row_warns,
        cfgs=("test",) if unit.entry else (),
        flags=flags,
    )
    return Build((argv,))


def drive(program: Program, secret: HarnessSecret) -> HarnessProgram:
    """Add the harness to a project or a single file. Raises UnsupportedTests."""
    return (project if program.layout is Layout.PROJECT else harness).drive(program, secret)


def list_dependencies(task: Task) -> Iterator[Dependency]:
    """Yield the needed crates. A name in the prompt may be the answer's module, unless it is a well-known crate."""
    mask = mask_literals(task.tests, "rust")
    not_in_prompt = set(_IMPORTED.findall(mask)) - set(re.findall(r"\w+", task.text))
    for name in sorted(
        (not_in_prompt | _WELL_KNOWN & {*_IMPORTED.findall(mask), *_QUALIFIER.findall(mask)}) - _BUILT_IN_ROOTS
    ):
        if not re.search(rf"(?:\b(?:mod|as)\W+|::|[{{,]\s*){name}\b(?!::)", f"{task.text}\n{mask}"):
            remedy = (
                f"build the crate, and name it in the row's cflags (--extern {name}=/path/lib{name}.rlib) and its "
                "folder in verifier.mounts"
            )
            yield Dependency(f"the crate {name}", remedy, f"extern crate {name};\nfn main() {{}}\n")


RUST = {
    "rust": Language(
        name="rust",
        tools=("rustc", "gcc"),
        build=build,
        has_entry=has_main,
        drive=drive,
        asks_for_warnings=asks_for_warnings,
        list_dependencies=list_dependencies,
        kinds=("append_main", "append_cfg_test", "files"),
        smallest="fn main() {}\n",
    )
}
TOOLCHAINS = {"rust": RUST}
