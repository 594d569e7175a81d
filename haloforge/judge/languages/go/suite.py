"""Run a mined Go project's tests. `go test -c` builds each package offline, with the original project's build cache."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Collection, Iterator, Sequence
from posixpath import basename, dirname, join, normpath, relpath

from haloforge.core import records as r
from haloforge.judge.answers.lexing import find_identifiers, mask_literals
from haloforge.judge.kinds.project.suites.base import READS_NAME, SKIPPED, USES_COPY, Edit, quote_end
from haloforge.judge.kinds.project.suites.compiled import CANARY_VARIABLE, Binary, BuildError, Built, CompiledSuite
from haloforge.judge.kinds.project.workspace_server import HOME

_NOT_FETCHED = re.compile(r"GOPROXY=off|missing go.sum entry|cannot find module|no required module|read-only file")
_ERROR = re.compile(r"^(\S+\.go):(\d+)(?::\d+)?: (.*)", re.M)
_NOISE_LINE = re.compile(r"\s*(?:=== |--- |FAIL$|exit status|Error Trace:|Test:|\[signal )")
_IGNORED_PATH = re.compile(r"(?:^|/)(?:[._]|testdata/)")
_COMPILER_FLAGS = "-gcflags=-e -dwarf=false"
_DECLARATION = re.compile(
    r"^(?:var|const|type) \((.*?)^\)|^(?:var|const|type|func(?: \(.*?\))?) ([\w, ]+)", re.M | re.S
)
"""A top-level declaration. The groups are the body of a parenthesised one, and the names of a single one."""


class GoSuite(CompiledSuite):
    """A target is a package's folder in the module."""

    list_flags = ("-test.list=.",)

    def compile(self, targets: Collection[str] | None) -> Built:
        go, *flags = self.part.environment.command
        packages = self._list_packages() if targets is None else targets

        built = Built()
        for target in packages:
            path = f"go.tests/{hashlib.sha256(target.encode()).hexdigest()[:12]}.test"
            fast_flags = ("-vet=off", _COMPILER_FLAGS, "-ldflags=-s -w")
            reply = self.run_compiler(
                [go, "test", "-c", "-o", f"{HOME}/{path}", *fast_flags, *flags, f"./{target}"], built
            )
            built.output += reply["output"]
            if not reply["code"] and "no test files" not in reply["output"]:
                built.binaries[target] = Binary(path, normpath(join(self.folder, target)))
            for file, line, message in _ERROR.findall(reply["output"]):
                built.errors.append(BuildError(normpath(join(self.part.folder, file)), int(line), message))
        return built

    def _list_packages(self) -> list[str]:
        """Return the packages that have tests, as `./...` finds them."""
        names = [relpath(name, self.part.folder) for name in self.project.files if name.endswith((".go", "go.mod"))]
        module_folders = [dirname(name) for name in names if basename(name) == "go.mod"]
        nested_modules = tuple(f"{folder}/" for folder in module_folders if folder)

        packages = set()
        for name in names:
            is_ignored = name.startswith(nested_modules) or _IGNORED_PATH.search(name)
            if self.has_tests(name) and not is_ignored:
                packages.add(dirname(name) or ".")
        return sorted(packages)

    def has_tests(self, path: str) -> bool:
        return path.endswith("_test.go")

    def list_target_files(self, target: str) -> list[str]:
        folder = normpath(join(self.part.folder, target))
        return [path for path in self.project.files if self.has_tests(path) and (dirname(path) or ".") == folder]

    def plant_canary(self, text: str, name: str, value: str) -> str:
        def plant(head: re.Match[str]) -> str:
            check = f'func() {{ if haloforgeos.Getenv("{CANARY_VARIABLE}") == "{value}" {{ FAIL }} }}'
            if head[1] in (None, "_"):
                return f"{head[0]} defer {check.replace('FAIL', 'panic(0)')}();"
            return f"{head[0]} {head[1]}.Cleanup({check.replace('FAIL', f'{head[1]}.Fail()')});"  # after subtests too

        planted, count = re.subn(rf"^func {name}\((?:(\w+) )?[\w*.]*\) \{{", plant, text, flags=re.M)
        imported = re.sub(r"^package\s+\w+", r'\g<0>; import haloforgeos "os"', planted, count=1, flags=re.M)
        return imported if count == 1 else text

    def needs_tests_to_build(self, edit: Edit) -> bool:
        """Whether the edit uses a name that only the tests declare. The compiler is asked only if a name matches."""
        target = relpath(dirname(edit.path) or ".", self.part.folder)
        function = "\n".join(edit.text.split("\n")[edit.lines.start - 1 :])  # to the file's end, where helpers are
        tests = "\n".join(
            self.project.files[path][1].decode(errors="replace") for path in self.list_target_files(target)
        )
        declarations = _DECLARATION.findall(mask_literals(tests, "go"))
        test_names = find_identifiers(" ".join(f"{group} {single}" for group, single in declarations))
        original_names = find_identifiers(mask_literals(self.project.read_source(edit.path), "go"))
        new_names = find_identifiers(mask_literals(function, "go")) - original_names
        if new_names.isdisjoint(test_names):
            return False

        builder = self.open_builder()
        go, *flags = self.part.environment.command
        builder.call("write", self.encode(edit.path, edit.text))
        reply = self.run_compiler([go, "list", "-export", _COMPILER_FLAGS, *flags, f"./{target}"], Built())
        builder.call("restore")
        return bool(_ERROR.search(reply["output"]))

    def scan_reaches(self, path: str, text: str) -> Iterator[str]:
        if re.search(r"\bos\.Args\b", mask_literals(text, "go")) or '"test.run"' in text:
            yield READS_NAME
        _, content = self.project.files.get(normpath(f"{self.part.folder}/go.mod"), (0, b""))
        manifest = content.decode(errors="replace")
        for module, version in re.findall(r"(?m)^module\s+(\S+?)(/v\d+)?\s", manifest):
            if set(re.findall(rf'"{re.escape(module)}(/v\d+)?["/]', text)) - {version}:
                yield USES_COPY

    def explain_no_build(self, built: Built) -> str:
        if _NOT_FETCHED.search(built.output):
            why = f"the dependencies of {self.project.name} are not fetched; run `go mod download` in its folder"
        else:
            why = f"the tests of {self.project.name} do not build; `go test ./...` must work in its folder"
        return why + quote_end(built.output)

    def parse_names(self, listed: str) -> list[str]:
        return re.findall(r"^(?:Test|Example|Fuzz)\w*$", listed, re.M)

    def select_tests(self, names: Sequence[str]) -> list[str]:
        """Return the flags that run these tests, spelled as `go test` spells them, since tests may read them."""
        return [f"-test.run=^{'$|^'.join(names)}$", "-test.v=true", "-test.paniconexit0"]

    def parse_outcome(self, name: str, output: str) -> tuple[str, str]:
        if f"--- PASS: {name} (" in output and re.search(r"^PASS$", output, re.M):
            return r.PASSED, ""
        if f"--- SKIP: {name} (" in output:
            return SKIPPED, ""

        before_stack_trace = output.partition("\ngoroutine ")[0]
        lines = [" ".join(line.split()) for line in before_stack_trace.split("\n") if not _NOISE_LINE.match(line)]
        message = "\n".join(filter(None, lines))
        return r.TESTS_FAILED, re.sub(r"\b0x[0-9a-f]{6,}\b", "0x...", message)
