"""Go project folders: what `go test` would run, built package by package, with the same harness as single answers.

One module without requirements, with packages in sub-folders and `_test.go` files inside and beside (`x_test`) a
package. Files for other systems are left out. cgo and embedded files are refused by name, as are commands that ask
for more.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Mapping
from graphlib import CycleError, TopologicalSorter

from haloforge.judge.answers.assemble import Program
from haloforge.judge.answers.lexing import find_identifiers, mask_literals
from haloforge.judge.languages.go.assemble import find_test_names
from haloforge.judge.languages.go.compiler import find_toolchain
from haloforge.judge.languages.go.harness import (
    Package,
    build_guard,
    check_tests,
    drive_packages,
    find_examples,
    find_exposed_names,
    list_imports,
    read_package_name,
    rename_identifiers,
)
from haloforge.judge.verifiers.harness import HarnessProgram, HarnessSecret, UnsupportedTests, parse_test_arguments

_NO_EFFECT = re.compile(r"--?(?:v|json|cover|failfast|(?:count|timeout|vet|shuffle)=\S+)$")
_UNSEEN = re.compile(r"(?:^|/)(?:testdata|vendor|[._][^/]*)(?:/|$)")
"""Folders in which the go command looks for no packages, and files that it leaves alone."""
_SYSTEMS = "aix|android|darwin|dragonfly|freebsd|illumos|ios|js|linux|netbsd|openbsd|plan9|solaris|wasip1|windows|zos"
_PROCESSORS = "386|amd64|arm|arm64|loong64|mips|mips64|mips64le|mipsle|ppc64|ppc64le|riscv64|s390x|wasm"
_SUFFIX = re.compile(rf"(?:_({_SYSTEMS}))?(?:_({_PROCESSORS}))?(?:_test)?\.go$")


def drive(program: Program, secret: HarnessSecret) -> HarnessProgram:
    """Add the harness for the packages that `go test` names: none, `.`, `./...`, `./folder` or `./folder/...`."""
    arguments = parse_test_arguments(program.cmd, "go", "test")
    patterns = [word for word in arguments if not _NO_EFFECT.match(word)] or ["."]
    if unknown := [word for word in patterns if not re.match(r"\.(?:/|$)", word)]:
        raise UnsupportedTests(
            f"cmd {program.cmd!r} has {unknown[0]!r}; use packages such as ./... and flags such as -v"
        )
    theirs = {name: text for name, text in program.files.items() if name != program.code_path}
    module, flags = _module(theirs)
    folders: dict[str, list[str]] = {}
    for name in sorted(map(posixpath.normpath, program.files)):
        if is_built(name, theirs.get(name, ""), find_toolchain().release) and not _UNSEEN.search(name):
            folders.setdefault(posixpath.dirname(name), []).append(name)
    files = {posixpath.normpath(name): text for name, text in program.files.items()}
    packages = []
    for folder, names in folders.items():
        covered = any(_covers(pattern, folder) for pattern in patterns)
        chosen = [name for name in names if covered or not name.endswith("_test.go")]
        packages += _of_folder(posixpath.join(module, folder).rstrip("/"), folder, chosen, theirs, files, flags, secret)
    if not any(package.tests or package.examples for package in packages):
        raise UnsupportedTests(f"no package that {program.cmd!r} names has a function Test… (t *testing.T)")
    ordered = _ordered(packages, files, theirs)
    return drive_packages(files, ordered, secret, [test for package in ordered for test in package.tests])


def _covers(pattern: str, folder: str) -> bool:
    whole = posixpath.normpath(pattern)
    if posixpath.basename(whole) == "...":
        above = posixpath.dirname(whole)
        return not above or folder == above or folder.startswith(above + "/")
    return folder == ("" if whole == "." else whole)


def _module(theirs: Mapping[str, str]) -> tuple[str, tuple[str, ...]]:
    """Return the module's path, and the compiler's flags for the language version that it names."""
    files = [name for name in theirs if posixpath.basename(name) in ("go.mod", "go.work")]
    if files != ["go.mod"]:
        raise UnsupportedTests(f"the project has {', '.join(files) or 'no go.mod'}; expected one go.mod, at its top")
    text = re.sub(r"//[^\n]*", "", theirs["go.mod"])
    found = re.search(r"^\s*module\s+\"?([^\s\"]+)", text, re.M)
    required = re.findall(r"^\s*(?:require\s+)?([\w.-]+\.[\w.-]+/\S+)\s+v\d", text, re.M)
    if not found or required or re.search(r"^\s*require\b", text, re.M):
        raise UnsupportedTests(
            f"go.mod requires {', '.join(dict.fromkeys(required)) or 'modules'}; only the standard library is available"
        )
    language = re.search(r"^\s*go\s+(\d+)\.(\d+)", text, re.M)
    version = (int(language[1]), int(language[2])) if language else (1, 16)  # the go command's default
    if version > (release := find_toolchain().release):  # what it then says of an answer may be its own fault
        raise UnsupportedTests(
            f"go.mod wants Go {version[0]}.{version[1]}; this machine has Go {release[0]}.{release[1]}"
        )
    return found[1], (f"-lang=go{version[0]}.{version[1]}",)


def _of_folder(
    path: str,
    folder: str,
    names: list[str],
    theirs: Mapping[str, str],
    files: dict[str, str],
    flags: tuple[str, ...],
    secret: HarnessSecret,
) -> list[Package]:
    """Return a folder's package with its internal tests, and its external test package. Add the guard to `files`."""
    answer = [name for name in names if name not in theirs]
    tests = [name for name in names if name.endswith("_test.go")]
    code = [name for name in names if name not in tests]
    if set(answer) & set(tests):
        raise UnsupportedTests(f"the answer is a test file, {answer[0]}")
    given = set(names) - set(answer)
    for name in given:
        if "C" in list_imports(theirs[name]) or re.search(r"^//go:embed\b", theirs[name], re.M):
            raise UnsupportedTests(f"{name} uses cgo or embedded files")
    declared = {read_package_name(theirs[name]).removesuffix("_test" if name in tests else "") for name in given}
    if len(declared) > 1:
        raise UnsupportedTests(
            f"{folder or 'the top folder'} has the packages {', '.join(sorted(declared))}; a folder can have only one"
        )
    own = declared.pop() if declared else read_package_name(files[answer[0]])
    beside = [name for name in tests if read_package_name(files[name]) == f"{own}_test"]
    inside = [name for name in tests if name not in beside]
    called = [tuple(test for name in part for test in find_test_names(theirs[name])) for part in (inside, beside)]
    texts = ["\n".join(theirs[name] for name in part) for part in (inside, beside)]
    mains = [check_tests(text) for text in texts]
    shown = [tuple(example for name in part for example in find_examples(theirs[name])) for part in (inside, beside)]
    if answer:  # ours says which package it is, also where the answer says another one
        taken = find_exposed_names(texts[0], "\n".join(files[name] for name in answer), secret)
        files |= {name: rename_identifiers(files[name], taken) for name in inside}
        ours = posixpath.join(folder, f"{secret.name}_test.go")
        files[ours] = build_guard(own, find_identifiers(mask_literals(texts[0], "go")), taken, secret)
        inside = [*inside, ours]
    where = folder or "."
    found = [
        Package(path, (*code, *inside), called[0], mains[0], shown[0], (), where, flags),
        # By a name that nobody knows: nothing can import the tests.
        Package(f"{secret.name}/{path}_test", (*beside,), called[1], mains[1], shown[1], (), where, flags),
    ]
    return [package for package in found if package.files]


