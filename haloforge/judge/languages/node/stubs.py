"""Stubs in JavaScript and TypeScript."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from haloforge.judge.answers.parsing import find_span, parse_code
from haloforge.judge.languages.node.harness import KEYWORDS
from haloforge.judge.languages.node.milestones import FUNCTION_TYPES
from haloforge.judge.languages.record import Function, Stubbing

if TYPE_CHECKING:
    from tree_sitter import Node


def _find_functions(code: str) -> Iterator[Function]:
    waiting = [parse_code(code, "typescript")]
    while waiting:
        node = waiting.pop()
        body = node.child_by_field_name("body") if node.type in FUNCTION_TYPES else None
        if body is None:
            waiting += node.named_children
            continue

        name = _find_name(node)
        start, end = find_span(body, code)
        if name in ("", "constructor"):
            continue
        if body.type == "statement_block":
            yield Function(name, "", (start + 1, end - 1), "if (Date) return {};")
        else:
            yield Function(name, "", (start, end), "Date ? {} : ")


def _find_name(function: Node) -> str:
    """Return a function's own name, or that of the variable or property which it is assigned to."""
    names = [function.child_by_field_name("name")]
    if function.parent:
        names += map(function.parent.child_by_field_name, ("name", "key", "left"))
    name = next(filter(None, names), None)
    return (name.text or b"").decode().rpartition(".")[2] if name else ""


def _declare(names: Sequence[str], prompt: str, tests: str) -> str:
    names = [name for name in names if name not in KEYWORDS.split()]
    classes = [name for name in names if f"new {name}" in tests]
    functions = [name for name in names if name not in classes]
    methods = " ".join(f"{name}(...given) {{}}" for name in functions)
    lines = [f"class {name} {{ {methods} }}" for name in classes]
    lines += [f"function {name}(...given) {{}}" for name in functions if f".{name}(" not in tests or not classes]
    return "\n".join(lines)


# These are values and not statements, because an arrow function may be one expression. JSON.parse gives them the type
# `any`, which TypeScript accepts everywhere.
STUBBING = Stubbing(
    returns=(("", tuple(f"JSON.parse('{value}')" for value in ("0", "1", "[]", '"x"', "true", "null"))),),
    find_functions=_find_functions,
    declare=_declare,
    no_body="throw null;",
    crash=r"\b(?:Type|Range|Syntax)Error\b|ended before all tests|was not reached",
    missing_name=r"\bReferenceError\b|Cannot find module",
    runs_uncalled_tests=False,
    ways_to_fail=r"(?i:assert)|\b(?:throw|expect|should|reject|fail|abort|exitCode)\b|\bdone\((?!\))|\bt\.\w+\("
    r"|\bexit\s*\((?!\s*0?\s*\))",
)
