"""An answer that is one function of a project, put in that function's place. In Rust and Go that is a marked gap.

There the signature, the rest of the file and the tests in it stay the project's, whatever the answer has besides.
"""

from __future__ import annotations

import ast
import posixpath
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from haloforge.core.records import Task
from haloforge.judge.answers.lexing import (
    DEFINITION_NODES,
    FUNCTION_NODES,
    Declaration,
    find_declarations,
    find_function_name,
    find_scope_name,
    mask_literals,
    parse_python,
    walk_declarations,
)
from haloforge.judge.answers.names import find_first_line
from haloforge.judge.languages.go import assemble as go

GAPS = {"rust": 'todo!("the answer goes here")', "go": 'panic("the answer goes here")'}
RUST_BODY_FILE = "haloforge_answer.rs"
"""The answer's file. It is included as one expression, so rustc ensures that nothing escapes the function."""
_ITEM = re.compile(r"\b(?:fn|func|struct|enum|union|trait|type|const|static|var|macro_rules!)\s+(?:mut\s+|fn\s+)?(\w+)")
_RUST_TEST = re.compile(r"#\s*\[\s*(?:cfg\s*\(\s*(?:all\s*\(\s*)?)?(?:test|bench)\b")
_RECEIVER = re.compile(r"func\s*\(\s*(?:\w+\s+)?\*?\s*(\w+)")
_GO_RESERVED = re.compile(
    r"_|init|main|(?:Test|Example|Benchmark|Fuzz)\w*|any|bool|byte|error|rune|string|(?:u?int|float|complex)\d*|uintptr"
    r"|true|false|iota|nil|append|cap|close|copy|delete|imag|len|make|new|panic|print|println|real|recover"
)
"""Names by which a helper would run unasked, or change what the tests mean."""


@dataclass(frozen=True, slots=True)
class FunctionSpan:
    name: str
    item: Declaration
    scope: Declaration | None
    """The `impl`, `trait` or `mod` around it."""


def find_functions(mask: str, language: str) -> Iterator[FunctionSpan]:
    """Yield the complete functions and methods of a file, without Rust's tests."""
    for item, around in walk_declarations(mask, language):
        name = find_function_name(item, language)
        is_test = any(_RUST_TEST.search(declaration.head) for declaration in (*around, item))
        if name and item.closed and not is_test:
            yield FunctionSpan(name, item, around[-1] if around else None)


def find_declared_names(item: Declaration, language: str) -> set[str]:
    """Return the names of a declaration's function, type, constants or variables. A Go method declares none."""
    if language == "go" and re.match(r"(?:var|const|type)\b", item.head):
        listed = re.findall(r"(?:\A\w+\s*\(?|[\n;])\s*(\w+(?:\s*,\s*\w+)*)", item.head)
        return {name.strip() for names in listed for name in names.split(",")}
    return set(_ITEM.findall(item.head)[:1])


def place_answer(code: str, files: Mapping[str, str], path: str, language: str) -> tuple[dict[str, str], str]:
    """Return the project's files with the answer, and the answer's path. Without a gap it replaces all of `path`."""
    file = files.get(path, "")
    place = _find_function_with_gap(file, language)
    if place is None:
        return {**files, path: code}, path

    given = _find_given(code, place, language)
    folder = posixpath.dirname(path)
    if language == "go":
        package = [text for name, text in files.items() if name.endswith(".go") and posixpath.dirname(name) == folder]
        return {**files, path: _write_go_file(code, given, place, file, package)}, path

    # An `impl` or an exported macro acts on the whole crate, also from inside a function.
    included = f'#[forbid(non_local_definitions)] return include!("{RUST_BODY_FILE}");'
    body_path = posixpath.join(folder, RUST_BODY_FILE)
    body = _write_rust_body(code, given, place, file)
    return {**files, path: file.replace(GAPS[language], included, 1), body_path: body}, body_path


def _find_function_with_gap(file: str, language: str) -> FunctionSpan | None:
    if language not in GAPS or GAPS[language] not in file:
        return None

    gap = file.index(GAPS[language])
    for function in find_functions(mask_literals(file, language), language):
        if function.item.brace < gap < function.item.end:
            return function
    return None


def _find_given(code: str, place: FunctionSpan, language: str) -> Declaration | None:
    """Return the answer's last function of that name, preferring one that belongs to the same type."""

    def name_owner(function: FunctionSpan) -> list[str]:
        return function.scope.head.split() if function.scope else _RECEIVER.findall(function.item.head)[:1]

    functions = find_functions(mask_literals(code, language), language)
    named = [function for function in functions if function.name == place.name]
    of_same_type = [function for function in named if name_owner(function) == name_owner(place)]
    candidates = of_same_type or named
    return candidates[-1].item if candidates else None


