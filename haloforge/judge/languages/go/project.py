"""Test a Go project folder as `go test` would, building package by package, with the harness of single answers.

Supported is one module without requirements, with packages in sub-folders and internal or external (`x_test`) tests.
Files for other systems are left out. cgo, embedded files and unsupported commands are refused with a message that
names the cause.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Mapping
from dataclasses import dataclass, replace
from graphlib import CycleError, TopologicalSorter

from haloforge.judge.answers.assemble import Program
from haloforge.judge.answers.lexing import find_identifiers, mask_literals
from haloforge.judge.languages.go.assemble import find_test_names
from haloforge.judge.languages.go.compiler import find_toolchain
from haloforge.judge.languages.go.harness import Package, build_guard, drive_packages, find_exposed_names
from haloforge.judge.languages.go.source import (
    check_tests,
    find_examples,
    list_imports,
    read_package_name,
    rename_identifiers,
)
from haloforge.judge.verifiers.harness import HarnessProgram, HarnessSecret, UnsupportedTests, parse_test_arguments

_IGNORED_FLAG = re.compile(r"--?(?:v|json|cover|failfast|(?:count|timeout|vet|shuffle)=\S+)$")
_IGNORED_PATH = re.compile(r"(?:^|/)(?:testdata|vendor|[._][^/]*)(?:/|$)")
"""Folders and files that the go command ignores."""
_SYSTEMS = "aix|android|darwin|dragonfly|freebsd|illumos|ios|js|linux|netbsd|openbsd|plan9|solaris|wasip1|windows|zos"
_PROCESSORS = "386|amd64|arm|arm64|loong64|mips|mips64|mips64le|mipsle|ppc64|ppc64le|riscv64|s390x|wasm"
_SUFFIX = re.compile(rf"(?:_({_SYSTEMS}))?(?:_({_PROCESSORS}))?(?:_test)?\.go$")


@dataclass(frozen=True, slots=True)
class _Project:
    module: str
    """The module's import path."""
    flags: tuple[str, ...]
    given: Mapping[str, str]
    """The task's files: all but the answer."""
    files: dict[str, str]
    """What is built: the given files, the answer, and the guard once that is added."""


def drive(program: Program, secret: HarnessSecret) -> HarnessProgram:
    """Add the harness for the packages that `go test` names: none, `.`, `./...`, `./folder` or `./folder/...`."""
    patterns = _read_patterns(program)
    given = {name: text for name, text in program.files.items() if name != program.code_path}
    module, flags = _read_module(given)
    files = {posixpath.normpath(name): text for name, text in program.files.items()}
    project = _Project(module, flags, given, files)

    folders: dict[str, list[str]] = {}
    for name in sorted(map(posixpath.normpath, program.files)):
        if is_built(name, given.get(name, ""), find_toolchain().release) and not _IGNORED_PATH.search(name):
            folders.setdefault(posixpath.dirname(name), []).append(name)

    # Every package is built, since another may import it. Only those that the command names get their tests.
    packages = []
    for folder, names in folders.items():
        is_tested = any(_covers(pattern, folder) for pattern in patterns)
        chosen = [name for name in names if is_tested or not name.endswith("_test.go")]
        packages += _make_packages(project, folder, chosen, secret)
    if not any(package.tests or package.examples for package in packages):
        raise UnsupportedTests(f"no package that {program.cmd!r} names has a function Test… (t *testing.T)")

    ordered = _sort_packages(packages, project)
    tests = [test for package in ordered for test in package.tests]
    return drive_packages(project.files, ordered, secret, tests)


def _read_patterns(program: Program) -> list[str]:
    """Return the packages that the command names. Raises UnsupportedTests if it asks for anything else."""
    arguments = parse_test_arguments(program.cmd, "go", "test")
    patterns = [word for word in arguments if not _IGNORED_FLAG.match(word)] or ["."]
    for word in patterns:
        if not re.match(r"\.(?:/|$)", word):
            raise UnsupportedTests(f"cmd {program.cmd!r} has {word!r}; use packages such as ./... and flags such as -v")
    return patterns


