"""Many mutants of Rust or Go functions in one build, of which a variable chooses one (mutant schemata).

A build takes seconds and a test milliseconds, so mining builds once for hundreds of mutants. The same switch notes
which functions a test enters: cargo's own coverage needs LLVM's tools, which a toolchain does not have by default.
Verdicts do not use any of this.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence

from haloforge.data.mining.mutating import Mutation
from haloforge.data.mining.syntax import Function, SourceFile, read_field
from haloforge.judge.languages.go.imports import mend_imports
from haloforge.judge.verifiers.projects.suites.compiled import CompiledSuite

WRONG_VARIABLE = "HALOFORGE_WRONG"
REACHED_VARIABLE = "HALOFORGE_REACHED"
MOST_BUILDS = 8
_RUST = """
mod haloforge_switch {
    extern crate std;
    use self::std::prelude::v1::*;
    use self::std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
    const NO: AtomicBool = AtomicBool::new(false);
    static SEEN: [AtomicBool; COUNT] = [NO; COUNT];
    static WRONG: AtomicUsize = AtomicUsize::new(0);
    pub fn on(function: usize) -> usize {
        if !SEEN[function].load(Relaxed) {
            WRONG.store(std::env::var("HALOFORGE_WRONG").ok().and_then(|n| n.parse().ok()).unwrap_or(0), Relaxed);
            SEEN[function].store(true, Relaxed);
            if let Ok(path) = std::env::var("HALOFORGE_REACHED") {
                if let Ok(mut file) = std::fs::OpenOptions::new().append(true).create(true).open(path) {
                    let _ = std::io::Write::write_all(&mut file, (function.to_string() + "\\n").as_bytes());
                }
            }
        }
        WRONG.load(Relaxed)
    }
}
"""
_GO = """
var haloforgeSeenFILE [COUNT]bool
var haloforgeWrongFILE, _ = haloforgestrconv.Atoi(haloforgeos.Getenv("HALOFORGE_WRONG"))
var haloforgeReachedFILE = haloforgeos.Getenv("HALOFORGE_REACHED")

func haloforgeOnFILE(function int) int {
	if haloforgeReachedFILE != "" && !haloforgeSeenFILE[function] {
		haloforgeSeenFILE[function] = true
		flags := haloforgeos.O_APPEND | haloforgeos.O_CREATE | haloforgeos.O_WRONLY
		if file, err := haloforgeos.OpenFile(haloforgeReachedFILE, flags, 0644); err == nil {
			file.WriteString(haloforgestrconv.Itoa(function) + "\\n")
			file.Close()
		}
	}
	return haloforgeWrongFILE
}
"""
_GO_IMPORTS = '; import haloforgeos "os"; import haloforgestrconv "strconv"'
Version = tuple[Function, Mutation]
_Span = tuple[range, Function, Mutation | None]
"""A range of lines in a file with switches, and the function and mutant that it belongs to."""


class Switches:
    """Adds a switch between its mutants to each function in `wanted`. `files` maps paths to source files."""

    def __init__(self, files: Mapping[str, SourceFile], wanted: Mapping[Function, Sequence[Mutation]]) -> None:
        self._files = files
        self.functions = list(wanted)
        """The functions, indexed by the numbers that are written to the file that REACHED_VARIABLE names."""
        self._kept = {function: number for number, function in enumerate(wanted)}
        self.wanted = dict.fromkeys((function, mutant) for function, mutants in wanted.items() for mutant in mutants)
        self.numbers: dict[Version, int] = {version: number for number, version in enumerate(self.wanted, 1)}
        """The value of WRONG_VARIABLE for each mutant; after `install`, only for those that compile."""

    def install(self, suite: CompiledSuite, targets: Collection[str]) -> str:
        """Build, without what the compiler refuses, and give the suite the binaries. Returns why it failed, or ""."""
        originals = {function.path: self._files[function.path].text for function in self.functions}
        for _ in range(MOST_BUILDS):
            paths = sorted({function.path for function in self._kept})
            written = {path: self._write(path, file_number) for file_number, path in enumerate(paths)}
            texts = originals | {path: text for path, (text, _) in written.items()}
            built, binaries = suite.build(texts, targets, retries=True)
            if not built.errors and set(targets) <= built.binaries.keys():
                suite.install(built, binaries)
                return ""

            blamed = []
            for path, line, _ in built.errors:
                if path in written:
                    _, spans = written[path]
                    blamed += [(function, mutant) for lines, function, mutant in spans if line in lines]
            if not blamed:
                break

            # A mutant's error may be reported in the function's own body too, so the mutants go first.
            with_version = {function for function, mutant in blamed if mutant}
            for function, mutant in blamed:
                if mutant:
                    self.numbers.pop((function, mutant), None)
                elif function not in with_version:
                    self._kept.pop(function, None)
            self.numbers = {version: number for version, number in self.numbers.items() if version[0] in self._kept}

        self.numbers = {}
        suite.close()
        return built.errors[0].message if built.errors else built.output.strip()[-300:]

    def _write(self, path: str, file_number: int) -> tuple[str, list[_Span]]:
        """Return the file with switches, and its spans. A switch shares the brace's line: only mutants move lines."""
        file = self._files[path]
        rows = list[str]()
        spans = list[_Span]()
        done = 0

        versions: dict[Function, list[tuple[Mutation, int]]] = defaultdict(list)
        for (function, mutant), number in self.numbers.items():
            versions[function].append((mutant, number))

        functions = [function for function in self._kept if function.path == path]
        for function in sorted(functions, key=lambda function: function.first):
            start, end = function.body
            first = len(rows) + function.first - done
            rows += file.lines[done : start - 1]
            switch, before, after, default = self._describe_switch(file, function, file_number)
            rows[-1] += f" {switch}"
            opened = len(rows)
            for mutant, number in versions[function]:
                body = file.splice_body(function, mutant.lines, mutant.text)
                spans.append((range(len(rows) + 1, len(rows) + len(body) + 3), function, mutant))
                rows += [before.replace("NUMBER", str(number)), *body, after]
            rows[-1] += f" {default}"
            spans.append((range(first, opened + 1), function, None))
            spans.append((range(len(rows) + 1, len(rows) + end - start + 3), function, None))
            done = start - 1

        text = "\n".join([*rows, *file.lines[done:]])
        helper = (_RUST if file.language == "rust" else _GO).replace("COUNT", str(len(self.functions)))
        if file.language == "go":
            text = mend_imports(
                text, "", "\n".join(mutant.text for _, _, mutant in spans if mutant)
            )  # as for an answer
            text = re.sub(r"^package\s+\w+", lambda line: line[0] + _GO_IMPORTS, text, count=1, flags=re.M)
        return f"{text}\n{helper.replace('FILE', str(file_number))}", spans

    def _describe_switch(self, file: SourceFile, function: Function, file_number: int) -> tuple[str, str, str, str]:
        """Return the code that opens the switch, precedes each mutant, follows it, and closes the switch."""
        number = self._kept[function]
        if file.language == "rust":
            up = "super::" * sum(bool(re.search(r"\bmod\b", head)) for head in function.scopes) or "self::"
            return f"match {up}haloforge_switch::on({number}) {{", "NUMBER => { return {", "}; }", "_ => {} }"
        result = " ".join(read_field(file.find_node(function), "result").split())
        before, after = (f"return func() {result} {{", "}()") if result else ("func() {", "}(); return")
        return f"switch haloforgeOn{file_number}({number}) {{", f"case NUMBER: {before}", after, "};"
