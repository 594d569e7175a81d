"""Join a Go answer and its tests, which are either appended to the answer's file or a test file beside it.

An unused import is a compile error, so the imports are recomputed after the answer's own main and tests are dropped.
If answer and tests share a file, their imports are merged and the unused ones are removed. If the answer has its own
file, an import that it never used stays, because that is the answer's mistake, unless the import came from the prompt.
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


def assemble(raw: str, code: str, assembly: Assembly) -> Parts:
    tests = assembly.task.tests
    kind = assembly.task.tests_kind
    has_test_file = kind == "go_test"
    code = assembly.complete_answer(raw, code)
    checks = find_test_names(tests)
    file_names = ("sol.go", "sol_test.go") if has_test_file else None
    joined_name = "sol_test.go" if kind == "append_go_test" else None
    if not code.strip() or assembly.as_it_stands:
        if has_test_file:
            tests = _in_package(tests, code, assembly)
        return Parts(code, tests, checks, file_names, joined_name)

    open_prompt = assembly.find_open_prompt()
    code = assembly.add_prompt_declarations(code)
    test_imports = {} if has_test_file else _imports(tests)
    if test_imports:  # they move to the top, because Go allows no import after a function
        tests = _cut(tests, _find_headers(assembly.mask(tests)))

    package = _package(code, assembly)
    if has_test_file:
        package = _match_test_package(package, _package(tests, assembly))
    if not package and open_prompt:
        package = _package(open_prompt.code, assembly)

    # Drop the answer's own main and tests, then choose the imports for the code that remains.
    mask = assembly.mask(code)
    dropped = [item for item in assembly.items(mask) if tests and _is_own_test(item)]
    headers = _find_headers(mask)
    body = _cut(code, [*headers, *dropped])
    original_mask = _cut(mask, headers)
    final_mask = _cut(mask, [*headers, *dropped]) + ("" if has_test_file else assembly.mask(tests))
    task_imports = (_imports(open_prompt.code) if open_prompt else {}) | test_imports
    kept: dict[str, str] = {}
    for name, spec in _imports(code).items():
        is_from_task = name in task_imports and task_imports[name] == spec
        is_answers_mistake = kind != "append_go_test" and not is_from_task and not _uses(original_mask, name)
        if name in ("_", ".") or _uses(final_mask, name) or is_answers_mistake:
            kept[name] = spec
    for name, spec in task_imports.items():
        if name not in kept and _uses(final_mask, name):
            kept[name] = spec
    if not has_test_file:
        kept |= _find_implied_imports(assembly.mask(tests), imported=kept)

    header = _write_header(package or "main", kept)
    return Parts(header + body.lstrip("\n"), tests, checks, file_names, joined_name)


def _match_test_package(answer_package: str, test_package: str) -> str:
    """Return the package in which a separate test file finds the answer."""
    declared = test_package or answer_package or "main"
    return declared if declared == answer_package else declared.removesuffix("_test")


def _find_implied_imports(tests_mask: str, imported: dict[str, str]) -> dict[str, str]:
    """Return name → import spec of the standard packages that appended tests use without importing them."""
    imports = {}
    for path in _STANDARD:
        name = path.rpartition("/")[2]
        if name not in imported and _uses(tests_mask, name) and not _declares(tests_mask, name):
            imports[name] = f'"{path}"'
    return imports


def _write_header(package: str, imports: dict[str, str]) -> str:
    """Return the package clause and the imports, sorted by path."""
    header = f"package {package}\n\n"
    if imports:
        specs = sorted(imports.values(), key=lambda spec: spec.split('"')[1])
        lines = "".join(f"\t{spec}\n" for spec in specs)
        header += f"import (\n{lines})\n\n"
    return header


def _in_package(tests: str, code: str, assembly: Assembly) -> str:
    """Move `tests` into the package of an unmodified answer, unless they are an external `_test` package."""
    answer_package = _package(code, assembly)
    match = re.search(r"^[ \t]*package\s+(\w+)", assembly.mask(tests), re.M)
    if not answer_package or not match or match[1].endswith("_test"):
        return tests
    return tests[: match.start(1)] + answer_package + tests[match.end(1) :]


def _package(code: str, assembly: Assembly) -> str:
    match = re.search(r"^[ \t]*package\s+(\w+)", assembly.mask(code), re.M)
    return match[1] if match else ""


def _is_own_test(item: Declaration) -> bool:
    """Return whether `item` is a main, Example, Test, Benchmark or Fuzz function of the answer."""
    name = find_function_name(item, "go") or ""
    if re.match(r"func\s*\(", item.head):  # a method
        return False
    if name == "main" or re.match(r"Example(?![a-z])", name):
        return bool(re.search(rf"\b{name}\s*\(\s*\)\s*$", item.head))
    return bool(_OWN_TEST.match(name) and _TEST_ARGUMENT.search(item.head))


def _cut(text: str, declarations: list[Declaration]) -> str:
    return remove_spans(text, [(item.start, item.end) for item in declarations])


def _find_headers(mask: str) -> list[Declaration]:
    return [item for item in find_declarations(mask, "go") if re.match(r"(?:import|package)\b", item.head)]


def _imports(code: str) -> dict[str, str]:
    headers = (code[item.start : item.end] for item in _find_headers(mask_literals(code, "go")))
    return {name: spec for header in headers for name, spec in parse_go_imports(header).items()}


def fit_imports(file: str, answer: str) -> str:
    """Fix the imports of a file that got a new function.

    Unused imports become blank imports (`_ "fmt"`), and the answer's imports are added if the file uses them.
    """
    mask = mask_literals(file, "go")
    file_imports = _imports(file)
    package = _PACKAGE.search(mask)
    if not package:
        return file

    for name, spec in file_imports.items():
        if name.isidentifier() and name != "_" and not _uses(mask, name):
            spec_pattern = r"\s+".join(map(re.escape, spec.split()))
            file = file[: package.end()] + re.sub(spec_pattern, f"_ {spec.split()[-1]}", file[package.end() :], count=1)

    added_imports = ""
    for name, spec in _imports(answer).items():
        if name not in file_imports and _uses(mask, name):
            added_imports += f"; import {spec}"
    return file[: package.end()] + added_imports + file[package.end() :]


def _uses(mask: str, name: str) -> bool:
    return bool(re.search(rf"(?<![\w.]){re.escape(name)}\s*\.\s*[A-Z]", mask))


def _declares(mask: str, name: str) -> bool:
    return bool(re.search(rf"\bvar\s+{name}\b|\b{name}\s*(?:,\s*\w+\s*)*:=|\bfunc\s+{name}\b", mask))


def find_test_names(tests: str) -> tuple[str, ...]:
    """Return the test functions that `go test` will run."""
    names = []
    for item in find_declarations(mask_literals(tests, "go"), "go"):
        if not _TEST_ARGUMENT.search(item.head):
            continue
        name = find_function_name(item, "go") or ""
        if re.match(r"Test(?![a-z])", name) and name != "TestMain":
            names.append(name)
    return tuple(names)
