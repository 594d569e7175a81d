"""Puts an answer that is a single function in the place of that function in a project.

In Rust and Go, a placeholder body (the gap) marks the place. The signature, the rest of the file and the tests in it
remain the project's, whatever else the answer contains.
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
"""The placeholder body of the function that the model must write."""
RUST_BODY_FILE = "haloforge_answer.rs"
"""The answer's file. It is included as one expression, so rustc ensures that nothing escapes the function."""
_ITEM = re.compile(r"\b(?:fn|func|struct|enum|union|trait|type|const|static|var|macro_rules!)\s+(?:mut\s+|fn\s+)?(\w+)")
"""Matches the start of a Rust or Go declaration, and captures its name."""
_RUST_TEST = re.compile(r"#\s*\[\s*(?:cfg\s*\(\s*(?:all\s*\(\s*)?)?(?:test|bench)\b")
"""Matches Rust's test attributes: `#[test]`, `#[bench]`, `#[cfg(test)]` and `#[cfg(all(test, …))]`."""
_RECEIVER = re.compile(r"func\s*\(\s*(?:\w+\s+)?\*?\s*(\w+)")
"""Captures the receiver type of a Go method: `Stack` in `func (s *Stack) Pop()`."""
_GO_RESERVED = re.compile(
    r"_|init|main|(?:Test|Example|Benchmark|Fuzz)\w*|any|bool|byte|error|rune|string|(?:u?int|float|complex)\d*|uintptr"
    r"|true|false|iota|nil|append|cap|close|copy|delete|imag|len|make|new|panic|print|println|real|recover"
)
"""Names that a helper must not have: Go would run it automatically, or it would shadow a built-in that tests use."""


@dataclass(frozen=True, slots=True)
class FunctionSpan:
    name: str
    item: Declaration
    scope: Declaration | None
    """The enclosing `impl`, `trait` or `mod`."""


def find_functions(mask: str, language: str) -> Iterator[FunctionSpan]:
    """Yield the complete functions and methods of a file, without Rust's tests."""
    for item, enclosing in walk_declarations(mask, language):
        name = find_function_name(item, language)
        is_test = any(_RUST_TEST.search(declaration.head) for declaration in (*enclosing, item))
        if name and item.closed and not is_test:
            yield FunctionSpan(name, item, enclosing[-1] if enclosing else None)


def find_declared_names(item: Declaration, language: str) -> set[str]:
    """Return the names of a declaration's function, type, constants or variables. A Go method declares none."""
    if language == "go" and re.match(r"(?:var|const|type)\b", item.head):
        name_lists = re.findall(r"(?:\A\w+\s*\(?|[\n;])\s*(\w+(?:\s*,\s*\w+)*)", item.head)
        return {name.strip() for names in name_lists for name in names.split(",")}
    return set(_ITEM.findall(item.head)[:1])


def place_answer(code: str, files: Mapping[str, str], path: str, language: str) -> tuple[dict[str, str], str]:
    """Return the project's files with the answer put in, and the path of the file that holds the answer.

    If the file at `path` has no gap, the answer replaces the whole file.
    """
    source = files.get(path, "")
    target = _find_function_with_gap(source, language)
    if target is None:
        return {**files, path: code}, path

    answer_function = _find_answer_function(code, target, language)
    folder = posixpath.dirname(path)
    if language == "go":
        neighbours = [name for name in files if posixpath.dirname(name) == folder]
        package_sources = [files[name] for name in neighbours if name.endswith(".go")]
        return {**files, path: _write_go_file(code, answer_function, target, source, package_sources)}, path

    # An `impl` or an exported macro acts on the whole crate, also from inside a function.
    include_statement = f'#[forbid(non_local_definitions)] return include!("{RUST_BODY_FILE}");'
    body_path = posixpath.join(folder, RUST_BODY_FILE)
    body = _write_rust_body(code, answer_function, target, source)
    return {**files, path: source.replace(GAPS[language], include_statement, 1), body_path: body}, body_path


def _find_function_with_gap(source: str, language: str) -> FunctionSpan | None:
    if language not in GAPS or GAPS[language] not in source:
        return None

    gap = source.index(GAPS[language])
    for function in find_functions(mask_literals(source, language), language):
        if function.item.brace < gap < function.item.end:
            return function
    return None