def _list_names(text: str, language: str) -> set[str]:
    items = find_declarations(mask_literals(text, language), language)
    return {name for item in items for name in find_declared_names(item, language)}


def _write_rust_body(code: str, given: Declaration | None, place: FunctionSpan, file: str) -> str:
    """Return one block with the answer's imports and helpers, which stay local to it, and its function's body."""
    if given is None:
        return f'compile_error!("the answer has no complete function {place.name}")'

    helpers = _list_names(code, "rust") - _list_names(file, "rust") - {place.name, "main"}
    parts = []
    for item in find_declarations(mask_literals(code, "rust"), "rust"):
        if _is_rust_helper(item, helpers) and item.closed and not _RUST_TEST.search(item.head):
            parts.append(code[item.start : item.end])

    # The signature stays the project's, which may lack the answer's `mut`.
    for parameter in re.findall(r"[(,]\s*mut\s+(\w+)\s*:", given.head):
        parts.append(f"let mut {parameter} = {parameter};")

    body = code[given.brace : given.end].removesuffix(";")
    return "\n".join(["{", *parts, body, "}"])


def _is_rust_helper(item: Declaration, helpers: set[str]) -> bool:
    """Whether a declaration is one of `helpers`, an `impl` for one, or an import that needs no other crate."""
    use = re.match(r"use\s+([^;]*);", item.head)
    if use:
        return bool(re.match(r"(?:std|core|alloc|crate|super)\b", use[1]))

    kind, _ = find_scope_name(item) or ("", "")
    if kind == "impl":
        return not helpers.isdisjoint(re.findall(r"\w+", item.head))
    return not helpers.isdisjoint(find_declared_names(item, "rust"))


def _write_go_file(code: str, given: Declaration | None, place: FunctionSpan, file: str, package: list[str]) -> str:
    """Return the file with the answer's body, followed by the answer's helpers, and with the imports they use."""
    if given is None:
        return go.fit_imports(file.replace(GAPS["go"], f"the_answer_has_no_complete_function_{place.name}()"), "")

    helpers = {name for name in _list_names(code, "go") - {place.name} if not _GO_RESERVED.fullmatch(name)}
    if helpers:  # reading the whole package takes time
        for text in package:
            helpers -= _list_names(text, "go")

    # Through an alias, the answer could add methods to a type of the project.
    mask = mask_literals(code + "\n", "go")
    types = set(re.findall(r"^type[ \t]+(\w+)", mask, re.M))
    aliases = set(re.findall(r"(\w+)\s*=", mask))
    own_types = (helpers & types) - aliases

    parts = [file[: place.item.brace] + code[given.brace : given.end] + file[place.item.end :]]
    for item in find_declarations(mask, "go"):
        if _is_go_helper(item, helpers, own_types) and item.closed and not re.search(r"\n\s*func\b", item.head):
            parts.append(code[item.start : item.end])
    return go.fit_imports("\n".join(parts) + "\n", code)


def _is_go_helper(item: Declaration, helpers: set[str], own_types: set[str]) -> bool:
    """Whether a declaration is a method of the answer's own types, or one of `helpers` with no reserved name."""
    receiver = _RECEIVER.match(item.head)
    if receiver:
        return receiver[1] in own_types

    names = find_declared_names(item, "go") - {"_"}
    return bool(names & helpers) and not any(map(_GO_RESERVED.fullmatch, names))


def splice_answer(code: str, task: Task) -> str:
    """Return the file with the answer in it; `code` itself, if it is a whole file.

    It is one function where the project has the file (at `code_path`), the row names an `entry_point` in it, and the
    answer defines that and none of the file's other functions and classes. What the answer has besides, such as
    imports and helpers, comes along.
    """
    file = task.files.get(task.code_path or "")
    module = parse_python(file or "")
    answer = parse_python(code)
    place = find_function(module, task.entry_point or "") if module else None
    if file is None or module is None or answer is None or place is None:
        return code

    others = {node.name for node in module.body if isinstance(node, DEFINITION_NODES) and node is not place}
    defined = {node.name for node in answer.body if isinstance(node, DEFINITION_NODES)}
    if place.name not in defined or defined & others:
        return code

    lines = file.split("\n")
    before = lines[: find_first_line(place) - 1]
    behind = lines[place.end_lineno :]
    return "\n".join([*before, code.rstrip("\n"), *behind])


def find_function(module: ast.Module, name: str) -> ast.FunctionDef | ast.AsyncFunctionDef | None:
    return next((node for node in module.body if isinstance(node, FUNCTION_NODES) and node.name == name), None)
