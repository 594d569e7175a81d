"""The Go test harness, which replaces `go test`: it imports the package under test and has `testing` call each Test.

The answer cannot refer to the harness's package, replace a test (its own TestMain is never called), or reach the tests'
variables by name. The compiler checks that the answer has not redefined a predeclared name that the tests use.

Examples with an output comment run after the tests. `testing` compares their output, and only the exit status reports
a mismatch. Benchmarks are not run, and fuzz targets are refused.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from haloforge.judge.answers.assemble import Program
from haloforge.judge.answers.lexing import (
    find_declarations,
    find_identifiers,
    mask_literals,
)
from haloforge.judge.kinds.record import Layout
from haloforge.judge.languages.go.compiler import LINK_CONFIG, find_toolchain
from haloforge.judge.languages.go.source import (
    Example,
    check_tests,
    find_examples,
    list_imports,
    read_package_name,
    rename_identifiers,
)
from haloforge.judge.verifiers.harness import NONCE_BYTES, HarnessProgram, HarnessSecret, UnsupportedTests

ONLY_STANDARD = "write the tests without it, or make tasks of a project that has it: haloforge data mine"
_MAIN = re.compile(r"func\s+main\s*\(\s*\)\s*$")
_NAME_CHECKS = {
    "true": "const _ bool = true\nvar _ = map[bool]int{true: 0, 0 != 0: 0}",
    "false": "const _ bool = false\nvar _ = map[bool]int{false: 0, 0 == 0: 0}",
    "nil": "var _ []struct{} = nil\nvar _ func() = nil",
    "len": 'const _ = len("")',
    "cap": "const _ = cap([1]struct{}{})",
    "append": 'var _ = append([]byte(nil), ""...)',
    "panic": "func _() struct{} { panic(0) }",
    "error": "func _(x error) { _ = x.Error }",
    "bool": "func _(x bool) { _ = NAMEstrconv.FormatBool(x) }",
    "int": "func _(x int) { _ = NAMEstrconv.Itoa(x) }",
    "int64": "func _(x int64) { _ = NAMEstrconv.FormatInt(x, 10) }",
    "uint64": "func _(x uint64) { _ = NAMEstrconv.FormatUint(x, 10) }",
    "float32": "func _(x float32) { _ = NAMEmath.Float32bits(x) }",
    "float64": "func _(x float64) { _ = NAMEmath.Float64bits(x) }",
    "string": "func _(x string) { _ = NAMEutf8.RuneCountInString(x) }",
    "byte": "func _(x byte) { _ = NAMEutf8.RuneStart(x) }",
    "rune": "func _(x rune) { _ = NAMEutf8.RuneLen(x) }",
}
"""Predeclared name → declarations that compile only if that name has its built-in meaning."""
_CHECK_IMPORTS = {"strconv": "strconv", "math": "math", "utf8": "unicode/utf8"}


@dataclass(frozen=True, slots=True)
class Package:
    """Files of one package, as they are compiled together."""

    path: str
    """The import path."""
    files: tuple[str, ...]
    """Keys of the program's files."""
    tests: tuple[str, ...] = ()
    """Names of the test functions to run."""
    test_main: str = ""
    examples: tuple[Example, ...] = ()
    """The examples that the tests define."""
    own_examples: tuple[Example, ...] = ()
    """The examples that the answer defines in a test file. They count only if they fail."""
    folder: str = "."
    """Where its tests run."""
    flags: tuple[str, ...] = ()


