"""Test a cargo project without cargo: rustc builds the library and each test file as a crate, for our harness.

Not supported: dependencies, build scripts, workspaces, and tests that start binaries. Unit tests inside the library run
only if the answer is a single function, because an answer that is a whole file could rewrite them.
"""

from __future__ import annotations

import fnmatch
import posixpath
import re
import tomllib
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import takewhile
from typing import Any

from haloforge.judge.answers.assemble import Program
from haloforge.judge.answers.assemble.gaps import RUST_BODY_FILE
from haloforge.judge.answers.lexing import mask_literals
from haloforge.judge.languages.rust import harness
from haloforge.judge.languages.rust.compiler import build_rustc_command
from haloforge.judge.verifiers.builds import PROGRAM_FILE
from haloforge.judge.verifiers.harness import HarnessProgram, HarnessSecret, UnsupportedTests, parse_test_arguments

_IGNORED_CARGO_FLAGS = {
    "--offline", "--locked", "--frozen", "--quiet", "-q", "--verbose", "-v", "--no-fail-fast", "--tests", "--all",
    "--workspace",
}  # fmt: skip
"""Flags of `cargo test` that do not affect the verdict."""
_IGNORED_TEST_FLAG = re.compile(r"--(?:nocapture|no-capture|show-output|quiet|test-threads(?:=\d+)?)|-q|\d+")
_TEST = re.compile(r"#\s*\[\s*(?:\w+\s*::\s*)*test\b")
_STRICT_LINT = re.compile(r"^([ \t]*#!?\[(?:cfg_attr\(.*,\s*)?)(?:deny|forbid)(?=\((?!unsafe_code\)))", re.M)
"""A `deny` or `forbid` lint other than unsafe_code. It becomes `allow`, so that it does not fail the harness."""


@dataclass
class _Command:
    """The options of a `cargo test` command."""

    features: list[str] = field(default_factory=list)
    default: bool = True
    """Whether the default features are on."""
    every: bool = False
    """Whether all features are on."""
    ignored: str = "skip"


def drive(program: Program, secret: HarnessSecret) -> HarnessProgram:
    """Return the project in `program.files` with its harness and build commands. Raises UnsupportedTests."""
    command = _parse_command(parse_test_arguments(program.cmd, "cargo", "test"))
    manifest = _manifest(program)
    cfgs = _resolve_features(manifest.get("features", {}), command)
    package = manifest["package"]
    edition = package.get("edition", "2015")
    library = manifest.get("lib", {})
    root = library.get("path", "src/lib.rs")
    name = library.get("name", package["name"]).replace("-", "_")

    targets = list(_list_test_targets(manifest, program, cfgs))
    unit_tests = UnitTests(program.files, secret, cfgs | {"test"}, command.ignored)
    total = 0
    if posixpath.basename(program.code_path) == RUST_BODY_FILE:
        root = root if root in program.files else "src/main.rs"
        total = unit_tests.instrument(root, posixpath.dirname(root)) if root in program.files else 0
    _refuse_unsupported_tests(program, root, targets, unit_tests.files)

    files = {**program.files, **unit_tests.files}
    files[program.code_path] = harness.build_refusal(program.code) or files[program.code_path]
    commands = []
    externs = {}
    harness_files = set[str]()
    test_calls = [f"{secret.name}_tests()"]

    def add_library(crate: str, library_cfgs: frozenset[str]) -> None:
        externs[crate] = f"lib{crate}.rlib"
        commands.append(
            build_rustc_command(
                root, externs[crate], edition=edition, kind="lib", name=crate, cfgs=sorted(library_cfgs)
            )
        )

    def add_harness(crate_root: str, tests: str) -> None:
        path = harness.build_harness_path(crate_root, secret)
        files[path] = harness.build_harness(secret, tests)
        harness_files.update((crate_root, path))

    # Build the library: plain for the integration tests, and instrumented for its unit tests.
    if targets:
        add_library(name, cfgs)
    else:  # the harness's main needs a crate
        targets = [f"tests/{secret.name}_main.rs"]
        files[targets[0]] = ""
    if total:
        add_library(f"{secret.name}_inside", unit_tests.cfgs)
        test_calls.append(f"{secret.name}_inside::{secret.name}_tests()")
        files[root] += harness.build_crate_part(secret)
        add_harness(root, "\n".join(unit_tests.files.values()))
        harness_files.update(unit_tests.files)

    # Each test file becomes a crate. The last one is the executable, whose main calls the tests of all.
    for number, path in enumerate(targets):
        is_last = number == len(targets) - 1
        tests = harness.instrument_tests(files[path], secret, cfgs | {"test"}, command.ignored)
        total += tests.total
        text = tests.text + harness.build_crate_part(secret)
        crate = f"{secret.name}_{number}"
        if is_last:
            text += f"fn {secret.name}_all() -> {harness.qualify_u64(secret)} {{ {' + '.join(test_calls)} }}\n"
            text += f"fn main() {{ {secret.name}::main({secret.name}_all, {total}) }}\n"
        output = PROGRAM_FILE if is_last else f"lib{crate}.rlib"
        kind = "bin" if is_last else "lib"
        commands.append(
            build_rustc_command(
                path, output, edition=edition, kind=kind, name=crate, cfgs=sorted(cfgs | {"test"}), externs=externs
            )
        )
        if not is_last:
            externs[crate] = output
            test_calls.append(f"{crate}::{secret.name}_tests()")
        add_harness(path, files[path])
        files[path] = text

    # The tests' helper modules must use the secret name of `std` too.
    for path in files:
        if path.startswith("tests/") and path.endswith(".rs") and path not in harness_files:
            files[path] = harness.qualify_std(files[path], secret)

    if not total:
        raise UnsupportedTests("the project has no test that this command runs")
    return HarnessProgram(files, targets[-1], total, tuple(commands), tuple(sorted(harness_files)))


