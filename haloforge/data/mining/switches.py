"""Compiles many mutants of Rust or Go functions into one build (mutant schemata). An environment variable picks one.

A build takes seconds and a test milliseconds, so mining builds once for hundreds of mutants. The same switch records
which functions a test enters, because cargo's own coverage needs LLVM tools that a default toolchain lacks. Answers are
never verified with these switches.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from haloforge.data.mining.mutating import Mutation
from haloforge.data.mining.syntax import Function, SourceFile, read_field
from haloforge.judge.api.projects import CompiledSuite, mend_imports

MUTANT_VARIABLE = "HALOFORGE_WRONG"
REACHED_VARIABLE = "HALOFORGE_REACHED"
MAX_BUILDS = 8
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


class _Span(NamedTuple):
    """Some lines of a file with switches. A compiler error in them is blamed on this mutant, or else the function."""

    lines: range
    function: Function
    mutant: Mutation | None


class _SwitchCode(NamedTuple):
    """The code around a function's mutants. NUMBER in `case_start` stands for the mutant's number."""

    start: str
    case_start: str
    case_end: str
    end: str


class Switches:
    """Adds a switch between its mutants to each function in `wanted`. `files` maps paths to source files."""

    def __init__(self, files: Mapping[str, SourceFile], wanted: Mapping[Function, Sequence[Mutation]]) -> None:
        self._files = files
        self.functions = list(wanted)
        """The functions, indexed by the numbers that are written to the file that REACHED_VARIABLE names."""
        self._kept = {function: number for number, function in enumerate(wanted)}
        self.wanted = dict.fromkeys((function, mutant) for function, mutants in wanted.items() for mutant in mutants)
        self.numbers: dict[Version, int] = {version: number for number, version in enumerate(self.wanted, 1)}
        """The value of MUTANT_VARIABLE for each mutant; after `install`, only for those that compile."""

    def install(self, suite: CompiledSuite, targets: Collection[str]) -> str:
        """Build, and give the suite the binaries. Return why the build failed, or "".

        Mutants and functions that the compiler rejects are dropped, and the build is repeated.
        """
        originals = {function.path: self._files[function.path].text for function in self.functions}
        for _ in range(MAX_BUILDS):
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

            # A mutant's error may also be reported in the original body, so drop the mutants before the function.
            with_blamed_mutant = {function for function, mutant in blamed if mutant}
            for function, mutant in blamed:
                if mutant:
                    self.numbers.pop((function, mutant), None)
                elif function not in with_blamed_mutant:
                    self._kept.pop(function, None)
            self.numbers = {version: number for version, number in self.numbers.items() if version[0] in self._kept}

        self.numbers = {}
        suite.close()
        return built.errors[0].message if built.errors else built.output.strip()[-300:]

    def _write(self, path: str, file_number: int) -> tuple[str, list[_Span]]:
        """Return the file's text with switches, and its spans.

        A switch goes on the line of the function's opening brace, so only the mutants shift line numbers.
        """
        file = self._files[path]
        output_lines = list[str]()
        spans = list[_Span]()
        copied_lines = 0

        versions: dict[Function, list[tuple[Mutation, int]]] = defaultdict(list)
        for (function, mutant), number in self.numbers.items():
            versions[function].append((mutant, number))

        functions = [function for function in self._kept if function.path == path]
        for function in sorted(functions, key=lambda function: function.first):
            start, end = function.body
            first_line = len(output_lines) + function.first - copied_lines
            output_lines += file.lines[copied_lines : start - 1]
            switch = self._write_switch(file, function, file_number)
            output_lines[-1] += f" {switch.start}"
            head_lines = range(first_line, len(output_lines) + 1)

            for mutant, number in versions[function]:
                body = file.splice_body(function, mutant.lines, mutant.text)
                case_line = len(output_lines) + 1
                output_lines += [switch.case_start.replace("NUMBER", str(number)), *body, switch.case_end]
                spans.append(_Span(range(case_line, len(output_lines) + 1), function, mutant))
            output_lines[-1] += f" {switch.end}"

            # The original body follows, with its closing brace.
            body_line = len(output_lines) + 1
            body_lines = range(body_line, body_line + end - start + 2)
            spans += [_Span(head_lines, function, mutant=None), _Span(body_lines, function, mutant=None)]
            copied_lines = start - 1

        text = "\n".join([*output_lines, *file.lines[copied_lines:]])
        helper = (_RUST if file.language == "rust" else _GO).replace("COUNT", str(len(self.functions)))
        if file.language == "go":
            # Fix the imports, as is done for an answer.
            text = mend_imports(text, "", "\n".join(mutant.text for _, _, mutant in spans if mutant))
            text = re.sub(r"^package\s+\w+", lambda line: line[0] + _GO_IMPORTS, text, count=1, flags=re.M)
        return f"{text}\n{helper.replace('FILE', str(file_number))}", spans

    def _write_switch(self, file: SourceFile, function: Function, file_number: int) -> _SwitchCode:
        number = self._kept[function]
        if file.language == "rust":
            module_depth = sum(bool(re.search(r"\bmod\b", head)) for head in function.scopes)
            module_path = "super::" * module_depth if module_depth else "self::"
            return _SwitchCode(
                start=f"match {module_path}haloforge_switch::on({number}) {{",
                case_start="NUMBER => { return {",
                case_end="}; }",
                end="_ => {} }",
            )

        start = f"switch haloforgeOn{file_number}({number}) {{"
        result = " ".join(read_field(file.find_node(function), "result").split())
        if result:
            return _SwitchCode(start, case_start=f"case NUMBER: return func() {result} {{", case_end="}()", end="};")
        return _SwitchCode(start, case_start="case NUMBER: func() {", case_end="}(); return", end="};")