def drive(program: Program, secret: HarnessSecret) -> HarnessProgram:
    """Add the harness to tests in their own file (go_test), the answer's (append_go_test) or a main (append_main)."""
    if program.layout is Layout.MAIN:
        return _drive_main(program, secret)

    code = program.code
    tests = program.tests
    has_test_file = program.layout is Layout.TEST_FILE
    examples = find_examples(tests)
    if not program.checks and not examples:
        raise UnsupportedTests("the tests have no function Test… (t *testing.T)")
    test_main = check_tests(tests)

    secret_names = find_exposed_names(tests, code, secret)
    # In a shared file, the answer could open a comment that swallows a test, and define that test itself.
    if not has_test_file:
        secret_names |= {name: secret.name.upper() + name for name in (*program.checks, test_main) if name}
    tests = rename_identifiers(tests, secret_names)

    guard_file = f"{secret.name}_test.go"
    if not has_test_file:
        files = {program.main: code.rstrip("\n") + "\n\n" + tests.lstrip("\n")}
        package_name = read_package_name(code)
    else:
        files = {name: tests if name.endswith("_test.go") else text for name, text in program.files.items()}
        package_name = read_package_name(program.tests)
    test_functions = tuple(secret_names.get(name, name) for name in program.checks)
    test_main = secret_names.get(test_main, test_main)

    # An external test package (`x_test`) imports the answer, so its one non-standard import is the answer's path.
    path = "answer"
    non_standard = sorted(list_imports(program.tests) - {"C"} - set(find_toolchain().public)) if has_test_file else []
    if package_name.endswith("_test") and has_test_file:
        if len(non_standard) == 1:
            path = non_standard[0]
            non_standard = []
        files[guard_file] = build_guard(package_name.removesuffix("_test"), (), (), secret)
        test_package = Package(f"{path}_test", ("sol_test.go",), test_functions, test_main, examples)
        packages = [Package(path, ("sol.go", guard_file)), test_package]
    else:
        files[guard_file] = build_guard(
            package_name, find_identifiers(mask_literals(program.tests, "go")), secret_names, secret
        )
        own_examples = () if has_test_file else find_examples(code)
        packages = [Package(path, (*files,), test_functions, test_main, examples, own_examples)]

    if non_standard:
        raise UnsupportedTests(
            f"the tests import {', '.join(non_standard)}, which is not in the standard library; {ONLY_STANDARD}"
        )
    return drive_packages(files, packages, secret, program.checks)


def find_exposed_names(tests: str, code: str, secret: HarnessSecret) -> dict[str, str]:
    """Map the tests' package-level variables that the answer mentions to secret names. Assumes gofmt's layout.

    A mention in a comment counts, because `//go:linkname` is a comment. A name that is also used for a field or a
    method is not renamed.
    """
    mask = mask_literals(tests, "go")
    name_lists = re.findall(r"^var[ \t]+(\w+(?:[ \t]*,[ \t]*\w+)*)", mask, re.M)
    for group in re.findall(r"^var[ \t]*\(\n(.*?)^\)", mask, re.M | re.S):
        name_lists += re.findall(r"^\t(\w+(?:[ \t]*,[ \t]*\w+)*)[ \t]", group, re.M)
    names = {name.strip() for head in name_lists for name in head.split(",")} - {"_"}

    renamable = [name for name in sorted(names) if not re.search(rf"\.\s*{name}\b", mask)]
    return {name: secret.name.upper() + name for name in renamable if re.search(rf"\b{name}\b", code)}


def build_guard(package: str, used: Iterable[str], taken: Iterable[str], secret: HarnessSecret) -> str:
    """Return a file that compiles only if the answer has not redefined names that the tests rely on.

    Args:
        used: the identifiers in the tests.
        taken: the tests' original names. Each gets a dummy function, so an answer that declares it does not compile.
    """
    predeclared = sorted(_NAME_CHECKS.keys() & used)
    checks = "\n".join(_NAME_CHECKS[name] for name in predeclared).replace("NAME", secret.name)

    imports = ""
    for name, path in _CHECK_IMPORTS.items():
        alias = secret.name + name
        if f"{alias}." in checks:
            imports += f'import {alias} "{path}"\n'

    dummies = "".join(f"func {name}() {{}}\n" for name in sorted(taken))
    return f"package {package}\n\n{imports}\n{checks}\n{dummies}"


