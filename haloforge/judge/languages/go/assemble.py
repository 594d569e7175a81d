"""Go: the tests are functions behind the answer in one file, or a test file beside it.

Go refuses an import that nothing uses, so imports follow what is left after the answer's own main and tests are
dropped. In one file with the tests they are merged, and those that nothing uses go. In a file of the answer's own, one
that it never used stays, for that is its mistake, unless the prompt had written it.
"""

from __future__ import annotations

import re

from haloforge.judge.answers.assemble.parts import Assembly, Parts
from haloforge.judge.answers.lexing import Declaration, find_declarations, find_function_name, mask_literals
from haloforge.judge.answers.names import parse_go_imports, remove_spans

_PACKAGE = re.compile(r"package\s+(\w+)")
_OWN_TEST = re.compile(r"(?:Test|Benchmark|Fuzz)(?![a-z])\w*$")
_TEST_ARGUMENT = re.compile(r"\(\s*\w*\s*\*\s*testing\s*\.\s*[TBMF]\s*\)")
_STANDARD = (
    "bufio", "bytes", "cmp", "context", "crypto/md5", "crypto/sha256", "encoding/hex", "encoding/json", "errors", "fmt",
    "io", "maps", "math", "math/big", "math/rand", "os", "reflect", "regexp", "slices", "sort", "strconv", "strings",
    "sync", "sync/atomic", "testing", "time", "unicode", "unicode/utf8",
)  # fmt: skip
"""The packages that appended tests may use without importing them."""


def assemble(raw: str, code: str, task: Assembly) -> Parts:
    tests = task.prompt.tests
    kind = task.prompt.tests_kind
    beside = kind == "go_test"
    code = task.complete_answer(raw, code)
    checks = find_test_names(tests)
    names = ("sol.go", "sol_test.go") if beside else None
    one_name = "sol_test.go" if kind == "append_go_test" else None
    if not code.strip() or task.as_it_stands:
        return Parts(code, _in_package(tests, code, task) if beside else tests, checks, names, one_name)
    began = task.find_open_prompt()
    code = task.add_needed(code)
    of_tests = {} if beside else _imports(tests)
    if of_tests:  # they cannot stand behind the answer's functions
        tests = _cut(tests, _find_headers(task.mask(tests)))
    mask = task.mask(code)
    package = _package(code, task)
    own = task.items(mask)
    if beside:
        wanted = _package(tests, task) or package or "main"
        package = wanted if not wanted.endswith("_test") or package == wanted else wanted.removesuffix("_test")
    package = package or (_package(began.code, task) if began else "") or "main"

    dropped = [i for i in own if tests and _is_own_test(i)]
    headers = _find_headers(mask)
    body = _cut(code, [*headers, *dropped])
    before = _cut(mask, headers)
    visible = _cut(mask, [*headers, *dropped]) + ("" if beside else task.mask(tests))
    given = (_imports(began.code) if began else {}) | of_tests
    kept: dict[str, str] = {}
    for name, spec in _imports(code).items():
        theirs = name in given and given[name] == spec
        own_mistake = kind != "append_go_test" and not theirs and not _uses(before, name)
        if name in ("_", ".") or _uses(visible, name) or own_mistake:
            kept[name] = spec
    for name, spec in given.items():
        if name not in kept and _uses(visible, name):
            kept[name] = spec
    if not beside:
        tests_mask = task.mask(tests)
        for path in _STANDARD:
            name = path.rpartition("/")[2]
            if name not in kept and _uses(tests_mask, name) and not _declares(tests_mask, name):
                kept[name] = f'"{path}"'
    lines = "".join(f"\t{spec}\n" for spec in sorted(kept.values(), key=lambda s: s.split('"')[1]))
    head = f"package {package}\n\n" + (f"import (\n{lines})\n\n" if lines else "")
    return Parts(head + body.lstrip("\n"), tests, checks, names, one_name)


def _in_package(tests: str, code: str, task: Assembly) -> str:
    """Move `tests` into the package of an unmodified answer, unless they are an external `_test` package."""
    own = _package(code, task)
    found = re.search(r"^[ \t]*package\s+(\w+)", task.mask(tests), re.M)
    if not own or not found or found[1] == own or found[1].endswith("_test"):
        return tests
    return tests[: found.start(1)] + own + tests[found.end(1) :]


def _package(code: str, task: Assembly) -> str:
    found = re.search(r"^[ \t]*package\s+(\w+)", task.mask(code), re.M)
    return found[1] if found else ""


def _is_own_test(item: Declaration) -> bool:
    name = find_function_name(item, "go") or ""
    if re.match(r"func\s*\(", item.head):  # a method
        return False
    if name == "main" or re.match(r"Example(?![a-z])", name):
        return bool(re.search(rf"\b{name}\s*\(\s*\)\s*$", item.head))
    return bool(_OWN_TEST.match(name) and _TEST_ARGUMENT.search(item.head))


def _cut(text: str, gone: list[Declaration]) -> str:
    return remove_spans(text, [(item.start, item.end) for item in gone])


def _find_headers(mask: str) -> list[Declaration]:
    return [item for item in find_declarations(mask, "go") if re.match(r"(?:import|package)\b", item.head)]


def _imports(code: str) -> dict[str, str]:
    headers = (code[item.start : item.end] for item in _find_headers(mask_literals(code, "go")))
    return {name: spec for header in headers for name, spec in parse_go_imports(header).items()}


def fit_imports(file: str, answer: str) -> str:
    """Adjust the imports of a file with a new function: blank unused ones, and add the answer's that it uses."""
    mask = mask_literals(file, "go")
    own = _imports(file)
    package = _PACKAGE.search(mask)
    if not package:
        return file
    for name, spec in own.items():
        if name.isidentifier() and name != "_" and not _uses(mask, name):
            written = r"\s+".join(map(re.escape, spec.split()))
            file = file[: package.end()] + re.sub(written, f"_ {spec.split()[-1]}", file[package.end() :], count=1)
    more = "".join(
        f"; import {spec}" for name, spec in _imports(answer).items() if name not in own and _uses(mask, name)
    )
    return file[: package.end()] + more + file[package.end() :]


def _uses(mask: str, name: str) -> bool:
    return bool(re.search(rf"(?<![\w.]){re.escape(name)}\s*\.\s*[A-Z]", mask))


def _declares(mask: str, name: str) -> bool:
    return bool(re.search(rf"\bvar\s+{name}\b|\b{name}\s*(?:,\s*\w+\s*)*:=|\bfunc\s+{name}\b", mask))


def find_test_names(tests: str) -> tuple[str, ...]:
    """Return the test functions that `go test` will run."""
    found = find_declarations(mask_literals(tests, "go"), "go")
    named = ((find_function_name(i, "go") or "") for i in found if _TEST_ARGUMENT.search(i.head))
    return tuple(name for name in named if re.match(r"Test(?![a-z])", name) and name != "TestMain")