def _covers(pattern: str, folder: str) -> bool:
    """Return whether a package pattern such as `./a/...` includes `folder`."""
    path = posixpath.normpath(pattern)
    if posixpath.basename(path) == "...":
        parent = posixpath.dirname(path)
        return not parent or folder == parent or folder.startswith(parent + "/")
    return folder == ("" if path == "." else path)


def _read_module(given: Mapping[str, str]) -> tuple[str, tuple[str, ...]]:
    """Return the module's path, and the compiler's flags for the language version that it names."""
    files = [name for name in given if posixpath.basename(name) in ("go.mod", "go.work")]
    if files != ["go.mod"]:
        raise UnsupportedTests(f"the project has {', '.join(files) or 'no go.mod'}; expected one go.mod, at its top")

    text = re.sub(r"//[^\n]*", "", given["go.mod"])
    module = re.search(r"^\s*module\s+\"?([^\s\"]+)", text, re.M)
    required = re.findall(r"^\s*(?:require\s+)?([\w.-]+\.[\w.-]+/\S+)\s+v\d", text, re.M)
    if not module or required or re.search(r"^\s*require\b", text, re.M):
        raise UnsupportedTests(
            f"go.mod requires {', '.join(dict.fromkeys(required)) or 'modules'}; only the standard library is available"
        )

    language = re.search(r"^\s*go\s+(\d+)\.(\d+)", text, re.M)
    major, minor = (int(language[1]), int(language[2])) if language else (1, 16)  # the go command's default
    release = find_toolchain().release
    if (major, minor) > release:  # a compile error could then be the old compiler's fault
        raise UnsupportedTests(f"go.mod wants Go {major}.{minor}; this machine has Go {release[0]}.{release[1]}")
    return module[1], (f"-lang=go{major}.{minor}",)


def _make_packages(project: _Project, folder: str, names: list[str], secret: HarnessSecret) -> list[Package]:
    """Return a folder's package with its internal tests, and its external test package. Add the guard's file."""
    answer = [name for name in names if name not in project.given]
    tests = [name for name in names if name.endswith("_test.go")]
    code = [name for name in names if name not in tests]
    if set(answer) & set(tests):
        raise UnsupportedTests(f"the answer is a test file, {answer[0]}")

    given = set(names) - set(answer)
    for name in given:
        if "C" in list_imports(project.given[name]) or re.search(r"^//go:embed\b", project.given[name], re.M):
            raise UnsupportedTests(f"{name} uses cgo or embedded files")

    package_name = _find_package_name(project, folder, given)
    if package_name is None:
        package_name = read_package_name(project.files[answer[0]])
    external = [name for name in tests if read_package_name(project.files[name]) == f"{package_name}_test"]
    internal = [name for name in tests if name not in external]

    # The external tests get a secret import path, so nothing can import them.
    path = posixpath.join(project.module, folder).rstrip("/")
    package = _make_package(project, path, folder, code, tests=internal)
    test_package = _make_package(project, f"{secret.name}/{path}_test", folder, code=[], tests=external)

    if answer:  # the guard has the task's package name, so an answer with another one does not compile
        tests_text = "\n".join(project.given[name] for name in internal)
        secret_names = find_exposed_names(tests_text, "\n".join(project.files[name] for name in answer), secret)
        for name in internal:
            project.files[name] = rename_identifiers(project.files[name], secret_names)

        guard = posixpath.join(folder, f"{secret.name}_test.go")
        used = find_identifiers(mask_literals(tests_text, "go"))
        project.files[guard] = build_guard(package_name, used, secret_names, secret)
        package = replace(package, files=(*package.files, guard))

    return [candidate for candidate in (package, test_package) if candidate.files]