def drive_packages(
    files: Mapping[str, str], packages: Sequence[Package], secret: HarnessSecret, names: Sequence[str]
) -> HarnessProgram:
    """Add the harness's main to `packages`, which must be in dependency order. Raises UnsupportedTests.

    Args:
        names: the names that `testing` gives the tests of all packages, in order.
    """
    tested = [package for package in packages if package.tests or package.examples]
    has_test_main = any(package.test_main for package in tested)
    if has_test_main and len(tested) > 1:
        raise UnsupportedTests("the tests have a TestMain, which is only supported with a single package")

    calls = []
    folders = []
    for number, package in enumerate(tested):
        for test in package.tests:
            calls.append(f"tests{number}.{test}")
            folders.append(package.folder)
    test_rows = [
        f'\t\t{{"{name}", run({number}, "{folder}", {call})}},\n'
        for number, (name, folder, call) in enumerate(zip(names, folders, calls, strict=True))
    ]

    # Only the tests' examples count towards the total. The answer's own are run too, but can only fail.
    total = len(calls)
    example_rows = ""
    for number, package in enumerate(tested):
        for example in (*package.examples, *package.own_examples):
            call = f"tests{number}.{example.name}"
            if example in package.examples:
                call = f'ends({total}, "{package.folder}", {call})'
                total += 1
            unordered = "true" if example.unordered else "false"
            example_rows += f'\t\t{{"{example.name}", {call}, {_quote(example.output)}, {unordered}}},\n'

    start = "testing.Main(func(_, _ string) (bool, error) { return true, nil }, tests, nil, examples)"
    extra_imports = ""
    if has_test_main:
        start = f"tests0.{tested[0].test_main}(testing.MainStart(testdeps.TestDeps{{}}, tests, nil, nil, examples))"
        extra_imports = '\t"testing/internal/testdeps"\n'
    extra_imports += "".join(f'\ttests{number} "{package.path}"\n' for number, package in enumerate(tested))

    substitutions = {
        "IMPORTS": _IMPORTS + extra_imports,
        "START": start,
        "ROWS": "".join(test_rows),
        "EXAMPLES": example_rows,
    }
    return _assemble_with_harness(files, packages, _TESTS, substitutions, total, secret)


def _quote(text: str) -> str:
    """Return `text` as a Go string literal."""
    escaped = ""
    for byte in text.encode():
        is_plain = 32 <= byte < 127 and byte not in b'"\\'
        escaped += chr(byte) if is_plain else f"\\x{byte:02x}"
    return f'"{escaped}"'


def _drive_main(program: Program, secret: HarnessSecret) -> HarnessProgram:
    """Add the harness to tests that are a `main` function."""
    mask = mask_literals(program.tests, "go")
    mains = [item for item in find_declarations(mask, "go") if item.brace >= 0 and _MAIN.match(item.head)]
    if len(mains) != 1:
        raise UnsupportedTests(f"the tests have {len(mains)} functions called main; expected one")
    if re.search(r"\b(?:os|syscall)\s*\.\s*Exit\s*\((?!\s*[1-9]\d*\s*\))", mask):
        raise UnsupportedTests("the tests' main calls os.Exit; let it return if all is well, and panic if not")

    name = secret.name.upper()
    tests = rename_identifiers(program.tests, {"main": name})
    package_name = read_package_name(program.code)
    files = {
        program.main: program.code.rstrip("\n") + "\n\n" + tests.lstrip("\n"),
        f"{secret.name}_test.go": build_guard(package_name, find_identifiers(mask), ("main",), secret),
    }
    substitutions = {"IMPORTS": '\t"syscall"\n\ttests "answer"\n'}
    packages = [Package("answer", tuple(files))]
    body = f"\ttests.{name}()\n\tanswer(1)\n"
    return _assemble_with_harness(files, packages, body, substitutions, total=1, secret=secret)


