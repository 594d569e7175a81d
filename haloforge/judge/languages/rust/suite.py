"""Run a mined Rust project's unit and integration tests, built by cargo offline and incrementally. No doc tests."""

from __future__ import annotations

import contextlib
import json
import re
import tomllib
from collections.abc import Collection, Iterator, Sequence
from posixpath import dirname, join, normpath, relpath
from typing import Any

from haloforge.core import records as r
from haloforge.judge.answers.lexing import mask_literals
from haloforge.judge.kinds.project import layout
from haloforge.judge.kinds.project.suites.base import READS_NAME, SKIPPED, USES_COPY, quote_end
from haloforge.judge.kinds.project.suites.compiled import CANARY_VARIABLE, Binary, BuildError, Built, CompiledSuite
from haloforge.judge.kinds.project.workspace import PROJECT
from haloforge.judge.kinds.project.workspace_server import HOME

# Paths relative to the sandbox's folder.
TARGET_FOLDER = "cargo.target"
CARGO_HOME = "cargo.home"

_NOT_FETCHED = re.compile(r"--offline|offline mode|no matching package|failed to download|failed to load source")
_CANARY = (
    " extern crate std as haloforge_std; struct HaloforgeEnd; impl Drop for HaloforgeEnd { fn drop(&mut self) {"
    f' if haloforge_std::env::var("{CANARY_VARIABLE}").map_or(false, |value| value == "VALUE") {{ panic!() }} }} }}'
    " let _haloforge_end = HaloforgeEnd;"
)


class RustSuite(CompiledSuite):
    """A target is "package folder:kind:name"."""

    unwatched = (TARGET_FOLDER, CARGO_HOME)
    list_flags = ("--list", "--format", "terse")

    def compile(self, targets: Collection[str] | None) -> Built:
        cargo, *flags = self.part.environment.command
        subcommand = (
            ["build", "--tests", "--keep-going"] if targets is None else ["test", "--no-run", *_select(targets)]
        )
        built = Built()
        reply = self.run_compiler([cargo, *subcommand, "--offline", "--message-format=json", *flags], built)

        for line in reply["output"].split("\n"):
            event = json.loads(line) if line.startswith('{"reason"') and line.endswith("}") else {}
            if event.get("executable"):
                path = relpath(event["executable"], reply["home"])
                kind = event["target"]["kind"][0]
                folder = relpath(dirname(event["manifest_path"]), reply["home"])
                target = f"{relpath(folder, self.folder)}:{kind}:{event['target']['name']}"
                if not event["profile"]["test"]:
                    built.programs.append(path)
                elif targets is None or target in targets:
                    built.binaries[target] = Binary(path, folder)
            elif event.get("reason") == "compiler-message" and event["message"]["level"] == "error":
                built.errors += self._locate(event["message"])
            elif not event:
                built.output += line + "\n"
        return built

    def _locate(self, message: dict[str, Any]) -> list[BuildError]:
        """Return a compiler message's errors. One inside a macro is located where the macro is used."""
        errors = []
        for span in message["spans"]:
            if span["is_primary"]:
                while span.get("expansion"):
                    span = span["expansion"]["span"]
                path = relpath(normpath(join(self.folder, span["file_name"])), PROJECT)
                errors.append(BuildError(path, span["line_start"], message["message"]))
        return errors

    def has_tests(self, path: str) -> bool:
        return layout.belongs_to_tests(path) or b"test]" in self.project.files[path][1]

    def list_target_files(self, target: str) -> list[str]:
        package, kind, _ = target.rsplit(":", 2)
        folder = normpath(join(self.part.folder, package, "tests" if kind == "test" else "src"))
        return [path for path in self.project.files if path.endswith(".rs") and layout.is_inside(path, folder)]

    def plant_canary(self, text: str, name: str, value: str) -> str:
        head = rf"#\[(?:\w+::)?test\]\s*(?:pub |async )*fn {re.escape(name.rpartition(':')[2])}\(\)[^{{;]*\{{"
        return re.sub(head + r"(?!\s*#!)", lambda match: match[0] + _CANARY.replace("VALUE", value), text)

    def scan_reaches(self, path: str, text: str) -> Iterator[str]:
        mask = mask_literals(text, "rust")
        if "env::args" in mask or ("thread::current" in mask and ".name()" in mask):
            yield READS_NAME
        for file in (name for name in self.project.files if name.endswith("Cargo.toml")):
            with contextlib.suppress(ValueError, KeyError):
                manifest = tomllib.loads(self.project.read_source(file))
                for alias, source in (manifest.get("dependencies", {}) | manifest.get("dev-dependencies", {})).items():
                    is_copy = isinstance(source, dict) and source.get("package") == manifest["package"]["name"]
                    if is_copy and re.search(rf"\b{alias.replace('-', '_')}\s*(?:::|as\b)", mask):
                        yield USES_COPY

    def explain_no_build(self, built: Built) -> str:
        if _NOT_FETCHED.search(built.output):
            why = f"the dependencies of {self.project.name} are not fetched; run `cargo fetch` in its folder"
        else:
            why = f"the tests of {self.project.name} do not build; `cargo test --offline` must work in its folder"
        first_errors = [f"{path}: {error}" for path, _, error in built.errors[:3]]
        return why + quote_end("\n".join([built.output, *first_errors]))

    def parse_names(self, listed: str) -> list[str]:
        return re.findall(r"^(\S+): test$", listed, re.M)

    def select_tests(self, names: Sequence[str]) -> list[str]:
        return [*names, "--exact", "--test-threads=1", "--color=never"]

    def parse_outcome(self, name: str, output: str) -> tuple[str, str]:
        if "\ntest result: ok. 1 passed;" in output:
            return r.PASSED, ""
        if "\ntest result: ok. 0 passed;" in output:
            return SKIPPED, ""
        panic = re.search(r"panicked at [^\n]*?:\d+:\d+:\n(.*?)\n(?:note: run with|\n|\Z)", output, re.S)
        return r.TESTS_FAILED, panic[1] if panic else output.strip().rpartition("\nfailures:")[0][-300:].strip()

    def list_test_variables(self, folder: str) -> dict[str, str]:
        return {"CARGO_MANIFEST_DIR": f"{HOME}/{folder}"}


def _select(targets: Collection[str]) -> list[str]:
    flags = set()
    for target in targets:
        _, kind, name = target.rsplit(":", 2)
        flags.add(f"--{kind}={name}" if kind in ("test", "bin", "example", "bench") else "--lib")
    return sorted(flags)