def _ordered(packages: list[Package], files: Mapping[str, str], theirs: Mapping[str, str]) -> list[Package]:
    """Sort packages into dependency order. An import cycle through the answer is left for the compiler to report.

    Raises:
        UnsupportedTests: imports form a cycle or name a missing package, whatever the answer imports.
    """
    by_path = {package.path: package for package in packages}
    foreign = {need for p in packages for name in p.files if name in theirs for need in list_imports(files[name])}
    foreign -= {*by_path, *find_toolchain().public}
    if foreign:
        raise UnsupportedTests(f"the project imports {', '.join(sorted(foreign))}, which it does not contain")

    def order(whose: Mapping[str, str]) -> list[Package]:
        needs = {
            p.path: sorted({n for name in p.files if name in whose for n in list_imports(files[name])} & set(by_path))
            for p in packages
        }
        return [by_path[path] for path in TopologicalSorter(needs).static_order()]

    try:
        without_answer = order(theirs)
    except CycleError as e:
        raise UnsupportedTests(f"tests and packages import each other: {', '.join(e.args[1])}") from e
    try:
        return order(files)
    except CycleError:
        return without_answer


def is_built(name: str, text: str, release: tuple[int, int]) -> bool:
    """Whether a toolchain of `release` builds the file for Linux on x86-64, by its name and its `//go:build`."""
    tags = {"linux", "unix", "amd64", "gc", *(f"go1.{minor}" for minor in range(1, release[1] + 1))}
    suffix = _SUFFIX.search(name)
    if not suffix or not tags.issuperset(filter(None, suffix.groups())):
        return False
    head = text[: len(text) - len(mask_literals(text, "go").lstrip())] if "build" in text else ""
    older = ["||".join(line.split()).replace(",", "&&") for line in re.findall(r"^//\s*\+build (.*)", head, re.M)]
    return all(_is_met(condition, tags) for condition in re.findall(r"^//go:build (.*)", head, re.M) or older)


def _is_met(condition: str, tags: set[str]) -> bool:
    """Evaluate a build constraint: replace tags by 1 or 0, then reduce parentheses from the inside out."""
    text = re.sub(r"[\w.]+", lambda tag: str(int(tag[0] in tags)), f"({''.join(condition.split())})")
    while inner := re.search(r"\(([^()]*)\)", text):
        met = any(set(option.split("&&")) <= {"1", "!0"} for option in inner[1].split("||"))
        text = text.replace(inner[0], str(int(met)))
    return text == "1"