def _find_answer_function(code: str, target: FunctionSpan, language: str) -> Declaration | None:
    """Return the answer's last function with the target's name, preferring one that belongs to the same type."""

    def get_owner(function: FunctionSpan) -> list[str]:
        return function.scope.head.split() if function.scope else _RECEIVER.findall(function.item.head)[:1]

    functions = find_functions(mask_literals(code, language), language)
    of_same_name = [function for function in functions if function.name == target.name]
    of_same_type = [function for function in of_same_name if get_owner(function) == get_owner(target)]
    candidates = of_same_type or of_same_name
    return candidates[-1].item if candidates else None


def _list_names(text: str, language: str) -> set[str]:
    items = find_declarations(mask_literals(text, language), language)
    return {name for item in items for name in find_declared_names(item, language)}


def _write_rust_body(code: str, answer_function: Declaration | None, target: FunctionSpan, source: str) -> str:
    """Return one block expression with the answer's imports, its helpers and its function's body.

    Inside the block, the imports and helpers are invisible to the rest of the crate.
    """
    if answer_function is None:
        return f'compile_error!("the answer has no complete function {target.name}")'

    helpers = _list_names(code, "rust") - _list_names(source, "rust") - {target.name, "main"}
    parts = []
    for item in find_declarations(mask_literals(code, "rust"), "rust"):
        if _is_rust_helper(item, helpers) and item.closed and not _RUST_TEST.search(item.head):
            parts.append(code[item.start : item.end])

    # The project's signature is kept and may lack the answer's `mut`, so rebind those parameters as mutable.
    for parameter in re.findall(r"[(,]\s*mut\s+(\w+)\s*:", answer_function.head):
        parts.append(f"let mut {parameter} = {parameter};")

    body = code[answer_function.brace : answer_function.end].removesuffix(";")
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


def _write_go_file(
    code: str, answer_function: Declaration | None, target: FunctionSpan, source: str, package_sources: list[str]
) -> str:
    """Return the file with the answer's body, followed by the answer's helpers, and with the imports they use."""
    if answer_function is None:
        return go.fit_imports(source.replace(GAPS["go"], f"the_answer_has_no_complete_function_{target.name}()"), "")

    helpers = {name for name in _list_names(code, "go") - {target.name} if not _GO_RESERVED.fullmatch(name)}
    if helpers:  # reading the whole package takes time
        for text in package_sources:
            helpers -= _list_names(text, "go")

    # Through an alias, the answer could add methods to a type of the project.
    mask = mask_literals(code + "\n", "go")
    types = set(re.findall(r"^type[ \t]+(\w+)", mask, re.M))
    aliases = set(re.findall(r"(\w+)\s*=", mask))
    answer_types = (helpers & types) - aliases

    parts = [
        source[: target.item.brace] + code[answer_function.brace : answer_function.end] + source[target.item.end :]
    ]
    for item in find_declarations(mask, "go"):
        if _is_go_helper(item, helpers, answer_types) and item.closed and not re.search(r"\n\s*func\b", item.head):
            parts.append(code[item.start : item.end])
    return go.fit_imports("\n".join(parts) + "\n", code)


def _is_go_helper(item: Declaration, helpers: set[str], answer_types: set[str]) -> bool:
    """Whether a declaration is a method of the answer's own types, or one of `helpers` with no reserved name."""
    receiver = _RECEIVER.match(item.head)
    if receiver:
        return receiver[1] in answer_types

    names = find_declared_names(item, "go") - {"_"}
    return bool(names & helpers) and not any(map(_GO_RESERVED.fullmatch, names))


def splice_answer(code: str, task: Task) -> str:
    """Return the project's Python file with the answer's function spliced in, or `code` if it is a whole file.

    The answer counts as a single function if the file at `code_path` has the task's `entry_point`, and the answer
    defines that function but none of the file's other functions and classes. The answer's imports and helpers are
    inserted along with it.
    """
    source = task.files.get(task.code_path or "", "")
    module = parse_python(source)
    answer = parse_python(code)
    if module is None or answer is None:
        return code
    target = find_function(module, task.entry_point or "")
    if target is None:
        return code

    other_names = {node.name for node in module.body if isinstance(node, DEFINITION_NODES) and node is not target}
    answer_names = {node.name for node in answer.body if isinstance(node, DEFINITION_NODES)}
    if target.name not in answer_names or answer_names & other_names:
        return code

    lines = source.split("\n")
    before = lines[: find_first_line(target) - 1]
    after = lines[target.end_lineno :]
    return "\n".join([*before, code.rstrip("\n"), *after])


def find_function(module: ast.Module, name: str) -> ast.FunctionDef | ast.AsyncFunctionDef | None:
    for node in module.body:
        if isinstance(node, FUNCTION_NODES) and node.name == name:
            return node
    return None