def _assemble_with_harness(
    files: Mapping[str, str],
    packages: Sequence[Package],
    body: str,
    substitutions: dict[str, str],
    total: int,
    secret: HarnessSecret,
) -> HarnessProgram:
    """Write the harness and the build commands.

    `substitutions` are applied last and in order, because they contain text of the task or the answer.
    """
    main = f"{secret.name}.go"
    text = _HARNESS.replace("BODY", body)
    numbers = {"TOTAL": total, "BYTES": NONCE_BYTES, "KEY": secret.key, "LESSER": secret.failure_key}
    for placeholder, value in {"NAME": secret.name, **numbers, **substitutions}.items():
        text = text.replace(placeholder, str(value))

    go = find_toolchain()
    archives = {package.path: f"p{number}.a" for number, package in enumerate(packages)}
    commands = [go.compile(p.path, archives[p.path], p.files, flags=p.flags) for p in packages]
    commands += [go.compile("main", "main.a", [main], LINK_CONFIG), go.link("main.a")]
    harness_files = (main, "main.a", *archives.values(), *(name for name in files if name.endswith("_test.go")))
    all_files = {**files, **go.configs(archives), main: text}
    last_line = b"PASS\n" if '"testing"' in text else b""
    return HarnessProgram(all_files, main, total, tuple(commands), harness_files, last_line=last_line)


_IMPORTS = '\t"flag"\n\t"os"\n\t"sync/atomic"\n\t"syscall"\n\t"testing"\n'
# The harness's function has a secret name, because //go:linkname can reach into other packages by name.
_HARNESS = """package main

import (
IMPORTS)

func main() { NAME() }

func NAME() {
	var nonce [BYTES]byte
	for got := 0; got < BYTES; {
		n, err := syscall.Read(0, nonce[got:])
		if err != syscall.EINTR && n <= 0 {
			break
		}
		if n > 0 {
			got += n
		}
	}
	var given uint64
	for _, c := range nonce {
		if c >= 'a' {
			c -= 'a' - '0' - 10
		}
		given = given<<4 + uint64(c-'0')
	}
	answer := func(passed int) {
		x := given ^ KEY
		if passed < TOTAL {
			x = given ^ LESSER
		}
		x += uint64(passed) * 0x9E3779B97F4A7C15
		x = (x ^ (x >> 30)) * 0xBF58476D1CE4E5B9
		x = (x ^ (x >> 27)) * 0x94D049BB133111EB
		x ^= x >> 31
		line := []byte("\\n")
		for at := 60; at >= 0; at -= 4 {
			line = append(line, "0123456789abcdef"[x>>at&15])
		}
		syscall.Write(1, append(line, '\\n'))
	}
BODY}
"""
_TESTS = """	var passed [TOTAL]bool
	var ended int32
	home, _ := os.Getwd()
	end := func() {
		if atomic.AddInt32(&ended, 1) == TOTAL {
			count := 0
			for _, good := range passed {
				if good {
					count++
				}
			}
			answer(count)
		}
	}
	ends := func(number int, folder string, example func()) func() {
		return func() {
			os.Chdir(home + "/" + folder)
			example()
			passed[number] = true
			end()
		}
	}
	run := func(number int, folder string, test func(*testing.T)) func(*testing.T) {
		return func(t *testing.T) {
			returned := false
			t.Cleanup(func() { // the last of the test: its own clean-ups and subtests came before
				passed[number] = !t.Failed() && (returned || t.Skipped() && !testing.Short())
				end()
			})
			os.Chdir(home + "/" + folder)
			test(t)
			returned = true
		}
	}
	_, _ = run, ends
	tests := []testing.InternalTest{
ROWS	}
	examples := []testing.InternalExample{
EXAMPLES	}
	os.Args = []string{"program"}
	testing.Init()
	for _, f := range [][2]string{
		{"run", ""}, {"skip", ""}, {"list", ""}, {"bench", ""}, {"fuzz", ""}, {"fuzzworker", "false"}, {"cpu", ""},
		{"short", "false"}, {"failfast", "false"}, {"count", "1"}, {"shuffle", "off"}, {"timeout", "0"},
	} {
		if flag.Lookup("test."+f[0]) != nil && flag.Set("test."+f[0], f[1]) != nil {
			os.Exit(3)
		}
	}
	START
"""