def _parse_command(words: Sequence[str]) -> _Command:
    command = _Command()
    rest = iter(words)
    cargo_words = takewhile(lambda word: word != "--", rest)
    for word in cargo_words:
        name, _, value = word.partition("=")
        if name in ("--features", "-F"):
            command.features += re.split(r"[\s,]+", (value or next(cargo_words, "")).strip())
        elif word == "--all-features":
            command.every = True
        elif word == "--no-default-features":
            command.default = False
        elif word not in _IGNORED_CARGO_FLAGS:
            raise UnsupportedTests(f"cmd has {word!r}, which is not supported for cargo test")

    for word in rest:
        if word in ("--include-ignored", "--ignored"):
            command.ignored = "include" if word == "--include-ignored" else "only"
        elif not _IGNORED_TEST_FLAG.fullmatch(word):
            raise UnsupportedTests(f"cmd has {word!r} after --, which is not supported for cargo test")
    return command


def _manifest(program: Program) -> dict[str, Any]:
    try:
        manifest = tomllib.loads(program.files["Cargo.toml"])
    except KeyError:
        raise UnsupportedTests("the project has no Cargo.toml") from None
    except tomllib.TOMLDecodeError as e:
        raise UnsupportedTests(f"Cargo.toml cannot be read: {e}") from e

    package = manifest.get("package")
    if not isinstance(package, dict) or not isinstance(package.get("name"), str):
        raise UnsupportedTests("Cargo.toml has no [package] with a name")
    if not isinstance(package.get("edition", ""), str) or "workspace" in manifest:
        raise UnsupportedTests("Cargo.toml describes a workspace")

    needed = sorted(_dependencies(manifest))
    if needed:
        raise UnsupportedTests(
            f"Cargo.toml needs the crates {', '.join(needed)}; only the standard library is available"
        )
    if package.get("build", "build.rs" in program.files):
        raise UnsupportedTests("the project has a build script")
    if manifest.get("lib", {}).get("proc-macro"):
        raise UnsupportedTests("the library is a procedural macro")
    if package.get("autotests") is False and "test" not in manifest:
        raise UnsupportedTests("Cargo.toml has no tests: autotests is false")
    return manifest