def _find_package_name(project: _Project, folder: str, given: set[str]) -> str | None:
    """Return the package of a folder's given files; None if it has none. Raises UnsupportedTests if they differ."""
    declared = set()
    for name in given:
        package = read_package_name(project.given[name])
        declared.add(package.removesuffix("_test") if name.endswith("_test.go") else package)

    if len(declared) > 1:
        raise UnsupportedTests(
            f"{folder or 'the top folder'} has the packages {', '.join(sorted(declared))}; a folder can have only one"
        )
    return declared.pop() if declared else None


def _make_package(project: _Project, path: str, folder: str, code: list[str], tests: list[str]) -> Package:
    texts = [project.given[name] for name in tests]
    return Package(
        path=path,
        files=(*code, *tests),
        tests=tuple(test for text in texts for test in find_test_names(text)),
        test_main=check_tests("\n".join(texts)),
        examples=tuple(example for text in texts for example in find_examples(text)),
        folder=folder or ".",
        flags=project.flags,
    )


def _sort_packages(packages: list[Package], project: _Project) -> list[Package]:
    """Sort packages into dependency order. An import cycle through the answer is left for the compiler to report.

    Raises:
        UnsupportedTests: imports form a cycle or name a missing package, whatever the answer imports.
    """
    by_path = {package.path: package for package in packages}

    def find_imports(package: Package, counted_files: Mapping[str, str]) -> set[str]:
        names = [name for name in package.files if name in counted_files]
        return {path for name in names for path in list_imports(project.files[name])}

    def sort(counted_files: Mapping[str, str]) -> list[Package]:
        needs = {package.path: sorted(find_imports(package, counted_files) & by_path.keys()) for package in packages}
        return [by_path[path] for path in TopologicalSorter(needs).static_order()]

    imported = {path for package in packages for path in find_imports(package, project.given)}
    foreign = imported - {*by_path, *find_toolchain().public}
    if foreign:
        raise UnsupportedTests(f"the project imports {', '.join(sorted(foreign))}, which it does not contain")

    try:
        without_answer = sort(project.given)
    except CycleError as e:
        raise UnsupportedTests(f"tests and packages import each other: {', '.join(e.args[1])}") from e
    try:
        return sort(project.files)
    except CycleError:
        return without_answer


def is_built(name: str, text: str, release: tuple[int, int]) -> bool:
    """Whether a toolchain of `release` builds the file for Linux on x86-64, by its name and its `//go:build`."""
    tags = {"linux", "unix", "amd64", "gc", *(f"go1.{minor}" for minor in range(1, release[1] + 1))}
    suffix = _SUFFIX.search(name)
    if not suffix or not tags.issuperset(filter(None, suffix.groups())):
        return False
    return all(_is_met(condition, tags) for condition in _list_constraints(text))


def _list_constraints(text: str) -> list[str]:
    """Return the build constraints in the comments before a file's code, in the syntax of `//go:build`."""
    if "build" not in text:
        return []

    code_start = len(text) - len(mask_literals(text, "go").lstrip())
    comments = text[:code_start]
    constraints = re.findall(r"^//go:build (.*)", comments, re.M)
    if constraints:
        return constraints

    # In the older syntax a space means "or", and a comma "and".
    older = re.findall(r"^//\s*\+build (.*)", comments, re.M)
    return ["||".join(line.split()).replace(",", "&&") for line in older]


def _is_met(condition: str, tags: set[str]) -> bool:
    """Evaluate a build constraint: replace tags by 1 or 0, then reduce parentheses from the inside out."""
    text = "(" + "".join(condition.split()) + ")"
    text = re.sub(r"[\w.]+", lambda tag: "1" if tag[0] in tags else "0", text)
    while inner := re.search(r"\(([^()]*)\)", text):
        alternatives = inner[1].split("||")
        is_met = any(set(terms.split("&&")) <= {"1", "!0"} for terms in alternatives)
        text = text.replace(inner[0], "1" if is_met else "0")
    return text == "1"