def _dependencies(tables: dict[str, Any]) -> Iterator[str]:
    for kind in ("dependencies", "dev-dependencies", "build-dependencies"):
        for name, spec in tables.get(kind, {}).items():
            if not (isinstance(spec, dict) and spec.get("optional")):
                yield name
    for table in tables.get("target", {}).values():
        yield from _dependencies(table)


def _resolve_features(table: dict[str, list[str]], command: _Command) -> frozenset[str]:
    """Return `feature="x"` for each enabled feature. Raises UnsupportedTests if one needs a dependency."""
    pending = list(command.features)
    if command.default:
        pending.append("default")
    if command.every:
        pending.extend(table)

    enabled: set[str] = set()
    while pending:
        name = pending.pop()
        if name in enabled or (name == "default" and name not in table):
            continue
        if name not in table:
            raise UnsupportedTests(f"the feature {name} is not in Cargo.toml, or needs a dependency")
        enabled.add(name)
        pending += table[name]
    return frozenset(f'feature="{name}"' for name in enabled)


def _list_test_targets(manifest: dict[str, Any], program: Program, cfgs: frozenset[str]) -> Iterator[str]:
    """Yield root files of the crates with tests, as cargo finds them."""
    declared = manifest.get("test", [])
    paths = set()
    for target in declared:
        path = target.get("path", f"tests/{target.get('name')}.rs")
        paths.add(path)
        if target.get("harness") is False:
            raise UnsupportedTests(f"{path} has its own test harness")
        if path not in program.files:
            raise UnsupportedTests(f"Cargo.toml names {path}, which is not in the project")
        if all(f'feature="{name}"' in cfgs for name in target.get("required-features", ())):
            yield path
    if manifest["package"].get("autotests") is not False:
        for path in sorted(program.files):
            is_top_level = path.count("/") == 1 and fnmatch.fnmatchcase(path, "tests/*.rs")
            if (is_top_level or fnmatch.fnmatchcase(path, "tests/*/main.rs")) and path not in paths:
                yield path


def _refuse_unsupported_tests(program: Program, root: str, targets: list[str], sources: Collection[str]) -> None:
    """Raise UnsupportedTests if cargo would run tests that the harness does not, or the answer is a test file.

    `sources` are the library's files whose unit tests the harness runs.
    """
    path = program.code_path
    if not targets and not sources:
        raise UnsupportedTests("the project has no file in tests/")
    if path in targets or not path.endswith(".rs") or path.startswith("tests/"):
        raise UnsupportedTests(f"code_path is {path}, which is not a file of the library")
    for name, text in program.files.items():
        if name == path:  # the answer's text must not decide whether it is judged
            continue
        if "CARGO_BIN_EXE" in text:
            raise UnsupportedTests(f"{name} starts a program that cargo builds")
        is_outside_harness = name.endswith(".rs") and name not in (*targets, *sources)
        if is_outside_harness and _TEST.search(mask_literals(text, "rust")):
            raise UnsupportedTests(f"{name} has tests that only cargo finds")
    if root not in program.files:
        raise UnsupportedTests(f"the project has no library at {root}")


@dataclass
class UnitTests:
    """The unit tests in a crate's sources, found as rustc finds the files: from the root along each `mod name;`."""

    sources: Mapping[str, str]
    secret: HarnessSecret
    cfgs: frozenset[str]
    ignored: str
    files: dict[str, str] = field(default_factory=dict)
    """The instrumented source files, with the functions that call their tests."""

    def instrument(self, path: str, folder: str) -> int:
        """Instrument a file and its modules, whose files are in `folder`, and return the number of tests."""

        def follow(module: str) -> int:
            below = posixpath.join(folder, module)
            for file in (f"{below}.rs", f"{below}/mod.rs"):
                if file in self.sources:
                    return self.instrument(file, below)
            return 0

        text = _STRICT_LINT.sub(r"\1allow", self.sources[path])
        tests = harness.instrument_tests(text, self.secret, self.cfgs, self.ignored, follow)
        self.files[path] = tests.text
        return tests.total
